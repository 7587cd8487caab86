"""The cluster's listeners and certificates, from which the test matrices are built."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from pathlib import Path

import pytest

from citadelle import pki
from citadelle.base.workspace import Home
from citadelle.model.network.listeners import ListenAddress, Listener, listeners_of
from citadelle.model.topology.certificate_specs import CertificateSpec, certificates
from citadelle.model.topology.inventory import possible_names
from citadelle.model.topology.roles import Role
from tests.probes import https, postgres, sqlstate, tls
from tests.probes.sqlstate import Answer
from tests.target import TOPOLOGY

CERTIFICATES = certificates(TOPOLOGY)
LISTENERS = listeners_of(TOPOLOGY)
# These listeners answer the operator's machine. The others accept only certain addresses.
OPEN = tuple(listener for listener in LISTENERS if listener.sources is None)
ABSENT_BALANCER = next(name for name in possible_names("haproxy") if name not in TOPOLOGY.haproxy)
# These components use Go's TLS, whose alerts and answer to clear-text HTTP differ from OpenSSL's.
IN_GO = (Role.ETCD, Role.METRICS, Role.DISK, Role.WATCH, Role.ALERTS)


def parameter_id(value: object) -> str | None:
    """Return the pytest ID of a listener or a certificate."""
    if isinstance(value, Listener):
        return value.name
    return f"{value.plane}/{value.name}" if isinstance(value, CertificateSpec) else None


def for_each_listener(listeners: Callable[[Listener], bool]) -> pytest.MarkDecorator:
    """Parametrize a test with each open listener that matches the predicate."""
    chosen = [listener for listener in OPEN if listeners(listener)]
    return pytest.mark.parametrize("listener", chosen, ids=parameter_id)


def context(home: Home, listener: Listener, shown: Path | None = None) -> ssl.SSLContext:
    """Return a TLS context that trusts the listener and optionally presents a certificate.

    ``shown`` is the path of the certificate and its key, without the suffix.
    """
    return tls.context(home, listener.server_plane, shown)


def status(proof: ssl.SSLContext, place: ListenAddress, path: str = "/") -> int:
    """Return the status that answers a GET."""
    answer = https.request(proof, "GET", place.host, place.port, path, server_name=place.node)
    return answer.status_code


def login(home: Home, listener: Listener, place: ListenAddress, **changes: object) -> Answer:
    """Log in to PostgreSQL with libpq, verifying the node's name, and return the answer."""
    return sqlstate.attempt(
        {
            "host": place.node,
            **postgres.reaching(place.host, place.port),
            "sslmode": "verify-full",
            "sslrootcert": pki.trust_file(home, listener.server_plane),
            "gssencmode": "disable",
            **changes,
        }
    )
