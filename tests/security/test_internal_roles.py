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
from tests.laboratory import PG, PGBOUNCER
from tests.probes import logs, sqlstate
from tests.probes.sqlstate import DENIED, ENTERED, NOT_ALLOWED, WRONG_PASSWORD
from tests.security import _logins, _tunnel
from tests.security._logins import LISTENERS, Listener

# The roles, and the certificate of plane pg-client that a thief would show.
CERTIFICATES = {
    "replicator": "replicator.pg1",
    "rewind": "rewind.pg1",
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
    """Password and certificate from an application's place: the address is missing."""
    user, password = _logins.login(cluster.settings, role)
    stem = _stem(cluster.home, role)
    proofs = {"user": user, "password": password} | _logins.certificate(stem)
    answer = sqlstate.attempt(_logins.place(cluster, listener) | proofs | WAYS[way])
    assert (answer.code, "rejects" in answer.words) == (NOT_ALLOWED, True)


@pytest.mark.parametrize("way", ["replication", "logical replication"])
@pytest.mark.parametrize(
    "listener", DIRECT[:4], ids=lambda listener: f"{listener.service}@{listener.node}"
)
def test_application_does_not_replicate(cluster: Cluster, listener: Listener, way: str) -> None:
    """An application's own password copies no cluster and decodes no journal."""
    answer = sqlstate.attempt(_logins.place(cluster, listener) | WAYS[way])
    # pg_hba.conf names no replication for it; a logical one is the role's lack of the attribute.
    strict = cluster.settings.pooling == "strict"
    denied = NOT_ALLOWED if way == "replication" or strict else DENIED
    assert answer.code == denied


# --- The pooler's address, which a stolen tunnel key can claim -----------------------------------


def _from_pooler(cluster: Cluster, role: str, shown: str | None) -> sqlstate.Answer:
    """Come from a pooler's claimed address, with a role's stolen certificate or none."""
    claimed = str(cluster.topology.address(PGBOUNCER[0], "pool"))
    stem = _stem(cluster.home, shown) if shown else None
    place = WAYS["postgres"] if role == "pgbouncer_auth" else {}
    return _tunnel.attempt(cluster, PG[0], claimed, role, shown=stem, **place)


def test_three_thefts_are_the_lookup(cluster: Cluster) -> None:
    """Address, certificate and password: the refusals below each lack one of them."""
    answer = _from_pooler(cluster, "pgbouncer_auth", "pgbouncer_auth")
    assert answer.code == ENTERED


def test_lookup_wants_a_certificate(cluster: Cluster) -> None:
    """The right address and password alone."""
    answer = _from_pooler(cluster, "pgbouncer_auth", None)
    assert (answer.code, "valid client certificate" in answer.words) == (NOT_ALLOWED, True)


@pytest.mark.parametrize("shown", ["replicator", "rewind"])
def test_lookup_wants_its_own_certificate(cluster: Cluster, shown: str) -> None:
    """Another role's does not do; PostgreSQL only tells its log that it is not the password."""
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
    """The pooler's lines of pg_hba.conf are for whoever holds a pooler's key."""
    answer = _from_pooler(cluster, role, None)
    assert (answer.code, "valid client certificate" in answer.words) == (NOT_ALLOWED, True)


@pytest.mark.parametrize("role", ["replicator", "rewind"])
def test_pooler_is_no_pod(cluster: Cluster, role: str) -> None:
    """Replication does not come from a pooler's address, whatever certificate it shows."""
    answer = _from_pooler(cluster, role, role)
    assert (answer.code, "rejects" in answer.words) == (NOT_ALLOWED, True)
