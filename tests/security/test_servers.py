"""Test that each listener presents a certificate for its own name, trusted by its plane alone.

A stolen key thus cannot impersonate another component, nor can another authority replace this one.
"""

from __future__ import annotations

import ssl

import pytest
from cryptography import x509

from citadelle.model.cluster import Cluster
from citadelle.model.network.listeners import Listener
from citadelle.model.topology.certificate_specs import PLANES, certificates
from citadelle.pki import policy
from tests.probes.tls import inside
from tests.security import _matrix
from tests.security._matrix import OPEN, for_each_listener, parameter_id

# The second message appears when the listener also sends its authority, as pgBackRest does.
UNKNOWN = "unable to get local issuer|self-signed certificate in certificate chain"
WRONG_AUTHORITY = [(d, plane) for d in OPEN for plane in PLANES if plane != d.server_plane]


@for_each_listener(lambda _: True)
def test_listener_presents_its_own_certificate(cluster: Cluster, listener: Listener) -> None:
    """The certificate has its plane's signature, and exactly the inventory's names and usages."""
    tls = _matrix.context(cluster.home, listener)
    specs = {c.name: c for c in certificates(cluster.topology) if c.plane == listener.server_plane}
    for place in listener.listen_addresses(cluster.topology):
        with inside(tls, listener, place) as connection:
            shown = x509.load_der_x509_certificate(connection.getpeercert(binary_form=True) or b"")
        wanted = [
            specs[name] for name in listener.server_certificates(cluster.topology, place.node)
        ]
        assert any(not [*policy.leaf_differences(shown, spec)] for spec in wanted), place


@pytest.mark.parametrize(("listener", "plane"), WRONG_AUTHORITY, ids=parameter_id)
def test_client_that_trusts_another_plane_rejects_the_listener(
    cluster: Cluster, listener: Listener, plane: str
) -> None:
    tls = ssl.create_default_context(cafile=str(cluster.home.pki / plane / "ca.crt"))
    for place in listener.listen_addresses(cluster.topology):
        with (
            pytest.raises(ssl.SSLCertVerificationError, match=UNKNOWN),
            inside(tls, listener, place),
        ):
            pytest.fail(f"{place} est accepté")
