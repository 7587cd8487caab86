"""Read and write ``trousseau.txt``, whose presence means that a home's secrets are encrypted.

Every secret is an age file, encrypted to the home's data key. The keyring holds that key as an age
identity file, itself encrypted to the operators, so adding one changes no other file. The public
half of the data key is written nowhere: only an operator can make a value that decrypts.
"""

from __future__ import annotations

import hashlib
import os
import re
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum
from functools import cache
from pathlib import Path

import pyrage

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.env import identity, repository
from citadelle.model.env.identity import Identity, Recipient

HEADER = """\
# Les exploitants qui peuvent lire les secrets de ce dossier, puis la clé de ces secrets, chiffrée
# pour eux. Ne le modifiez pas : « invoke secrets.add » et « invoke secrets.remove » le réécrivent.
"""
# These mark the comments of the encrypted part.
RECIPIENT, PENDING, LEAVING = "exploitant", "en-cours", "sortant"
RESTORE = "Reprenez-le de git (« git checkout COMMIT -- FICHIER ») ou du coffre."


class Pending(StrEnum):
    """A task that is converting the files; until it ends, they are accepted in either form."""

    ENCRYPT = "encrypt"
    DECRYPT = "decrypt"
    REMOVE = "remove"


class Form(StrEnum):
    """The form in which a secret is stored, in French."""

    CURRENT = "chiffré"
    RETIRED = "chiffré avec une ancienne clé, que connaît un exploitant retiré"
    CLEAR = "en clair"


@dataclass(frozen=True)
class Keyring:
    """The operators and the data keys. The first key encrypts; the others were retired.

    Retired keys are kept because a git merge may bring back a value that was encrypted with one.
    """

    recipients: tuple[Recipient, ...]
    keys: tuple[str, ...] = field(repr=False)
    pending: Pending | None = None
    leaving: Recipient | None = None

    @property
    def resume(self) -> str:
        """The command that finishes the pending task."""
        option = f" --recipient {self.leaving.short}" if self.leaving else ""
        return f"« invoke secrets.{self.pending}{option} »"

    def with_new_key(self) -> Keyring:
        """Return a copy that encrypts with a new data key."""
        return replace(self, keys=(str(pyrage.x25519.Identity.generate()), *self.keys))

    def encrypt(self, secret: bytes, *, armored: bool = False) -> bytes:
        """Return an age file that the current data key opens."""
        public = pyrage.x25519.Identity.from_str(self.keys[0]).to_public()
        return bytes(pyrage.encrypt(secret, [public], armored=armored))

    def decrypt(self, ciphertext: bytes) -> tuple[bytes, Form] | None:
        """Return a secret and its form, or None if it is damaged or from another keyring."""
        for key in self.keys:
            if (secret := _decrypt(ciphertext, key)) is not None:
                return secret, Form.CURRENT if key == self.keys[0] else Form.RETIRED
        return None

    def accepts(self, form: Form) -> bool:
        """Tell whether commands may use a secret that is stored in this form."""
        if form is Form.CLEAR:
            return self.pending in (Pending.ENCRYPT, Pending.DECRYPT)
        return form is Form.CURRENT or self.pending is not None

    def holder(self, own: Identity) -> Recipient | None:
        """Return the operator who has this identity, if there is one."""
        return next((one for one in self.recipients if one in own.keys), None)

    def identity_file(self) -> bytes:
        """Return the encrypted part in clear; ``age --identity`` takes it as it is."""
        notes = [f"{RECIPIENT} {one.line}" for one in self.recipients]
        notes += [f"{PENDING} {self.pending}"] if self.pending else []
        notes += [f"{LEAVING} {self.leaving.line}"] if self.leaving else []
        return "\n".join([*(f"# {note}" for note in notes), *self.keys, ""]).encode()


@cache
def _decrypt(ciphertext: bytes, key: str) -> bytes | None:
    """Decrypt once per process: a command reads each private key many times."""
    try:
        return bytes(pyrage.decrypt(ciphertext, [pyrage.x25519.Identity.from_str(key)]))
    except (pyrage.DecryptError, OSError):
        return None


def exists(home: Home) -> bool:
    """Tell whether the home's secrets are encrypted."""
    return os.path.lexists(home.keyring)


def is_expected(home: Home) -> bool:
    """Tell whether the home is encrypted, or was and has lost its keyring."""
    note = repository.key_note(home)
    return exists(home) or repository.is_shared(home) or bool(note and os.path.lexists(note))


def refuse_lost(home: Home) -> None:
    """Raise CitadelleError if the keyring has gone: new secrets would go to git in clear."""
    if not exists(home) and is_expected(home):
        raise CitadelleError(
            f"Ce dossier est chiffré, et {home.keyring.name} est absent ; rien n'est régénéré. "
            f"{RESTORE} Des secrets en clair demandent un dossier neuf."
        )


_opened: dict[tuple[bytes, int], Keyring] = {}


def load(home: Home) -> Keyring | None:
    """Open the keyring with the operator's identity; return None for a home in clear.

    Raises:
        CitadelleError: for a missing or wrong identity, or a file that is damaged, edited,
            replaced or lost.
    """
    if not exists(home):
        refuse_lost(home)
        return None
    content = home.keyring.read_bytes()
    own = identity.current()
    if (content, id(own)) not in _opened:  # identities live as long as the process
        _opened[content, id(own)] = _open(home.keyring, content, own)
    keyring = _opened[content, id(own)]
    if _noted(home) not in (None, _digest(keyring.keys[0])):
        refuse_replaced(home, keyring)
        _note(home, keyring)
    return keyring


def refuse_replaced(home: Home, keyring: Keyring) -> None:
    """Raise CitadelleError unless a keyring has the last data key that this clone used.

    age does not authenticate a sender: whoever can push could write a keyring for the same
    operators, or bring back the one from before a removal. Neither would have that key.
    """
    if _noted(home) not in (None, b"", *map(_digest, keyring.keys)):
        raise CitadelleError(
            f"{home.keyring.name} n'a plus la clé que ce clone employait : il date d'avant un "
            "retrait, ou quelqu'un l'a remplacé, et lirait vos prochains secrets. Voyez « git log "
            f"{home.keyring.name} », et revenez au bon commit. Si toute l'équipe a voulu ce "
            f"changement, supprimez {repository.key_note(home)}."
        )


def _noted(home: Home) -> bytes | None:
    """Return the digest that this clone noted, empty at first; None if the home is no clone."""
    try:
        note = repository.key_note(home)
        return note.read_bytes() if note else None
    except FileNotFoundError:
        return b""


def _note(home: Home, keyring: Keyring) -> None:
    note = repository.key_note(home)
    digest = _digest(keyring.keys[0])
    if note and _noted(home) != digest:
        with suppress(OSError):  # an account may read a clone that it cannot change
            files.replace(note, digest)


def _digest(key: str) -> bytes:
    return hashlib.sha256(key.encode()).hexdigest().encode()


def delete(home: Home) -> None:
    """Make the home one in clear, once every secret is."""
    if note := repository.key_note(home):
        note.unlink(missing_ok=True)
    home.keyring.unlink()


def require(home: Home) -> Keyring:
    """Do as `load`, but raise CitadelleError for a home in clear."""
    if (found := load(home)) is None:
        raise CitadelleError(
            "Les secrets de ce dossier ne sont pas chiffrés : « invoke secrets.encrypt "
            "--recipient CLÉ »."
        )
    return found


def missing(home: Home, what: str) -> CitadelleError:
    """Return the error for an encrypted secret in a home that has no keyring."""
    return CitadelleError(f"{what} est chiffré, et {home.keyring.name} est absent. {RESTORE}")


def operator(home: Home) -> Recipient | None:
    """Return the operator who runs this command; None for a home in clear."""
    keyring = load(home)
    return keyring.holder(identity.current()) if keyring else None


def application_name(home: Home, name: str) -> str:
    """Add the operator's key to a session's name, within the 63 bytes that PostgreSQL keeps."""
    if (who := operator(home)) is None:
        return name
    # PostgreSQL writes each byte beyond ASCII as four, which would push the key out.
    plain = name.encode("ascii", "replace").decode()
    return f"{plain[: 62 - len(who.short)]}/{who.short}"


def write(home: Home, keyring: Keyring) -> None:
    """Replace the keyring, once the operator's own identity has read the new one back."""
    own, recipients = identity.current(), [one.for_age() for one in keyring.recipients]
    listed = "".join(f"{one.line}\n" for one in keyring.recipients)
    encrypted = pyrage.encrypt(keyring.identity_file(), recipients, armored=True)
    files.replace_verified(
        home.keyring,
        (HEADER + listed).encode() + encrypted,
        lambda written: _open(home.keyring, written, own) == keyring,
    )
    _note(home, keyring)


def from_identity_file(content: bytes) -> Keyring:
    """Parse what `Keyring.identity_file` returned; raise ValueError for anything else."""
    text = content.decode()

    def notes(mark: str) -> list[str]:
        return re.findall(rf"^# {mark} (.+)$", text, re.MULTILINE)

    def people(mark: str) -> tuple[Recipient, ...]:
        return tuple(filter(None, map(identity.parse_recipient, notes(mark))))

    keys = tuple(identity.AGE_SECRET.findall(text))
    recipients = people(RECIPIENT)
    if not keys or not recipients:
        raise ValueError("no data key, or no recipient")
    pending = next(map(Pending, notes(PENDING)), None)
    return Keyring(recipients, keys, pending, next(iter(people(LEAVING)), None))


def _open(path: Path, content: bytes, own: Identity) -> Keyring:
    repository.refuse_conflict(path.name, content)
    head, armor, rest = content.replace(b"\r\n", b"\n").partition(identity.AGE_ARMOR)
    lines = head.decode("utf-8-sig", "replace").split("\n")
    listed = {n: line.strip() for n, line in enumerate(lines, 1) if line.strip()[:1] not in "#"}
    try:
        found = from_identity_file(pyrage.decrypt(armor + rest, [*own.keys.values()]))
    except (pyrage.DecryptError, OSError, ValueError):
        raise _unopened(path, listed, len(lines), own) from None
    # Only the encrypted list counts, so a line that was added or deleted by hand would mislead.
    true = [one.line for one in found.recipients]
    if [*listed.values()] != true:
        line = next((n for n, text in listed.items() if text not in true), len(lines))
        raise CitadelleError(
            f"{path.name} : ligne {line} : la liste des exploitants a été modifiée à la main. "
            "Remettez celle-ci, puis employez « invoke secrets.add » ou « invoke secrets.remove » :"
            + "".join(f"\n{text}" for text in true)
        )
    return found


def _unopened(path: Path, listed: dict[int, str], line: int, own: Identity) -> CitadelleError:
    known = {n: one for n, text in listed.items() if (one := identity.parse_recipient(text))}
    if not known or any(one in own.keys for one in known.values()):
        return CitadelleError(
            f"{path.name} : ligne {line} et suivantes : la clé des secrets est abîmée, ou n'a pas "
            f"été chiffrée pour vous par « invoke secrets.add ». {RESTORE}"
        )
    names = ", ".join(f"{one} ligne {n}" for n, one in known.items())
    return CitadelleError(
        f"{own.source} ({next(iter(own.keys)).short}) n'est la clé d'aucun exploitant de "
        f"{path.name} : {names}. Changez {identity.FILE_VARIABLE}, ou faites-vous ajouter par "
        "« invoke secrets.add », puis « git pull »."
    )
