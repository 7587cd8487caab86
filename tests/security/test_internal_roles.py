"""Test logins as the replication, rewind and PgBouncer lookup roles with stolen credentials.

Each role needs a password, a certificate and a source address. Here the attacker has the first two
and connects from elsewhere. test_internal_rights.py tests what a role can do once logged in.
"""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from tests.probes import keys, logs, sqlstate
from tests.probes.sqlstate import DENIED, ENTERED, NOT_ALLOWED, WRONG_PASSWORD
from tests.security import _logins, _tunnel
from tests.security._logins import LISTENERS, Listener
from tests.target import PG, PGBOUNCER

# This maps each role to the pg-client certificate that an attacker would present.
CERTIFICATES = {
    "replicator": f"replicator.{PG[0]}",
    "rewind": f"rewind.{PG[0]}",
    "pgbouncer_auth": PGBOUNCER[0],
}
DIRECT = [listener for listener in LISTENERS if listener.direct]
WAYS: dict[str, dict[str, str]] = {
    "application": {},
    "postgres": {"dbname": "postgres"},
    "replication": {"dbname": "", "replication": "true"},
    "logical replication": {"replication": "database"},
}


def _stem(home: Home, role: str) -> Path:
    return home.pki / "pg-client" / CERTIFICATES[role]


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("role", CERTIFICATES)
@pytest.mark.parametrize(
    "listener", DIRECT, ids=lambda listener: f"{listener.service}@{listener.node}"
)
def test_role_is_refused_outside(cluster: Cluster, listener: Listener, role: str, way: str) -> None:
    """The password and certificate are right, but the address is an application's."""
    user, password = _logins.login(cluster.settings, role)
    stem = _stem(cluster.home, role)
    proofs = {"user": user, "password": password} | keys.stored(cluster.home, stem)
    answer = sqlstate.attempt(_logins.parameters(cluster, listener) | proofs | WAYS[way])
    assert (answer.code, "rejects" in answer.words) == (NOT_ALLOWED, True)


@pytest.mark.parametrize("way", ["replication", "logical replication"])
@pytest.mark.parametrize(
    "listener",
    [one for one in DIRECT if one.service != "pod"],
    ids=lambda listener: f"{listener.service}@{listener.node}",
)
def test_application_does_not_replicate(cluster: Cluster, listener: Listener, way: str) -> None:
    """An application's password must not allow copying the cluster or decoding its WAL."""
    answer = sqlstate.attempt(_logins.parameters(cluster, listener) | WAYS[way])
    # pg_hba.conf refuses physical replication. Logical replication needs an attribute that it
    # lacks.
    is_closed = _logins.is_closed(cluster, listener, "app")
    denied = NOT_ALLOWED if way == "replication" or is_closed else DENIED
    assert answer.code == denied


# --- The pooler's address, which a stolen tunnel key can claim -----------------------------------


def _from_pooler(cluster: Cluster, role: str, shown: str | None) -> sqlstate.Answer:
    """Connect from a forged pooler address, with a role's stolen certificate or with none."""
    claimed = str(cluster.topology.address(PGBOUNCER[0], "pool"))
    stem = _stem(cluster.home, shown) if shown else None
    place = WAYS["postgres"] if role == "pgbouncer_auth" else {}
    return _tunnel.attempt(cluster, PG[0], claimed, role, shown=stem, **place)


def test_lookup_role_logs_in_with_address_certificate_and_password(cluster: Cluster) -> None:
    """This is the control for the refusals below, each of which lacks one of the three."""
    answer = _from_pooler(cluster, "pgbouncer_auth", "pgbouncer_auth")
    assert answer.code == ENTERED


def test_lookup_wants_a_certificate(cluster: Cluster) -> None:
    """The right address and password are not enough."""
    answer = _from_pooler(cluster, "pgbouncer_auth", None)
    assert (answer.code, "valid client certificate" in answer.words) == (NOT_ALLOWED, True)


@pytest.mark.parametrize("shown", ["replicator", "rewind"])
def test_lookup_wants_its_own_certificate(cluster: Cluster, shown: str) -> None:
    """The client is told that the password failed, and only the log gives the real cause."""
    since = datetime.now(UTC)
    answer = _from_pooler(cluster, "pgbouncer_auth", shown)
    assert answer.code == WRONG_PASSWORD
    user, _ = _logins.login(cluster.settings, "pgbouncer_auth")
    words = f'certificate validation (clientcert=verify-full) failed for user "{user}"'
    logs.wait(cluster.topology, [PG[0]], since, words, "CN mismatch")


@pytest.mark.parametrize("role", ["app", "monitoring"])
def test_applications_from_the_poolers_address_want_a_certificate(
    cluster: Cluster, role: str
) -> None:
    """The poolers' lines of pg_hba.conf must admit only the holder of a certificate."""
    answer = _from_pooler(cluster, role, None)
    assert (answer.code, "valid client certificate" in answer.words) == (NOT_ALLOWED, True)


@pytest.mark.parametrize("role", ["replicator", "rewind"])
def test_replication_roles_are_refused_from_a_pooler_address(cluster: Cluster, role: str) -> None:
    answer = _from_pooler(cluster, role, role)
    assert (answer.code, "rejects" in answer.words) == (NOT_ALLOWED, True)
