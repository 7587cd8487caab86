"""Say which listeners accept TLS 1.2 under CLIENT_TLS_MIN=1.2, and with which cipher suites."""

from __future__ import annotations

from citadelle.model.network import listeners
from citadelle.model.settings import Settings

# These are OpenSSL's names of the ECDHE and AEAD suites (RFC 9325, 4.2, and RFC 7905) that
# CLIENT_TLS_MIN=1.2 allows; none exists before TLS 1.2.
TLS12_SUITES = tuple(
    f"ECDHE-{key}-{cipher}"
    for key in ("ECDSA", "RSA")
    for cipher in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "CHACHA20-POLY1305")
)
TLS12_CIPHERS = ":".join(TLS12_SUITES)
# Only the applications' services accept TLS 1.2: every browser supports TLS 1.3.
TLS12_SERVICES = ("rw", "ro", "pooled")


def allows_tls12(s: Settings) -> bool:
    """Tell whether CLIENT_TLS_MIN lets clients connect with TLS 1.2."""
    return s.client_tls_min == "1.2"


def accepts_tls12(s: Settings, listener: listeners.Listener) -> bool:
    """Tell whether this listener accepts TLS 1.2."""
    return allows_tls12(s) and listener.service in TLS12_SERVICES


def pooler_tls_protocols(s: Settings) -> str:
    """Return PgBouncer's client_tls_protocols."""
    return "tlsv1.2,tlsv1.3" if allows_tls12(s) else "tlsv1.3"
