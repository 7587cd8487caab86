"""Test every certificate of the inventory on every listener that it is not meant for.

A stolen key must give access to that component's connections only. The tests check the TLS alert
too, so that a refusal for another reason (a dead port, an expired certificate) does not pass.
"""

from __future__ import annotations

import pytest

from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import ClientAuth, Listener
from citadelle.model.topology.certificate_specs import CertificateSpec, certificates
from tests.probes import keys
from tests.probes.sqlstate import NOT_ALLOWED, WRONG_PASSWORD
from tests.probes.tls import at_once, judgement, passes
from tests.security import _matrix
from tests.security._matrix import CERTIFICATES, IN_GO, OPEN, for_each_listener, parameter_id
from tests.target import PG, PGBOUNCER

pytestmark = pytest.mark.essential

REQUIRED = [listener for listener in OPEN if listener.client_auth is ClientAuth.REQUIRED]
CROSSED = [
    (listener, certificate)
    for listener in OPEN
    for certificate in CERTIFICATES
    if listener.client_auth is not ClientAuth.NEVER and not listener.passes(certificate)
]
# One certificate for each role that PostgreSQL authenticates with one.
ROLES = [f"replicator.{PG[0]}", f"rewind.{PG[0]}", PGBOUNCER[0]]
UNAUTHORIZED, FORBIDDEN = 401, 403


@pytest.mark.parametrize(("listener", "certificate"), CROSSED, ids=parameter_id)
@pytest.mark.lengthy
def test_certificate_of_another_listener_is_refused(
    cluster: Cluster, listener: Listener, certificate: CertificateSpec
) -> None:
    """Another plane's authority is unknown, and a server certificate cannot act as a client's."""
    tls = _matrix.context(
        cluster.home, listener, cluster.home.pki / certificate.plane / certificate.name
    )
    wrong_usage = "BAD_CERTIFICATE" if listener.guard in IN_GO else "UNSUPPORTED_CERTIFICATE"
    alert = wrong_usage if certificate.plane == listener.client_plane else "UNKNOWN_CA"
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: judgement(tls, listener, place) for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, alert)


@for_each_listener(lambda listener: listener.client_auth is ClientAuth.REQUIRED)
def test_no_certificate_is_refused(cluster: Cluster, listener: Listener) -> None:
    """Access to the network must not be enough to connect."""
    tls = _matrix.context(cluster.home, listener)
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: judgement(tls, listener, place) for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, "CERTIFICATE_REQUIRED")


def test_own_certificates_pass(cluster: Cluster) -> None:
    """This shows that the refusals above do not come from a listener that refuses everything."""

    def taken(shown: tuple[Listener, str]) -> bool:
        listener, name = shown
        tls = _matrix.context(
            cluster.home, listener, cluster.home.pki / str(listener.client_plane) / name
        )
        return passes(tls, listener, listener.listen_addresses(cluster.topology)[0])

    found = at_once(taken, [(d, name) for d in REQUIRED for name in d.served(cluster.topology)])

    # Without a monitoring node, no certificate is meant for the listeners that only it calls.
    wanted = {d for d in REQUIRED if cluster.topology.watch or d.accepts != ("watch",)}
    assert {listener for listener, _ in found} == wanted
    assert [(listener.name, name) for (listener, name), passed in found.items() if not passed] == []


@pytest.mark.parametrize("certificate", CERTIFICATES, ids=parameter_id)
@for_each_listener(lambda listener: listener.client_auth is ClientAuth.NEVER)
def test_certificate_is_no_password(
    cluster: Cluster, listener: Listener, certificate: CertificateSpec
) -> None:
    """A listener that asks for no certificate still requires its password if one is offered."""
    tls = _matrix.context(
        cluster.home, listener, cluster.home.pki / certificate.plane / certificate.name
    )
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: _matrix.status(tls, place) for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, UNAUTHORIZED)


@pytest.mark.parametrize("pod", PG)
@for_each_listener(lambda listener: listener.name == "rest")
def test_gateway_s_certificate_is_forbidden(cluster: Cluster, listener: Listener, pod: str) -> None:
    """The certificate has the right plane, but is meant only for that gateway's own Patroni."""
    tls = _matrix.context(cluster.home, listener, cluster.home.pki / "rest" / f"gateway.{pod}")
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {place: _matrix.status(tls, place, "/primary") for place in listen_addresses}
    assert found == dict.fromkeys(listen_addresses, FORBIDDEN)


@pytest.mark.parametrize("name", ROLES)
@for_each_listener(lambda listener: listener.client_plane == "pg-client")
def test_certificate_of_a_role_opens_nothing_elsewhere(
    cluster: Cluster, listener: Listener, name: str
) -> None:
    """A stolen certificate passes TLS, but pg_hba.conf refuses its role from this address."""
    stem = cluster.home.pki / "pg-client" / name
    role = next(c.common_name for c in certificates(cluster.topology) if c.name == name)
    shown = keys.stored(cluster.home, stem) | {"user": role, "dbname": "postgres"}
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {
        place: _matrix.login(cluster.home, listener, place, **shown).code
        for place in listen_addresses
    }
    assert found == dict.fromkeys(listen_addresses, NOT_ALLOWED)


@for_each_listener(lambda listener: listener.client_plane == "pg-client")
def test_certificate_is_no_client_s_password(cluster: Cluster, listener: Listener) -> None:
    """PgBouncer's certificate does not replace the password of an account that it carries."""
    shown = keys.stored(cluster.home, cluster.home.pki / "pg-client" / PGBOUNCER[0])
    s = cluster.settings
    wrong = {"user": s.monitoring_user, "password": "not-the-password", "dbname": s.app_database}
    listen_addresses = listener.listen_addresses(cluster.topology)
    found = {
        place: _matrix.login(cluster.home, listener, place, **shown, **wrong).code
        for place in listen_addresses
    }
    assert found == dict.fromkeys(listen_addresses, WRONG_PASSWORD)
