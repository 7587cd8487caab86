"""Test that startup parameters are applied like SET, or refused with an error."""

from __future__ import annotations

import psycopg
import pytest

from citadelle.base.progress import wait_until
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from tests.pgbouncer.conftest import Connect

SERVICES = ("pooled", "pooled_session")
HONOURED = {
    "TimeZone": "Asia/Tokyo",
    "IntervalStyle": "iso_8601",
    "default_transaction_read_only": "on",
    "client_min_messages": "warning",
    "default_transaction_isolation": "serializable",
    "idle_in_transaction_session_timeout": "7s",
    "extra_float_digits": "0",
    "jit": "off",
    "lock_timeout": "7s",
    "search_path": "clinic",
    "statement_timeout": "7s",
}
# A pool's other transactions, between two of one client.
TURNS = 3


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize("name", HONOURED)
def test_setting_is_honoured(enter: Connect, service: str, name: str) -> None:
    """In every transaction of this client, and in no other's."""
    show = f"SHOW {name}".encode()
    with enter(service, options=f"-c {name}={HONOURED[name]}") as one, enter(service) as other:
        for _ in range(TURNS):
            assert one.execute(show).fetchone() == (HONOURED[name],)
            assert other.execute(show).fetchone() != (HONOURED[name],)


@pytest.mark.parametrize("name", HONOURED)
def test_setting_may_come_later(enter: Connect, name: str) -> None:
    """By SET outside of a transaction, as on a connection of one's own."""
    show = f"SHOW {name}".encode()
    with enter() as one, enter() as other:
        one.execute(f"SET {name} = {HONOURED[name]!r}".encode())
        for _ in range(TURNS):
            assert one.execute(show).fetchone() != other.execute(show).fetchone()


@pytest.mark.parametrize("service", SERVICES)
def test_setting_that_cannot_be_kept_is_refused(enter: Connect, service: str) -> None:
    """One that is accepted and not applied would be a trap; the documentation has this message."""
    refusal = "unsupported startup parameter in options: work_mem"
    with pytest.raises(psycopg.OperationalError, match=refusal):
        enter(service, options="-c work_mem=64MB")


@pytest.mark.parametrize("order", ["RESET ALL", "DISCARD ALL", "SET {} TO DEFAULT"])
def test_startup_value_is_the_default(enter: Connect, order: str) -> None:
    """A pool of asyncpg sends RESET ALL at each release."""
    options = " ".join(f"-c {name}={value}" for name, value in HONOURED.items())
    with enter("pooled_session", options=options) as client:
        for name, value in HONOURED.items():
            client.execute(order.format(name).encode(), prepare=False)
            assert client.execute(f"SHOW {name}".encode()).fetchone() == (value,)


@pytest.mark.parametrize("path", ["$user,public", "my-app,public", "", "a--b", '"a;b",Été', "user"])
def test_search_path_is_taken_as_written(enter: Connect, path: str) -> None:
    """PgBouncer pastes it into a SET, which takes less than a startup packet does."""
    options = f"-c search_path={path} -c lock_timeout=7s"
    show = "SELECT current_setting('search_path'), current_setting('lock_timeout')"
    with enter("pooled_session", options=options, application_name="l'a\\b") as client:
        for _ in range(2):
            assert client.execute(show).fetchone() == (path, "7s")
            client.execute("RESET ALL")


def test_role_setting_reaches_new_clients(cluster: Cluster, enter: Connect) -> None:
    """On every pooler and entry; PgBouncer remembers those of a pool's first connection."""
    points = [one for one in cluster.topology.endpoints if one.service == "pooled"]

    def shown() -> set[object]:
        found = set()
        for point, service in ((p, s) for p in points for s in SERVICES):
            here = {"host": point.host, "port": str(point.port)}
            with psycopg.connect(**connect.parameters(cluster, service) | here) as client:
                found.add(client.execute("SHOW lock_timeout").fetchone())
        return found

    before = shown()
    with enter("pooled_session") as admin:
        try:
            admin.execute("ALTER ROLE CURRENT_USER SET lock_timeout = '77s'")
            wait_until(lambda: None if shown() == {("77s",)} else "ancien", "Réglage", 20)
        finally:
            admin.execute("ALTER ROLE CURRENT_USER RESET lock_timeout")
    wait_until(lambda: None if shown() == before else "ancien", "Réglage", 20)


def test_reused_session_forgets_its_startup_values(cluster: Cluster) -> None:
    """This client sends what PgBouncer does for a database with reuse_sessions."""
    if cluster.settings.pooling == "strict":
        pytest.skip("POOLING=strict : l'application n'entre pas en direct")
    entry = next(one for one in pools.entries(cluster.topology) if one.session)
    with connect.connection(cluster, "rw") as pooler:
        pooler.prepare_threshold = None
        default = pooler.execute("SHOW search_path").fetchone()
        pooler.execute(entry.connect_query.encode())
        for path in ("first", "second"):
            pooler.execute(f"SET search_path={path};".encode())
            pooler.execute("DISCARD ALL")
            assert pooler.execute("SHOW search_path").fetchone() == (path,)
            pooler.execute(pools.RESET_QUERY.encode())
        pooler.execute("RESET ALL")
        assert pooler.execute("SHOW search_path").fetchone() == default


def test_long_query_is_not_taken_for_the_poolers(enter: Connect) -> None:
    """Reading it as startup parameters would take long, and no cancel would end that."""
    with enter("pooled_session") as client:
        client.execute(pools.RESET_QUERY.encode())
        with pytest.raises(psycopg.errors.SyntaxError):
            client.execute(b"SET search_path=$user;" + b"SET jit='on';" * 10_000)
