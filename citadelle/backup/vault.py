"""Save and restore the secrets, CAs and inventory in one passphrase-encrypted file, the vault.

The vault is a tar archive encrypted with age (age-encryption.org), so `age --decrypt` and `tar` can
open it without Citadelle. Encrypted secrets are stored as they are, with their data keys, so that
the passphrase is enough even when every operator's identity is lost.
"""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
import unicodedata
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from datetime import date
from pathlib import Path

import pyrage

from citadelle.base import files
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import PGDG_KEYS, Home
from citadelle.deploy.images.freshness import today
from citadelle.model.env import encryption, identity, keyring, one_secret, private_files, repository
from citadelle.model.env.keyring import Keyring
from citadelle.model.env.migration import kept_files
from citadelle.model.parsing import backup_keys
from citadelle.model.parsing.variables import Secret

COMMAND = "« invoke vault.export »"
# Four dictionary words reach this length, and age's scrypt makes each guess cost a second.
SHORTEST = 16
# The files of a cluster total a few hundred kilobytes.
LARGEST_BYTES = 64 * 1024 * 1024
# This member holds the data keys, as an age identity file. It is never written to the home.
DATA_KEYS = "trousseau.cle"


def contents(home: Home) -> dict[str, Path]:
    """Return the files that belong in the vault, by their path relative to the home."""
    own = (path for folder in private_files.free_form(home) for path in sorted(folder.glob("*")))
    found = (*_single_files(home), *sorted(home.pki.glob("*/*")), *own)
    kept = (path for path in found if path.is_file() and _is_allowed(home, path))
    return {str(path.relative_to(home.path)): path for path in kept}


def _single_files(home: Home) -> tuple[Path, ...]:
    """Return the vault's files that are outside the folders that it takes whole."""
    return (
        home.env_file,
        home.keyring,
        home.machines,
        home.databases,
        home.signing_key,
        home.takeover,
        home.upgrade,
        home.identity,
        # The docs have the CAs of the site's own servers (SYSLOG_CA, ALERT_CA) put here.
        *sorted(home.path.glob("*.crt")),
        *sorted(home.path.glob(PGDG_KEYS)),
    )


def _is_allowed(home: Home, path: Path) -> bool:
    """Tell whether a vault may hold this path. Otherwise a forged vault could write anywhere."""
    certificate = path.parent.parent == home.pki and path.suffix in (".crt", ".key")
    public = path.parent == home.path and (path.suffix == ".crt" or path.match(PGDG_KEYS))
    known = certificate or public or path.parent in private_files.free_form(home)
    return path in _single_files(home) or (known and ".." not in path.parts)


def export(home: Home, passphrase: str, target: Path) -> list[str]:
    """Write the vault, verify it by reading it back, and return the names of its files.

    Raises:
        CitadelleError: for a short passphrase, or when there is nothing to keep.
    """
    passphrase = _as_typed(passphrase)
    if len(passphrase) < SHORTEST:
        raise CitadelleError(f"Phrase de passe trop courte : {SHORTEST} caractères au moins.")
    if not home.env_file.is_file() or not home.pki.is_dir():
        raise CitadelleError("Rien à garder : ni .env ni certificats (« invoke certs »).")
    kept = {name: path.read_bytes() for name, path in contents(home).items()}
    members = dict(kept)
    if ring := keyring.load(home):
        encryption.read_trusted(home, ring)  # a damaged secret must not replace a good vault
        members[DATA_KEYS] = ring.identity_file()
    files.replace(target, pyrage.passphrase.encrypt(_archive(members), passphrase), 0o600)
    if _decrypt(target, [passphrase]) != members:
        raise CitadelleError(f"{target} ne rend pas ce qu'on y a mis : disque défaillant ?")
    _remember(home, kept)
    return list(kept)


def restore(home: Home, passphrase: str, source: Path) -> list[str]:
    """Restore the missing files from a vault and return their names. Existing files are kept.

    Encrypted secrets stay so. The operator's identity is added to their recipients if it is new.

    Raises:
        CitadelleError: before writing anything, if the passphrase is wrong or an existing file has
            different contents.
    """
    kept = _decrypt(source, _spellings(passphrase))
    there = {name: path.read_bytes() for name, path in contents(home).items()}
    if DATA_KEYS not in kept and keyring.is_expected(home):
        raise CitadelleError(
            "Ce coffre a ses secrets en clair, et git pourrait les prendre dans ce dossier, qui "
            "est chiffré : rien n'a été écrit. Ouvrez le coffre dans un dossier vide."
        )
    wider = _with_operator(home, source, kept.pop(DATA_KEYS)) if DATA_KEYS in kept else None
    if wider and home.keyring.name in there and _has_keyring(home, wider):
        del there[home.keyring.name]  # an earlier import wrote it
    if other := [name for name, data in there.items() if kept.get(name) != data]:
        shown = ", ".join(other[:3]) + (f" et {len(other) - 3} de plus" if other[3:] else "")
        raise CitadelleError(
            f"D'autres fichiers sont déjà ici ({shown}) : rien n'a été écrit. Ouvrez le coffre "
            "dans un clone neuf, ou déplacez d'abord .env, les *.yml, build/, les *.crt et "
            f"les {PGDG_KEYS}."
        )
    missing = [name for name in kept if name not in there]
    for name in missing:
        if wider and name == home.keyring.name:
            keyring.write(home, wider)
        else:
            _put(home, name, kept[name])
    if keyring.exists(home):
        repository.share(home)
    _remember(home, kept)
    return missing


def _with_operator(home: Home, source: Path, data_keys: bytes) -> Keyring | None:
    """Return the vault's keyring with the operator's identity added, or None if it has it."""
    try:
        ring = keyring.from_identity_file(data_keys)
    except ValueError:
        raise CitadelleError(f"{source} n'est pas un coffre de Citadelle ({DATA_KEYS}).") from None
    keyring.refuse_replaced(home, ring)
    own = identity.current()
    if ring.holder(own):
        return None
    new = next(iter(own.keys))
    # A replacement key often has the comment of the lost one, which must keep a name of its own.
    if not new.name or new.name in (recipient.name for recipient in ring.recipients):
        new = replace(new, name=f"{new.name or 'coffre'}-{today()}")
    return replace(ring, recipients=(*ring.recipients, new))


def _has_keyring(home: Home, ring: Keyring) -> bool:
    try:
        return keyring.load(home) == ring
    except CitadelleError:
        return False


def advice(home: Home) -> str | None:
    """Return, in French, what the last vault lacks, or None if it is up to date."""
    if not home.vault.is_file():
        return f"Aucun coffre : les secrets et les autorités ne sont qu'ici ({COMMAND})."
    last = json.loads(home.vault.read_bytes())
    now = _digests({name: path.read_bytes() for name, path in contents(home).items()})
    changed = sorted({name for name, _ in now.items() ^ last["files"].items()})
    if not changed:
        return None
    if changed[0] not in now:
        changed[0] += " (qui n'existe plus ici)"
    more = f" et {len(changed) - 1} de plus" if changed[1:] else ""
    day = date.fromisoformat(last["date"])
    return f"Le coffre du {day:%d/%m/%Y} est dépassé : {changed[0]}{more} ({COMMAND})."


def backup_stanza(home: Home) -> str:
    """Return the stanza of the BACKUP_KEY that the last vault holds, if it is known."""
    return json.loads(home.vault.read_bytes()).get("stanza", "") if home.vault.is_file() else ""


def _archive(kept: Mapping[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, data in kept.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            entry.mode = _mode(name)
            archive.addfile(entry, io.BytesIO(data))
    return buffer.getvalue()


def _as_typed(passphrase: str) -> str:
    """Return a passphrase as a keyboard gives it: composed accents, and nothing around it."""
    return unicodedata.normalize("NFC", passphrase.removeprefix("\N{BYTE ORDER MARK}").strip())


def _spellings(passphrase: str) -> list[str]:
    """Return the passphrases to try, the likeliest first."""
    typed = _as_typed(passphrase)
    return list(dict.fromkeys([typed, *kept_files.vault_passphrases(passphrase, typed)]))


def _opened(source: Path, passphrases: Iterable[str]) -> bytes:
    content = source.read_bytes()
    for passphrase in passphrases:
        with suppress(pyrage.DecryptError):
            return bytes(pyrage.passphrase.decrypt(content, passphrase))
    raise CitadelleError(
        f"{source} ne s'ouvre pas : phrase de passe fausse, ou fichier abîmé. Rien n'a été écrit."
    )


def _decrypt(source: Path, passphrases: Iterable[str]) -> dict[str, bytes]:
    """Return the files of a vault by name. Raise CitadelleError if it is not a valid vault."""
    if source.stat().st_size > LARGEST_BYTES:
        raise CitadelleError(f"{source} est trop grand pour un coffre.")
    text = _opened(source, passphrases)
    try:
        with tarfile.open(fileobj=io.BytesIO(text)) as archive:
            found = {entry.name: archive.extractfile(entry) for entry in archive}
            kept = {name: file.read() for name, file in found.items() if file}
    except tarfile.TarError:
        kept, found = {}, {"aucune archive": None}
    known = {name for name in kept if name == DATA_KEYS or _is_allowed(Home(Path()), Path(name))}
    if strange := [name for name in found if name not in known]:
        raise CitadelleError(f"{source} n'est pas un coffre de Citadelle ({strange[0]}).")
    return kept


def _mode(name: str) -> int:
    return 0o644 if name.endswith((".crt", ".yml", ".json")) else 0o600


def _put(home: Home, name: str, data: bytes) -> None:
    path = home.path / name
    path.parent.mkdir(parents=True, exist_ok=True)
    if home.pki in path.parents:
        home.pki.chmod(0o700)
        path.parent.chmod(0o700)
    files.replace(path, data, _mode(name))


def _remember(home: Home, kept: Mapping[str, bytes]) -> None:
    found = {"date": str(today()), "files": _digests(kept)}
    with ignoring(CitadelleError):  # the oldest vaults have no such key
        key = one_secret.show(home, backup_keys.CURRENT).decode().strip()
        found["stanza"] = backup_keys.stanza(Secret(key))
    files.replace(home.vault, json.dumps(found, indent=1).encode())


def _digests(kept: Mapping[str, bytes]) -> dict[str, str]:
    return {name: hashlib.sha256(data).hexdigest() for name, data in kept.items()}
