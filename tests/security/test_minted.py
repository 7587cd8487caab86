"""Test that a certificate is refused for a single difference from one that is accepted.

Revocation is not tested, because the cluster neither produces nor reads a revocation list. A stolen
key is handled by the short life of certificates (CERT_DAYS) and by renewing a whole plane
(docs/limites.md).

The names that the tunnel requires are tested in tests/haproxy/test_tunnel_peers.py, and etcd's in
tests/etcd/test_minted.py and test_etcd_names.py.
"""

from __future__ import annotations

from dataclasses import replace

import httpx
import pytest

from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import Listener
from tests.probes import keys, minted
from tests.probes.sqlstate import NOT_ALLOWED
from tests.probes.tls import at_once, judgement, passes
from tests.security import _matrix, _minted
from tests.security._matrix import ABSENT_BALANCER, IN_GO, OPEN, for_each_listener
from tests.security._minted import FAULTS

# Go uses fewer alerts than OpenSSL (crypto/tls, processCertsFromClient). It reports a forged
# signature as an unknown authority, any wrong date as an expiry, and the rest as a bad certificate.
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
# None of these is exactly the name of a load balancer, a member or the operator.
OTHER_NAMES = [ABSENT_BALANCER, "haproxy", "patroni.pg10", "OPERATOR", "operator ", "pg1", ""]


def has_clients(listener: Listener) -> bool:
    """Tell whether it accepts a certificate of the cluster; metrics need a monitoring node."""
    return listener.client_plane is not None and any(map(listener.passes, _matrix.CERTIFICATES))


def test_minted_certificate_passes(cluster: Cluster) -> None:
    """This shows that each refusal below comes from the certificate's one defect."""

    def taken(listener: Listener) -> bool:
        pair = minted.issued(cluster.home, _minted.accepted_spec(cluster.topology, listener))
        tls = _minted.client_context(cluster.home, listener, pair)
        return passes(tls, listener, listener.listen_addresses(cluster.topology)[0])

    listeners = list(filter(has_clients, OPEN))
    assert at_once(taken, listeners) == dict.fromkeys(listeners, True)


@pytest.mark.parametrize("fault", FAULTS)
@for_each_listener(has_clients)
def test_faulty_certificate_is_refused(cluster: Cluster, listener: Listener, fault: str) -> None:
    """Each certificate has the right name, except for the self-signed one."""
    authority = minted.authority(cluster.home, str(listener.client_plane))
    tls = _minted.client_context(
        cluster.home,
        listener,
        FAULTS[fault](_minted.accepted_spec(cluster.topology, listener), authority),
    )
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: judgement(tls, listener, place) for place in listen_addresses}
    assert found == dict.fromkeys(
        listen_addresses, (GO if listener.guard in IN_GO else OPENSSL)[fault]
    )


@pytest.mark.parametrize("name", OTHER_NAMES)
@for_each_listener(lambda listener: listener.name == "rest")
def test_other_name_is_forbidden_by_the_guard(
    cluster: Cluster, listener: Listener, name: str
) -> None:
    """The right authority is not enough, because the guard authorises clients by name."""
    spec = replace(
        _minted.accepted_spec(cluster.topology, listener), common_name=name, dns=("probe",)
    )
    tls = _minted.client_context(cluster.home, listener, minted.issued(cluster.home, spec))
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: _matrix.status(tls, place, "/primary") for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, httpx.codes.FORBIDDEN)


@for_each_listener(lambda listener: listener.client_plane == "pg-client")
def test_superuser_s_name_opens_nothing(cluster: Cluster, listener: Listener) -> None:
    """PostgreSQL must not accept a certificate in the superuser's name as a login."""
    user = cluster.settings.postgres_user
    spec = replace(
        _minted.accepted_spec(cluster.topology, listener), name="probe", common_name=user
    )
    pair = minted.issued(cluster.home, spec)
    shown = keys.for_libpq(minted.pem(pair)) | {"user": user, "dbname": "postgres"}
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {
        place: _matrix.login(cluster.home, listener, place, **shown).code
        for place in listen_addresses
    }
    assert found == dict.fromkeys(listen_addresses, NOT_ALLOWED)
