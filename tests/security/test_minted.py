"""Test that a certificate is refused for a single difference from one that is accepted.

Revoked certificates are not here, on purpose: no component of this cluster reads a revocation
list, none is produced, and nothing pretends otherwise. The answer to a stolen key is the short
life of certificates (CERT_DAYS) and the renewal of a whole plane (docs/securite.md).

The names that the tunnel asks for are tried in tests/haproxy/test_tunnel_peers.py; etcd's, in
tests/etcd/test_minted.py and test_etcd_names.py.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import httpx
import pytest

from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import Listener
from citadelle.pki import store
from tests.probes import minted
from tests.probes.sqlstate import NOT_ALLOWED
from tests.probes.tls import at_once, judgement, passes
from tests.security import _matrix, _minted
from tests.security._matrix import IN_GO, OPEN, every
from tests.security._minted import FAULTS

# Go has fewer words for it than OpenSSL (crypto/tls, processCertsFromClient): a forged signature
# is an unknown authority's, every wrong date an expiry, every other fault a bad certificate.
OPENSSL = {
    "self-signed": "UNKNOWN_CA",
    "unknown authority of the same name": "UNKNOWN_CA",
    "forged signature": "DECRYPT_ERROR",
    "expired": "CERTIFICATE_EXPIRED",
    "not yet valid": "BAD_CERTIFICATE",
    "server's usage": "UNSUPPORTED_CERTIFICATE",
}
GO = OPENSSL | {
    "forged signature": "UNKNOWN_CA",
    "not yet valid": "CERTIFICATE_EXPIRED",
    "server's usage": "BAD_CERTIFICATE",
}
# Neither a load balancer's, a member's nor the operator's: a near miss, another case, nobody.
OTHER_NAMES = ["haproxy3", "haproxy", "patroni.pg10", "OPERATOR", "operator ", "pg1", ""]


def test_minted_certificate_passes(cluster: Cluster) -> None:
    """Right in everything, though issued by nobody: the refusals below come from their fault."""

    def taken(listener: Listener) -> bool:
        pair = minted.issued(cluster.home, _minted.served(cluster.topology, listener))
        tls = _minted.shown(cluster.home, listener, pair)
        return passes(tls, listener, listener.listen_addresses(cluster.topology)[0])

    listeners = [listener for listener in OPEN if listener.client_plane is not None]
    assert at_once(taken, listeners) == dict.fromkeys(listeners, True)


@pytest.mark.parametrize("fault", FAULTS)
@every(lambda listener: listener.client_plane is not None)
def test_faulty_certificate_is_refused(cluster: Cluster, listener: Listener, fault: str) -> None:
    """The right name does not help."""
    authority = minted.authority(cluster.home, str(listener.client_plane))
    tls = _minted.shown(
        cluster.home, listener, FAULTS[fault](_minted.served(cluster.topology, listener), authority)
    )
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: judgement(tls, listener, place) for place in listen_addresses}
    assert found == dict.fromkeys(
        listen_addresses, (GO if listener.guard in IN_GO else OPENSSL)[fault]
    )


@pytest.mark.parametrize("name", OTHER_NAMES)
@every(lambda listener: listener.name == "rest")
def test_other_name_is_forbidden_by_the_guard(
    cluster: Cluster, listener: Listener, name: str
) -> None:
    """The right authority is not enough: the guard knows its clients by their names."""
    spec = replace(_minted.served(cluster.topology, listener), common_name=name, dns=("probe",))
    tls = _minted.shown(cluster.home, listener, minted.issued(cluster.home, spec))
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: _matrix.status(tls, place, "/primary") for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, httpx.codes.FORBIDDEN)


@every(lambda listener: listener.client_plane == "pg-client")
def test_superuser_s_name_opens_nothing(
    cluster: Cluster, listener: Listener, tmp_path: Path
) -> None:
    """A certificate in the superuser's name: PostgreSQL never takes one for a password."""
    user = cluster.settings.postgres_user
    spec = replace(_minted.served(cluster.topology, listener), name="probe", common_name=user)
    thief = Home(tmp_path)  # libpq reads keys from files; this one goes with the test's own
    pair = minted.issued(cluster.home, spec)
    store.write(thief, spec.plane, spec.name, pair)
    stem = thief.pki / spec.plane / spec.name
    shown = {"sslcert": f"{stem}.crt", "sslkey": f"{stem}.key", "user": user, "dbname": "postgres"}
    try:
        listen_addresses = listener.listen_addresses(cluster.topology)
        found = {
            place: _matrix.login(cluster.home, listener, place, **shown).code
            for place in listen_addresses
        }
    finally:
        stem.with_suffix(".key").unlink()
    assert found == dict.fromkeys(listen_addresses, NOT_ALLOWED)
