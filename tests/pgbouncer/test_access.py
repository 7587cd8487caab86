"""Test who can log in through a pooler, and with which credentials.

Other accounts' passwords, clear text, older versions and other authorities are tested in
tests/security (test_passwords.py, test_clear_text.py, test_protocols.py, test_servers.py).
"""

from __future__ import annotations

from collections.abc import Callable

import psycopg
import pytest

from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.pgbouncer.conftest import Connect
from tests.probes import application
from tests.target import HAPROXY, PG

Credentials = Callable[[str], dict[str, str]]


@pytest.mark.parametrize("service", ["pooled", "pooled_ro"])
@pytest.mark.parametrize("account", ["app", "monitoring"])
def test_right_password_is_accepted(
    cluster: Cluster, open_session: Connect, credentials: Credentials, service: str, account: str
) -> None:
    """This shows that the refusals below do not come from a dead pooler."""
    if account == "app":
        application.require(cluster)
    with open_session(service, **credentials(account)) as connection:
        row = connection.execute("SELECT current_user").fetchone()
    assert row == (credentials(account)["user"],)


@pytest.mark.parametrize("service", ["pooled", "pooled_ro"])
@pytest.mark.parametrize("password", ["wrong-password-of-20-chars", "x"])
def test_wrong_password_is_refused(open_session: Connect, service: str, password: str) -> None:
    """The pooler must authenticate clients itself, since it lends them open connections."""
    with pytest.raises(psycopg.OperationalError, match="SASL authentication failed"):
        open_session(service, password=password)


@pytest.mark.parametrize("database", ["postgres", "template1", "nope", "*"])
def test_unknown_database_is_refused(open_session: Connect, database: str) -> None:
    """The pooler has no wildcard entry, so only the declared databases are reachable."""
    with pytest.raises(psycopg.OperationalError, match=r"login rejected|no such database"):
        open_session(dbname=database)


def test_pooler_certificate_is_valid_for_its_own_name(
    open_session: Connect, topology: Topology, pooler: str
) -> None:
    with open_session(host=pooler, hostaddr=topology.endpoint("pooled", pooler).host) as connection:
        assert connection.execute("SELECT 1").fetchone() == (1,)


@pytest.mark.parametrize("name", ["pgbouncer", HAPROXY[0], PG[0], "example.org"])
def test_pooler_certificate_is_valid_for_no_other_name(
    open_session: Connect, topology: Topology, pooler: str, name: str
) -> None:
    """A compromised pooler must not be able to impersonate PostgreSQL or a load balancer."""
    with pytest.raises(psycopg.OperationalError, match="does not match host name"):
        open_session(host=name, hostaddr=topology.endpoint("pooled", pooler).host)
