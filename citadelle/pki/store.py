"""Read and write certificates and keys: ``build/pki/<plane>/<name>.crt`` and ``.key``.

Each file is replaced atomically (:mod:`citadelle.base.files`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import TypeVar

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.env import keyring, private_files
from citadelle.pki import chains, policy
from citadelle.pki.policy import Pair

# These name a plane's CA and its successor (see ca_rotation.py); no certificate spec uses them.
AUTHORITY, NEXT = "ca", "next"

T = TypeVar("T")


class Kind(StrEnum):
    """The kind of a problem, which decides its remedy."""

    MISSING = "absent"  # to be issued
    WRONG = "refusé"  # to be reissued
    OPEN = "exposé"  # others may have read the key: the operator decides
    SOON = "échéance"  # still valid, but expires soon


@dataclass(frozen=True)
class Problem:
    """A certificate's problem; ``file`` is relative to the home, ``reason`` is in French."""

    plane: str
    name: str
    file: str
    reason: str
    kind: Kind

    def __str__(self) -> str:
        return f"{self.file} : {self.reason}"


@dataclass(frozen=True)
class Stored:
    """One certificate and its key as found on disk; what cannot be used is None."""

    plane: str
    name: str
    base: str
    certificate: x509.Certificate | None
    key: ec.EllipticCurvePrivateKey | None
    problems: tuple[Problem, ...]

    def problem(self, reason: str, kind: Kind = Kind.WRONG) -> Problem:
        """Return a problem of the certificate."""
        return Problem(self.plane, self.name, f"{self.base}.crt", reason, kind)

    @property
    def pair(self) -> Pair | None:
        """The certificate with its key, when both are there."""
        if self.certificate and self.key:
            return Pair(self.certificate, self.key)
        return None


class _UnusableError(Exception):
    """An unusable file, with the kind of problem and the French reason."""

    def __init__(self, kind: Kind, reason: str) -> None:
        super().__init__(reason)
        self.kind = kind
        self.reason = reason


def directory(home: Home, plane: str) -> str:
    """Return a plane's directory, relative to the home."""
    return str((home.pki / plane).relative_to(home.path))


def read(home: Home, plane: str, name: str) -> Stored:
    """Read a certificate and its key, and record the problems of the files themselves."""
    base = home.pki / plane / name
    found: list[Problem] = []

    def attempt(suffix: str, load: Callable[[Path], T]) -> T | None:
        path = base.with_name(f"{name}.{suffix}")
        try:
            return load(path)
        except _UnusableError as fault:
            file = str(path.relative_to(home.path))
            found.append(Problem(plane, name, file, fault.reason, fault.kind))
            return None

    certificate = attempt("crt", _certificate)
    key = attempt("key", partial(_key, home))
    if key and not keyring.exists(home):  # git keeps no modes, and an encrypted key needs none
        attempt("key", _check_mode)
    if certificate and key and key.public_key() != certificate.public_key():
        key = attempt("key", _mismatch)
    where = str(base.relative_to(home.path))
    return Stored(plane, name, where, certificate, key, tuple(found))


def certificates(home: Home, plane: str) -> Iterator[tuple[str, x509.Certificate]]:
    """Yield every readable certificate of a plane by name, even those without a spec."""
    for path in sorted((home.pki / plane).glob("*.crt")):
        try:
            yield path.name.removesuffix(".crt"), _certificate(path)
        except _UnusableError:
            continue


def write(
    home: Home, plane: str, name: str, pair: Pair, others: Sequence[x509.Certificate] = ()
) -> None:
    """Write a key, then its certificate, followed by the ``others`` CAs that are also trusted.

    An interruption between the two leaves a mismatch, which the next run detects and repairs.
    """
    certificates = [pair.certificate, *others]
    folder = home.pki / plane
    try:
        for private in (home.pki, folder):
            private.mkdir(parents=True, exist_ok=True)
            private.chmod(0o700)
        private_files.write(home, folder / f"{name}.key", key_pem(pair.key))
        files.replace(folder / f"{name}.crt", chains.pem(certificates), 0o644)
    except OSError as error:
        where = directory(home, plane)
        raise CitadelleError(
            f"{where} : écriture impossible ({error.strerror}). "
            "Vérifiez le propriétaire et la place sur le disque, puis relancez « invoke certs »."
        ) from error


def key_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Return a key as unencrypted PKCS #8 PEM."""
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),  # components start unattended
    )


def private_key(home: Home, path: Path) -> ec.EllipticCurvePrivateKey:
    """Read a stored key; raise CitadelleError if it is unusable."""
    try:
        return _key(home, path)
    except _UnusableError as fault:
        raise CitadelleError(f"{path} : {fault.reason} ; remettez-le du coffre.") from None


def trusted(home: Home, plane: str) -> list[x509.Certificate]:
    """Return the authorities that a plane trusts, the one that issues first."""
    path = home.pki / plane / f"{AUTHORITY}.crt"
    try:
        return x509.load_pem_x509_certificates(path.read_bytes()) if path.exists() else []
    except ValueError:
        raise CitadelleError(f"{path} illisible : remettez-le du coffre.") from None


def trust(home: Home, plane: str, authorities: Sequence[x509.Certificate]) -> None:
    """Set the CAs that a plane trusts; the first is the issuing one."""
    files.replace(home.pki / plane / f"{AUTHORITY}.crt", chains.pem(authorities), 0o644)


def _bytes(path: Path, load: Callable[[Path], bytes] = Path.read_bytes) -> bytes:
    try:
        return load(path)
    except FileNotFoundError:
        raise _UnusableError(Kind.MISSING, "absent") from None
    except OSError as error:
        raise _UnusableError(Kind.WRONG, f"illisible ({error.strerror})") from error


def _certificate(path: Path) -> x509.Certificate:
    try:
        certificate = x509.load_pem_x509_certificate(_bytes(path))
        # These are decoded lazily: force any error here, where it is handled.
        _ = certificate.subject, certificate.extensions, certificate.public_key()
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise _UnusableError(Kind.WRONG, "illisible (certificat PEM attendu)") from None
    return certificate


def _key(home: Home, path: Path) -> ec.EllipticCurvePrivateKey:
    # A key that does not decrypt raises CitadelleError: as a mere problem, it would be reissued.
    pem = _bytes(path, partial(private_files.read, home))
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        raise _UnusableError(Kind.WRONG, "illisible (clé PEM sans phrase attendue)") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey) or not isinstance(key.curve, policy.CURVE):
        raise _UnusableError(Kind.WRONG, "n'est pas une clé P-256")
    return key


def _check_mode(path: Path) -> None:
    mode = path.stat().st_mode & 0o777
    if mode & 0o077:
        raise _UnusableError(
            Kind.OPEN,
            f"clé lisible par d'autres (droits {mode:04o}) : « chmod 600 », "
            "et remplacez-la si quelqu'un a pu la lire",
        )


def _mismatch(path: Path) -> ec.EllipticCurvePrivateKey:
    raise _UnusableError(Kind.WRONG, f"ne correspond pas à {path.with_suffix('.crt').name}")
