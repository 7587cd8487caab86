"""Certificates that a listener would accept but for one defect (made by tests/probes/minted.py)."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from citadelle.base.workspace import Home
from citadelle.model.network.listeners import Listener
from citadelle.model.topology import Topology
from citadelle.model.topology.certificate_specs import CertificateSpec, certificates
from citadelle.pki import policy
from citadelle.pki.policy import Pair, Validity
from tests.probes import minted
from tests.probes.minted import leaf

DAY = timedelta(days=1)


def accepted_spec(topology: Topology, listener: Listener) -> CertificateSpec:
    """Return the specification of a certificate that the listener's handshake accepts."""
    return next(c for c in reversed(certificates(topology)) if listener.passes(c))


def _foreign(issuer: Pair) -> Pair:
    """Return a new authority that has the same name as the real one."""
    (name,) = issuer.certificate.subject
    today = Validity.of(datetime.now(UTC), days=1)
    return policy.new_authority(str(name.value), today, x509.random_serial_number())


def _forged(spec: CertificateSpec, issuer: Pair) -> Pair:
    """Return a certificate that names the real authority and key ID, signed with another key."""
    return leaf(spec, Pair(issuer.certificate, ec.generate_private_key(policy.CURVE())))


def _expired(spec: CertificateSpec, issuer: Pair) -> Pair:
    now = datetime.now(UTC)
    return leaf(spec, issuer, Validity(now - 2 * DAY, now - DAY))


def _early(spec: CertificateSpec, issuer: Pair) -> Pair:
    now = datetime.now(UTC)
    return leaf(spec, issuer, Validity(now + DAY, now + 2 * DAY))


# This maps each defect to a function that builds it from an accepted certificate and its authority.
FAULTS: dict[str, Callable[[CertificateSpec, Pair], Pair]] = {
    "self-signed": lambda _, issuer: _foreign(issuer),
    "unknown authority of the same name": lambda spec, issuer: leaf(spec, _foreign(issuer)),
    "forged signature": _forged,
    "expired": _expired,
    "not yet valid": _early,
    "server's usage": lambda spec, issuer: leaf(replace(spec, server=True, client=False), issuer),
}


def client_context(home: Home, listener: Listener, pair: Pair) -> ssl.SSLContext:
    """Return a TLS context that presents this certificate to a listener."""
    return minted.context(home, listener.server_plane, pair)
