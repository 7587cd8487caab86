"""Manage the operator's signing key, and write signatures that ``minisign -V`` can verify.

A signature file (minisign(1), "Signature format") has an Ed25519 signature of the file's
BLAKE2b-512, and a second one over the first and the trusted comment, to authenticate the comment.
"""

from __future__ import annotations

import hashlib
import shlex
from base64 import b64encode
from dataclasses import dataclass
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from citadelle.airgap.disk_space import explain_write_errors
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import SITE, Home
from citadelle.model.env import private_files

KEY = Home(SITE).signing_key
_PUBLIC, _PREHASHED = b"Ed", b"ED"
# 128 bits are short enough to read aloud, and too many to forge a key with the same fingerprint.
_FINGERPRINT_DIGITS, _GROUP = 32, 4


@dataclass(frozen=True)
class Signer:
    """An Ed25519 private key, which gives signatures, a public key file and a fingerprint."""

    key: Ed25519PrivateKey

    @property
    def public(self) -> bytes:
        """Return the 32 bytes of the public key."""
        return self.key.public_key().public_bytes_raw()

    @property
    def fingerprint(self) -> str:
        """Return the start of the public key's SHA-256, which operators compare out of band."""
        digits = hashlib.sha256(self.public).hexdigest()[:_FINGERPRINT_DIGITS]
        return " ".join(digits[i : i + _GROUP] for i in range(0, len(digits), _GROUP))

    @property
    def secret(self) -> bytes:
        """Return the 32 bytes of the private key, so that a bundle can be scanned for them."""
        return self.key.private_bytes_raw()

    def public_file(self) -> str:
        """Return the content of the public key file, in minisign's format."""
        return (
            f"untrusted comment: minisign public key {self._shown_identifier()}\n"
            f"{_base64(_PUBLIC + self._identifier() + self.public)}\n"
        )

    def sign(self, content: bytes, trusted_comment: str) -> str:
        """Return the signature file for ``content``; the comment must be a single line."""
        signature = self.key.sign(hashlib.blake2b(content).digest())
        over_both = self.key.sign(signature + trusted_comment.encode())
        return (
            f"untrusted comment: signature of key {self._shown_identifier()}\n"
            f"{_base64(_PREHASHED + self._identifier() + signature)}\n"
            f"trusted comment: {trusted_comment}\n"
            f"{_base64(over_both)}\n"
        )

    def _identifier(self) -> bytes:
        """Return the 8-byte key ID, derived from the key (minisign picks it at random)."""
        return hashlib.sha256(self.public).digest()[:8]

    def _shown_identifier(self) -> str:
        return f"{int.from_bytes(self._identifier(), 'little'):016X}"


def load(path: Path, home: Home | None = None) -> Signer:
    """Load an Ed25519 key from a PEM file in PKCS #8, without a passphrase.

    A key of ``home`` is encrypted if its secrets are.

    Raises:
        CitadelleError: the file is not such a key, or users other than its owner can access it.
    """
    advice = "donnez une clé Ed25519 en PEM sans phrase secrète, mode 0600"
    try:
        pem = private_files.read(home, path) if home else path.read_bytes()
        key = serialization.load_pem_private_key(pem, None)
        mode = path.stat().st_mode
    except (OSError, ValueError, TypeError) as error:
        raise CitadelleError(f"Clé {path} illisible ({error}) : {advice}.") from None
    if not isinstance(key, Ed25519PrivateKey):
        raise CitadelleError(f"Clé {path} d'une autre sorte : {advice}.")
    if mode & 0o077 and not private_files.is_encrypted(path):
        raise CitadelleError(
            f"Clé {path} lisible par d'autres : « chmod 600 {shlex.quote(str(path))} »."
        )
    return Signer(key)


def load_or_create(path: Path = KEY, home: Home | None = None) -> tuple[Signer, bool]:
    """Return the operator's key, creating it on first use, and whether it was just created.

    Raises:
        CitadelleError: it cannot be read or written.
    """
    if path.exists():
        return load(path, home), False
    pem = Ed25519PrivateKey.generate().private_bytes(
        Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
    )
    with explain_write_errors(path):
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        private_files.write(home or Home(path.parent), path, pem)
        signer = load(path, home)
        path.with_suffix(".pub").write_text(signer.public_file(), encoding="utf-8")
    return signer, True


def _base64(raw: bytes) -> str:
    return b64encode(raw).decode()
