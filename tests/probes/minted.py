"""Forge certificates with the cluster's authorities, each for one test connection.

An authority signs with its key on the operator's disk. The new key is never written to disk,
because some of these names would grant real access.
"""

from __future__ import annotations

import ssl
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from citadelle.base.workspace import Home
from citadelle.model.topology.certificate_specs import CertificateSpec
from citadelle.pki import policy, store
from citadelle.pki.policy import Pair, Validity
from tests.probes import keys, tls


def client(
    plane: str, common_name: str, dns: tuple[str, ...] = ("probe",), *, server: bool = False
) -> CertificateSpec:
    """Return the specification of a client certificate, optionally valid for a server too."""
    return CertificateSpec(plane, "probe", common_name, dns, (), server, True, "", "")


def authority(home: Home, plane: str) -> Pair:
    """Return a plane's authority, key included."""
    found = store.read(home, plane, store.AUTHORITY).pair
    assert found is not None
    return found


def leaf(spec: CertificateSpec, issuer: Pair, validity: Validity | None = None) -> Pair:
    """Return a new certificate and its key, valid for one day by default."""
    validity = validity or Validity.of(datetime.now(UTC), days=1)
    return policy.new_leaf(spec, issuer, validity, x509.random_serial_number())


def issued(home: Home, spec: CertificateSpec) -> Pair:
    """Return a certificate signed by the authority of its plane, and its key."""
    return leaf(spec, authority(home, spec.plane))


def pem(pair: Pair) -> bytes:
    """Return a certificate followed by its key, in PEM format."""
    key = pair.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return pair.certificate.public_bytes(Encoding.PEM) + key


def context(home: Home, trusted: str, pair: Pair) -> ssl.SSLContext:
    """Return a TLS context that trusts one plane and presents a forged certificate."""
    found = tls.context(home, trusted)
    found.load_cert_chain(keys.in_memory(pem(pair)))
    return found
