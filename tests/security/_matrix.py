"""The cluster's listeners and certificates, from which the test matrices are built."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from pathlib import Path

import pytest

from citadelle.base.workspace import Home
from citadelle.model.network.listeners import LISTENERS, ListenAddress, Listener
from citadelle.model.topology.certificate_specs import CertificateSpec, certificates
from citadelle.model.topology.roles import Role
from tests.probes import https, sqlstate, tls
from tests.probes.sqlstate import Answer
from tests.unit import factory

# Names, planes and usages depend on no setting: the matrix exists before any .env.
CERTIFICATES = certificates(factory.topology())
# The listeners that answer the operator's machine; the others only know certain addresses.
OPEN = tuple(listener for listener in LISTENERS if listener.sources is None)
# These write no alert for a wrong usage as OpenSSL does, and a word to HTTP in clear.
IN_GO = (Role.ETCD, Role.METRICS, Role.DISK, Role.WATCH)


def named(value: object) -> str | None:
    """Name a row in pytest's output."""
    if isinstance(value, Listener):
        return value.name
    return f"{value.plane}/{value.name}" if isinstance(value, CertificateSpec) else None


def every(listeners: Callable[[Listener], bool]) -> pytest.MarkDecorator:
    """Run a test at each open listener of this kind."""
    chosen = [listener for listener in OPEN if listeners(listener)]
    return pytest.mark.parametrize("listener", chosen, ids=named)


def context(home: Home, listener: Listener, shown: Path | None = None) -> ssl.SSLContext:
    """Return a context that trusts the listener's authority and shows any certificate.

    ``shown`` is the path of a certificate and its key, without suffix.
    """
    return tls.context(home, listener.server_plane, shown)


def status(proof: ssl.SSLContext, place: ListenAddress, path: str = "/") -> int:
    """Return the status that answers a GET."""
    answer = https.request(proof, "GET", place.host, place.port, path, server_name=place.node)
    return answer.status_code


def login(home: Home, listener: Listener, place: ListenAddress, **changes: object) -> Answer:
    """Log in to PostgreSQL with libpq, the node's own name verified, and return what it says."""
    return sqlstate.attempt(
        {
            "host": place.node,
            "hostaddr": place.host,
            "port": place.port,
            "sslmode": "verify-full",
            "sslrootcert": home.pki / listener.server_plane / "ca.crt",
            "gssencmode": "disable",
            **changes,
        }
    )
