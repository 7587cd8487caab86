"""Test that startup parameters are applied like SET, or refused with an error."""

from __future__ import annotations

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from citadelle.model.network import pools
from tests.pgbouncer.conftest import Connect
from tests.probes import application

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
# The two clients take this many turns, so that their transactions interleave.
TURNS = 3


@pytest.mark.parametrize("service", SERVICES)
@pytest.mark.parametrize("name", HONOURED)
@pytest.mark.disposable(reason="The site's default may be the value that it sets.")
def test_setting_is_honoured(open_session: Connect, service: str, name: str) -> None:
    """The setting applies to every transaction of this client, and to no other client."""
    show = f"SHOW {name}".encode()
    with (
        open_session(service, options=f"-c {name}={HONOURED[name]}") as one,
        open_session(service) as other,
    ):
        for _ in range(TURNS):
            assert one.execute(show).fetchone() == (HONOURED[name],)
            assert other.execute(show).fetchone() != (HONOURED[name],)


@pytest.mark.parametrize("name", HONOURED)
@pytest.mark.disposable(reason="The site's default may be the value that it sets.")
def test_setting_may_come_later(open_session: Connect, name: str) -> None:
    """A SET outside a transaction lasts, as it does on a direct connection."""
    show = f"SHOW {name}".encode()
    with open_session() as one, open_session() as other:
        one.execute(f"SET {name} = {HONOURED[name]!r}".encode())
        for _ in range(TURNS):
            assert one.execute(show).fetchone() != other.execute(show).fetchone()


@pytest.mark.parametrize("service", SERVICES)
def test_setting_that_cannot_be_kept_is_refused(open_session: Connect, service: str) -> None:
    """Accepting it without applying it would mislead. The manual quotes this message."""
    refusal = "unsupported startup parameter in options: work_mem"
    with pytest.raises(psycopg.OperationalError, match=refusal):
        open_session(service, options="-c work_mem=64MB")


@pytest.mark.parametrize("order", ["RESET ALL", "DISCARD ALL", "SET {} TO DEFAULT"])
def test_startup_value_is_the_default(open_session: Connect, order: str) -> None:
    """An asyncpg pool sends RESET ALL each time it releases a connection."""
    options = " ".join(f"-c {name}={value}" for name, value in HONOURED.items())
    with open_session("pooled_session", options=options) as client:
        for name, value in HONOURED.items():
            client.execute(order.format(name).encode(), prepare=False)
            assert client.execute(f"SHOW {name}".encode()).fetchone() == (value,)


@pytest.mark.parametrize("path", ["$user,public", "my-app,public", "", "a--b", '"a;b",Été', "user"])
def test_search_path_is_taken_as_written(open_session: Connect, path: str) -> None:
    """PgBouncer pastes the value into a SET, whose syntax is stricter than a startup packet's."""
    options = f"-c search_path={path} -c lock_timeout=7s"
    show = "SELECT current_setting('search_path'), current_setting('lock_timeout')"
    with open_session("pooled_session", options=options, application_name="l'a\\b") as client:
        for _ in range(2):
            assert client.execute(show).fetchone() == (path, "7s")
            client.execute("RESET ALL")


@pytest.mark.ci
@pytest.mark.disposable(reason="It changes a setting of the application's role.")
def test_role_setting_reaches_new_clients(cluster: Cluster, open_session: Connect) -> None:
    """By itself, PgBouncer would keep the settings of each pool's first connection."""
    points = [one for one in cluster.topology.endpoints if one.service == "pooled"]

    def shown() -> set[object]:
        found = set()
        for point, service in ((p, s) for p in points for s in SERVICES):
            here = {"host": point.host, "port": str(point.port)}
            with psycopg.connect(**connect.parameters(cluster, service) | here) as client:
                found.add(client.execute("SHOW lock_timeout").fetchone())
        return found

    before = shown()
    with open_session("pooled_session") as admin:
        try:
            admin.execute("ALTER ROLE CURRENT_USER SET lock_timeout = '77s'")
            wait_until(lambda: None if shown() == {("77s",)} else "ancien", "Réglage", 20)
        finally:
            admin.execute("ALTER ROLE CURRENT_USER RESET lock_timeout")
    wait_until(lambda: None if shown() == before else "ancien", "Réglage", 20)


def test_reused_session_forgets_its_startup_values(cluster: Cluster) -> None:
    """The client sends the queries that PgBouncer sends for a database with reuse_sessions."""
    entry = next(one for one in pools.entries(cluster.topology) if one.session)
    direct = connect.parameters(cluster, "rw") | application.monitoring(cluster)
    with psycopg.connect(**direct, autocommit=True) as pooler:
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


def test_long_query_is_not_taken_for_the_poolers(open_session: Connect) -> None:
    """Parsing it as startup parameters would be slow, and could not be cancelled."""
    with open_session("pooled_session") as client:
        client.execute(pools.RESET_QUERY.encode())
        with pytest.raises(psycopg.errors.SyntaxError):
            client.execute(b"SET search_path=$user;" + b"SET jit='on';" * 10_000)
