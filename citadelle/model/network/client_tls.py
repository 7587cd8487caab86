"""What CLIENT_TLS_MIN=1.2 opens: which listeners, with which suites."""

from __future__ import annotations

from citadelle.model.network.listeners import Listener
from citadelle.model.settings import Settings

# ECDHE and AEAD (RFC 9325, 4.2, and RFC 7905), by OpenSSL's names; none exists before TLS 1.2.
SUITES = tuple(
    f"ECDHE-{key}-{cipher}"
    for key in ("ECDSA", "RSA")
    for cipher in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305")
)
CIPHERS = ":".join(SUITES)
# Those of applications; every browser has TLS 1.3.
SERVICES = ("rw", "ro", "pooled")


def is_lowered(s: Settings) -> bool:
    """Tell whether .env lets clients in with TLS 1.2."""
    return s.client_tls_min == "1.2"


def takes_1_2(s: Settings, listener: Listener) -> bool:
    """Tell whether this listener does."""
    return is_lowered(s) and listener.service in SERVICES


def pooler_protocols(s: Settings) -> str:
    """Return PgBouncer's client_tls_protocols."""
    return "tlsv1.2,tlsv1.3" if is_lowered(s) else "tlsv1.3"
