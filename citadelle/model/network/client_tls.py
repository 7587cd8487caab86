"""Say which listeners accept TLS 1.2 under CLIENT_TLS_MIN=1.2, and with which cipher suites."""

from __future__ import annotations

from citadelle.model.network import listeners
from citadelle.model.settings import Settings

# These are OpenSSL's names of the ECDHE and AEAD suites (RFC 9325, 4.2, and RFC 7905) that
# CLIENT_TLS_MIN=1.2 allows; none exists before TLS 1.2.
SUITES = tuple(
    f"ECDHE-{key}-{cipher}"
    for key in ("ECDSA", "RSA")
    for cipher in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305")
)
CIPHERS = ":".join(SUITES)
# Only the applications' services accept TLS 1.2: every browser supports TLS 1.3.
SERVICES = ("rw", "ro", "pooled")


def is_lowered(s: Settings) -> bool:
    """Tell whether CLIENT_TLS_MIN lets clients connect with TLS 1.2."""
    return s.client_tls_min == "1.2"


def takes_1_2(s: Settings, listener: listeners.Listener) -> bool:
    """Tell whether this listener accepts TLS 1.2."""
    return is_lowered(s) and listener.service in SERVICES


def pooler_protocols(s: Settings) -> str:
    """Return PgBouncer's client_tls_protocols."""
    return "tlsv1.2,tlsv1.3" if is_lowered(s) else "tlsv1.3"
