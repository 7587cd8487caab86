"""Parse certificates from other CAs, build their chains, and verify them with OpenSSL."""

from __future__ import annotations

import base64
import contextlib
import hashlib
import re
import ssl
import tempfile
import warnings
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, pkcs7

from citadelle.pki import policy

# A chain is a certificate followed by its issuers, up to a root.
Chain = tuple[x509.Certificate, ...]
Extension = TypeVar("Extension", bound=x509.ExtensionType)

# Windows also labels a PKCS #7 block CERTIFICATE, so a block is identified by its content.
BLOCK = re.compile(
    rb"-----BEGIN (?:X509 )?(?:CERTIFICATE|PKCS7|CMS)-----(.*?)-----END ", flags=re.DOTALL
)
NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME (x509_vfy.h), which Python does not name
# These are X509_V_ERR_… codes from the same header; other errors keep OpenSSL's wording.
VERDICTS = {
    25: "une autorité de la chaîne ne peut pas en signer d'autres (pathlen)",
    26: "un usage (EKU, keyUsage) de la chaîne exclut un serveur TLS",
    47: "un nom est hors de ceux que permet la chaîne (nameConstraints)",
    48: "un nom est exclu par la chaîne (nameConstraints)",
    79: "un signataire de la chaîne n'est pas une autorité",
}


def parse(data: bytes) -> list[x509.Certificate]:
    """Return the certificates of a PEM, DER or PKCS #7 file; ValueError when it has none."""
    blocks = [base64.b64decode(block) for block in BLOCK.findall(data)] or [data]
    try:
        found = [certificate for block in blocks for certificate in _der(block)]
        for one in found:  # these are decoded lazily: force any error here, where it is handled
            _ = one.subject, one.issuer, one.extensions, one.public_key()
    except (TypeError, UnsupportedAlgorithm, x509.DuplicateExtension, x509.InvalidVersion) as error:
        raise ValueError(str(error)) from error
    return found


def _der(block: bytes) -> list[x509.Certificate]:
    with contextlib.suppress(ValueError):
        return [x509.load_der_x509_certificate(block)]
    with warnings.catch_warnings(action="ignore"):  # it warns of unsorted sets, which are common
        return pkcs7.load_der_pkcs7_certificates(block)


def pem(certificates: Iterable[x509.Certificate]) -> bytes:
    """Return the certificates as one PEM file."""
    return b"".join(one.public_bytes(Encoding.PEM) for one in certificates)


def key_digest(key: CertificatePublicKeyTypes) -> str:
    """Return a short digest that identifies a public key."""
    der = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(der).hexdigest()[:16]


def extension(certificate: x509.Certificate, kind: type[Extension]) -> Extension | None:
    """Return a certificate's extension of this type, or None."""
    return next((e.value for e in certificate.extensions if isinstance(e.value, kind)), None)


def is_authority(certificate: x509.Certificate) -> bool:
    """Tell whether this is a CA certificate."""
    constraints = extension(certificate, x509.BasicConstraints)
    return bool(constraints and constraints.ca)


def is_root(certificate: x509.Certificate) -> bool:
    """Tell whether it is self-issued; clients do not verify a root's own signature either."""
    own = extension(certificate, x509.SubjectKeyIdentifier)
    signer = extension(certificate, x509.AuthorityKeyIdentifier)
    other_key = own and signer and signer.key_identifier not in (None, own.digest)
    return certificate.subject == certificate.issuer and not other_key


def build(chain: Chain, pool: Sequence[x509.Certificate]) -> Chain:
    """Extend the chain from the pool up to a root, or as far as the pool allows.

    If an issuer has several certificates, the one that expires last is tried first.
    """
    if is_root(chain[-1]):
        return chain
    signers = [one for one in pool if one not in chain and policy.is_issued_by(chain[-1], one)]
    signers.sort(key=lambda one: one.not_valid_after_utc, reverse=True)
    tries = [build((*chain, signer), pool) for signer in signers]
    return next((one for one in tries if is_root(one[-1])), max(tries, key=len, default=chain))


def handshake_error(
    chain: Chain, key: Path, trusted: Sequence[x509.Certificate], flags: int = 0
) -> str:
    """Return, in French, why a client that trusts these CAs refuses the chain; else empty.

    It runs an in-memory handshake with OpenSSL, as libpq and PgBouncer would, ignoring dates.
    """
    server, client = map(ssl.SSLContext, (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
    client.check_hostname = False
    client.verify_flags |= ssl.VerifyFlags(flags | NO_CHECK_TIME)
    try:
        client.load_verify_locations(cadata=pem(trusted).decode())
        with tempfile.NamedTemporaryFile() as file:
            file.write(pem(chain[:-1]))
            file.flush()
            server.load_cert_chain(file.name, key)
        _handshake(server, client)
    except ssl.SSLCertVerificationError as error:
        return VERDICTS.get(error.verify_code, f"OpenSSL le refuse ({error.verify_message})")
    except ssl.SSLError as error:
        return f"OpenSSL le refuse ({error.reason})"
    return ""


def _handshake(server: ssl.SSLContext, client: ssl.SSLContext) -> None:
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    asking = client.wrap_bio(to_client, to_server)
    answering = server.wrap_bio(to_server, to_client, server_side=True)
    for side in (asking, answering) * 2:  # twice, should the server ask for another key share
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    asking.do_handshake()
