"""Read and write the files that are secret as a whole.

They are the private keys, the old passwords, rclone's files and the applications' secret settings.
In a home that has a keyring, each is an armored age file under its usual name.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from citadelle.base import files, memory_file
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.env import keyring, repository
from citadelle.model.env.keyring import Form, Keyring

# Both ends of the armor have these words, so one damaged end does not hide an encrypted file.
ARMOR = b" AGE ENCRYPTED FILE-----"
ARMOR_ENDS = b"-----BEGIN%b\n-----END%b" % (ARMOR, ARMOR)
ARMOR_BODY = re.compile(rb"(?:[A-Za-z0-9+/=]{1,64}\s+)*[A-Za-z0-9+/]{64}[A-Za-z0-9+/=\s-]*")


def every(home: Home) -> list[Path]:
    """Return the secret files that the home has."""
    own = (path for folder in free_form(home) for path in sorted(folder.glob("*")))
    found = (*sorted(home.pki.glob("*/*.key")), home.signing_key, home.rotation, *own)
    return [path for path in found if path.is_file() and is_secret(home, path)]


def free_form(home: Home) -> tuple[Path, Path]:
    """Return the folders whose files the operator may write, with any content."""
    return home.mirror, home.secret_settings


def is_secret(home: Home, path: Path) -> bool:
    """Tell whether a file is secret. Of rclone's, all are but the public halves of SSH keys."""
    if path.parent == home.mirror:
        return path.suffix not in (".pub", ".partial") and path.name != "known_hosts"
    if path.parent == home.secret_settings:
        return path.suffix != ".partial"
    key = path.parent.parent == home.pki and path.suffix == ".key"
    return key or path in (home.signing_key, home.rotation)


def is_encrypted(path: Path) -> bool:
    """Tell whether a file is stored encrypted."""
    return ARMOR in path.read_bytes()


def is_clear(home: Home, path: Path, stored: bytes) -> bool:
    """Tell whether a file that is not encrypted is what its name says, rather than a wreck."""
    return path.parent in free_form(home) or b"PRIVATE KEY-----" in stored or b"PASSWORD=" in stored


def _is_fragment(stored: bytes) -> bool:
    """Tell whether this may be what is left of an encrypted file that has lost both its marks."""
    return stored.strip() in ARMOR_ENDS or bool(ARMOR_BODY.fullmatch(stored.strip()))


def read(home: Home, path: Path) -> bytes:
    """Return a file's content in clear.

    Raises:
        OSError: when it is absent, or unreadable in a home in clear.
        CitadelleError: when it cannot be decrypted, or is in clear among encrypted secrets. Callers
            must not take this for a missing key, and make a new one.
    """
    if not is_secret(home, path):
        return path.read_bytes()
    try:
        ring, stored = keyring.load(home) if keyring.exists(home) else None, path.read_bytes()
    except OSError as error:
        if isinstance(error, FileNotFoundError) or not keyring.exists(home):
            raise
        raise CitadelleError(
            f"{path} illisible ({error.strerror}) : est-ce bien votre compte ?"
        ) from None
    if ring is None and path.parent == home.mirror and path.name != "rclone.conf":
        return stored  # it may be an age file of the operator's own
    content, form = decrypt(home, ring, path, stored)
    if ring and not ring.accepts(form):
        raise CitadelleError(
            f"{path.relative_to(home.path)} est {form} : lancez « invoke secrets.encrypt » avant "
            "tout commit."
        )
    return content


def decrypt(home: Home, ring: Keyring | None, path: Path, stored: bytes) -> tuple[bytes, Form]:
    """Return the content and the form of a stored file; raise CitadelleError if it is damaged."""
    if ring is None:
        if ARMOR in stored:
            raise keyring.missing(home, str(path.relative_to(home.path)))
        return stored, Form.CLEAR
    if ARMOR in stored:
        if found := ring.decrypt(stored.replace(b"\r\n", b"\n")):
            return found
    elif is_clear(home, path, stored) and (ring.accepts(Form.CLEAR) or not _is_fragment(stored)):
        return stored, Form.CLEAR
    name = str(path.relative_to(home.path))
    repository.refuse_conflict(name, stored)
    reissued = re.fullmatch(r"build/pki/(?!site-)[^/]+/(?!ca\.|next\.).+", name)
    other = " Sinon, supprimez-le : « invoke certs » réémet ce certificat." if reissued else ""
    raise CitadelleError(
        f"{name} : fichier chiffré abîmé, ou venu d'un autre dossier ; rien n'est régénéré. "
        f"{keyring.RESTORE}{other}"
    )


def read_setting(home: Home, name: str) -> str:
    """Return a secret setting's value; raise ValueError, in French, if its file is missing."""
    path = home.secret_settings / name
    try:
        return re.sub(r"\r?\n\Z", "", read(home, path).decode())
    except (OSError, UnicodeError):
        shown = path.relative_to(home.path)
        raise ValueError(
            f"{shown} est absent ou illisible : reprenez-le de git ou du coffre, ou donnez sa "
            f"valeur par « invoke secrets.set {shown} »"
        ) from None


def write(home: Home, path: Path, content: bytes) -> None:
    """Write a secret file (mode 0600), encrypted if the home's secrets are."""
    if ring := keyring.load(home):
        write_encrypted(ring, path, content)
    else:
        files.replace(path, content, 0o600)


def write_encrypted(ring: Keyring, path: Path, content: bytes) -> None:
    """Encrypt a file with the current data key; an unchanged one keeps its ciphertext."""

    def holds(stored: bytes) -> bool:
        return ring.decrypt(stored) == (content, Form.CURRENT)

    if not (path.is_file() and holds(path.read_bytes())):
        files.replace_verified(path, ring.encrypt(content, armored=True), holds)


@contextmanager
def in_clear(home: Home, path: Path) -> Iterator[Path]:
    """Yield a path from which OpenSSL can read a key; a decrypted one stays in memory."""
    if not keyring.exists(home):
        read(home, path)  # OpenSSL would not say that the keyring is missing
        yield path
        return
    with os.fdopen(memory_file.create("cle"), "wb") as memory:
        memory.write(read(home, path))
        memory.flush()
        yield Path(f"/proc/self/fd/{memory.fileno()}")


def old_passwords(home: Home) -> dict[str, str]:
    """Return the passwords that an unfinished rotation is replacing; none if there is none."""
    lines = read(home, home.rotation).decode().splitlines() if home.rotation.is_file() else []
    return dict(line.split("=", 1) for line in lines if "=" in line)
