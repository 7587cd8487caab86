"""Encrypt or decrypt a home's secrets in place, and add or remove an operator.

A conversion reads every secret first. It then marks the keyring as pending, replaces the files one
by one, and clears the mark. The keyring opens both forms meanwhile, so a kill at any step leaves a
home that works, and the same command finishes.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from citadelle.base import files
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.catalog import FILE, Database, Role, catalog_file
from citadelle.model.catalog.secret_settings import FOLDER, SecretSetting, may_hold_key
from citadelle.model.env import (
    encrypted_values,
    env_file,
    env_secrets,
    identity,
    keyring,
    migration,
    private_files,
    repository,
)
from citadelle.model.env.identity import Recipient
from citadelle.model.env.keyring import Form, Keyring, Pending
from citadelle.model.parsing.variables import PASSWORD_MIN_LENGTH

COMMENTED = re.compile(rf"#.*\b(?:{'|'.join(encrypted_values.VARIABLES)}) *= *[^\s#]{{8}}")
PRIVATE_KEY = re.compile(rb"^(?:-----BEGIN [A-Z ]*PRIVATE KEY-----|AGE-SECRET-KEY-1)", re.MULTILINE)
KEY_FILE_BYTES = 64 * 1024


@dataclass(frozen=True, repr=False)
class Secrets:
    """Every secret of a home in clear, with the form in which it is stored."""

    values: dict[str, tuple[str, Form]]
    files: dict[Path, tuple[bytes, Form]]

    def forms(self, home: Home) -> dict[str, Form]:
        """Return the form of each secret, by variable or by path below the home."""
        paths = {str(path.relative_to(home.path)): one[1] for path, one in self.files.items()}
        return {name: one[1] for name, one in self.values.items()} | paths


def read(home: Home, ring: Keyring | None) -> Secrets:
    """Read every secret, whatever its form; raise CitadelleError if one is unreadable."""
    if ring:
        repository.refuse_conflicts(home)
    found = env_secrets.decrypt(home, ring, env_file.read(home.env_file))
    return Secrets(
        {name: one for name, one in found.items() if encrypted_values.is_secret(name, one[0])},
        {
            path: private_files.decrypt(home, ring, path, path.read_bytes())
            for path in private_files.every(home)
        },
    )


def read_trusted(home: Home, ring: Keyring) -> Secrets:
    """Do as `read`, but refuse a secret in clear that no operator is known to have written."""
    found = read(home, ring)
    env_secrets.refuse_clear(ring, env_file.read(home.env_file), found.values)
    for path, (content, form) in found.files.items():
        name = str(path.relative_to(home.path))
        added = form is Form.CLEAR and not ring.accepts(form)
        if added and repository.has_content(home, name, content):
            raise CitadelleError(
                f"{name} est en clair dans git. S'il est de vous, lancez « git rm --cached "
                f"{name} », relancez cette commande, puis remplacez ce secret. Sinon, voyez qui "
                f"l'a écrit (« git log -- {name} »), et annulez ce commit. Rien n'a été écrit."
            )
    return found


def encrypt(home: Home, recipients: Sequence[Recipient]) -> dict[str, Form]:
    """Encrypt whatever is not under the current data key; return those secrets and their old form.

    Raises:
        CitadelleError: before anything is written, unless every secret can be read, and the
            operator's identity is that of a recipient.
    """
    ring = keyring.load(home)
    wanted = tuple(dict.fromkeys(recipients))
    if ring is None:
        return _encrypt_first(home, wanted)
    if wanted and {*wanted} != {*ring.recipients}:
        raise CitadelleError(
            "Les secrets sont déjà chiffrés, pour d'autres exploitants : « invoke secrets.add » "
            "et « invoke secrets.remove » changent leur liste."
        )
    _refuse_pending(ring, Pending.ENCRYPT, Pending.DECRYPT)
    return _convert(home, ring, read_trusted(home, ring))


def _encrypt_first(home: Home, recipients: tuple[Recipient, ...]) -> dict[str, Form]:
    if not recipients:
        raise CitadelleError("--recipient : donnez la clé publique de chaque exploitant.")
    if migration.is_needed(home):
        migration.write(home)
    env_file.load(home.env_file)
    ring = Keyring(recipients, (), Pending.ENCRYPT).with_new_key()
    own = identity.current()
    if ring.holder(own) is None:
        raise CitadelleError(
            f"{own.source} n'est la clé privée d'aucun --recipient : vous ne pourriez plus lire "
            "les secrets. Rien n'a été écrit."
        )
    repository.refuse_foreign(home)  # git may already track the folder
    found = read(home, None)
    if link := next(filter(Path.is_symlink, (home.env_file, *found.files)), None):
        raise CitadelleError(
            f"{link.relative_to(home.path)} est un lien, dont la cible resterait en clair : mettez "
            "le fichier lui-même à sa place. Rien n'a été écrit."
        )
    for path, (content, _) in found.files.items():
        if not private_files.is_clear(home, path, content):
            raise CitadelleError(
                f"{path.relative_to(home.path)} est illisible : « invoke certs.check ». Rien n'a "
                "été écrit."
            )
    keyring.write(home, ring)
    return _convert(home, ring, found)


def _convert(home: Home, ring: Keyring, found: Secrets) -> dict[str, Form]:
    """Bring every secret under the current data key, then clear the keyring's pending mark."""
    env.store(home, ring, {name: value for name, (value, _) in found.values.items()})
    for path, (content, _) in found.files.items():
        private_files.write_encrypted(ring, path, content)
    migration.recode_former(home, ring, encrypted=True)
    # A killed command may have left a secret in clear in its temporary file.
    folders = (*home.pki.glob("*"), *private_files.free_form(home), home.signing_key.parent)
    partial = [path for folder in folders for path in folder.glob("*.partial")]
    for path in (*partial, *(Path(f"{one}.partial") for one in (home.env_file, home.rotation))):
        path.unlink(missing_ok=True)
    if ring.pending in (Pending.ENCRYPT, Pending.DECRYPT):
        # It has the digests of files in clear, against which a short password could be tried.
        home.vault.unlink(missing_ok=True)
    repository.share(home)
    if ring.pending:
        keyring.write(home, replace(ring, pending=None, leaving=None))
    return {name: form for name, form in found.forms(home).items() if form is not Form.CURRENT}


def decrypt(home: Home) -> int:
    """Write every secret in clear, for its owner alone, and return how many there are."""
    ring = keyring.require(home)
    found = read_trusted(home, ring)
    if repository.is_tracked(home):
        raise CitadelleError(
            "git suit ce dossier, et le prochain commit publierait les secrets en clair : lancez "
            "d'abord « git rm -r --cached .env build ». Rien n'a été écrit."
        )
    keyring.write(home, replace(ring, pending=Pending.DECRYPT, leaving=None))
    repository.unshare(home)
    for folder in filter(Path.is_dir, (home.pki, *home.pki.glob("*"))):
        folder.chmod(0o700)
    for path, (content, _) in found.files.items():
        files.replace_verified(path, content, content.__eq__)
    env.store(home, None, {name: value for name, (value, _) in found.values.items()})
    migration.recode_former(home, ring, encrypted=False)
    keyring.delete(home)
    return len(found.forms(home))


def add(home: Home, recipients: Sequence[Recipient]) -> list[Recipient]:
    """Give the data keys to more operators; return those who did not have them."""
    ring = keyring.require(home)
    if new := [one for one in dict.fromkeys(recipients) if one not in ring.recipients]:
        if ring.leaving in new:
            _refuse_pending(ring)
        keyring.write(home, replace(ring, recipients=(*ring.recipients, *new)))
    return new


def remove(home: Home, named: str) -> Recipient:
    """Remove an operator, encrypt every secret under a new data key, and return who left."""
    ring = keyring.require(home)
    leaving = _find(named, [*ring.recipients, *filter(None, [ring.leaving])])
    found = read_trusted(home, ring)
    if leaving != ring.leaving:
        _refuse_pending(ring)
        others = tuple(one for one in ring.recipients if one != leaving)
        if not others:
            raise CitadelleError(
                f"{leaving} est le dernier exploitant : plus personne ne lirait les secrets. "
                "Ajoutez d'abord un autre par « invoke secrets.add »."
            )
        ring = Keyring(others, ring.keys, Pending.REMOVE, leaving).with_new_key()
        if ring.holder(identity.current()) is None:
            raise CitadelleError(
                f"{leaving}, c'est vous : un autre exploitant doit vous retirer, puisque la "
                "nouvelle clé passe par le poste qui la tire."
            )
        # The pending keyring accepts no secret in clear, so none may remain.
        _convert(home, keyring.require(home), found)
        keyring.write(home, ring)
    _convert(home, ring, found)
    return leaving


def _find(named: str, known: Sequence[Recipient]) -> Recipient:
    """Return the operator who has this name, fingerprint (whole or short), key or key file."""
    found = [one for one in known if named and named in (one.name, one.short, one.fingerprint)]
    if not found:
        try:
            found = [one for one in known if one == identity.recipient(named)]
        except CitadelleError:
            found = []
    if len(found) != 1:
        raise CitadelleError(
            f"--recipient désigne {'plusieurs exploitants' if found else 'un inconnu'}. Donnez le "
            f"nom ou l'empreinte de l'un d'eux : {', '.join(map(str, known))}."
        )
    return found[0]


def _refuse_pending(ring: Keyring, *allowed: Pending) -> None:
    if ring.pending not in (None, *allowed):
        raise CitadelleError(f"Terminez d'abord {ring.resume}, qui a été interrompu.")


def remedy(name: str, form: Form) -> str:
    """Return the command that brings a variable or a file under the current data key."""
    typed = form is Form.CLEAR and "/" not in name
    return f"« invoke secrets.set {name} »" if typed else "« invoke secrets.encrypt »"


def commit_advice(home: Home) -> str:
    """Say in French whether to commit, without asking for an identity; raise for a conflict."""
    repository.refuse_conflicts(home)
    clear = [
        name
        for name, value in env_file.read(home.env_file).values.items()
        if encrypted_values.is_secret(name, value) and not encrypted_values.is_encrypted(value)
    ]
    paths = (path for path in private_files.every(home) if not private_files.is_encrypted(path))
    if clear := clear + [str(path.relative_to(home.path)) for path in paths]:
        return f"{clear[0]} n'est pas chiffré : {remedy(clear[0], Form.CLEAR)} avant tout commit."
    return "Ce dossier a changé : « git add -A », « git commit », puis « git push »."


def clear_settings(home: Home) -> Iterator[str]:
    """Yield, in French, each setting that databases.yml has in clear and that may hold a key."""
    catalog = None
    with ignoring(CitadelleError):  # the commands that use the file report its errors
        catalog = catalog_file.parse(migration.databases_text(home))
    if catalog is None:
        yield (
            f"Les clés en clair n'ont pas pu être cherchées dans {FILE}, qui est illisible ou "
            "invalide : « invoke plan » dit pourquoi. Corrigez-le, puis lancez « invoke secrets » "
            "avant tout commit."
        )
        return
    entries: tuple[Database | Role, ...] = (*catalog.databases, *catalog.roles)
    for entry in entries:
        for name, value in entry.settings:
            if may_hold_key(name, value) and not isinstance(value, SecretSetting):
                yield (
                    f"{FILE}, ligne {entry.line} : {name} y est en clair ; si c'est une clé, "
                    f"écrivez {{secret: NOM}} à sa place, puis « invoke secrets.set {FOLDER}/NOM »."
                )


def leftovers(home: Home) -> Iterator[str]:
    """Yield, in French, each place beside the encrypted secrets that may hold one in clear."""
    found = read(home, keyring.load(home)).values.values()
    known = [value for value, _ in found if len(value) >= PASSWORD_MIN_LENGTH]
    for number, line in enumerate(env_file.text(home.env_file).split("\n"), 1):
        commented = COMMENTED.search(line) and encrypted_values.START not in line
        if commented or any(value in line for value in known):
            yield f".env : ligne {number} : un secret semble y rester en clair ; effacez-le."
    for path in sorted(home.path.glob(".env?*")):
        if path.name != env_file.EXAMPLE.name:
            yield f"{path.name} est peut-être une copie en clair de .env ; supprimez-la."
    secret = private_files.every(home)
    for path in sorted((*home.path.glob("*"), *home.pki.rglob("*"), *home.mirror.rglob("*"))):
        with suppress(OSError):
            small = path.is_file() and path.stat().st_size < KEY_FILE_BYTES
            if small and path not in secret and PRIVATE_KEY.search(path.read_bytes()):
                name = path.relative_to(home.path)
                yield f"{name} contient une clé privée en clair ; sortez-le de ce dossier."
