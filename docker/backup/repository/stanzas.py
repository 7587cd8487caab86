"""Locate the repository's stanzas: each backup key has its own, which no other key opens.

The first is `main`, and each rotation adds `main-DATE-TIME`. New WAL and backups go to the current
one. Readers take them all as one history, so a restore may replay the WAL of several.
"""

from __future__ import annotations

import configparser
import json
import re
import subprocess
from pathlib import Path
from typing import Any

from citadelle.shared.repository_layout import CONFIG_PATH, REPOSITORY_PATH, ROTATED_PATTERN, STANZA

ROOT = Path(REPOSITORY_PATH)
CONFIGURATION = Path(CONFIG_PATH)
NAME = re.compile(f"{STANZA}|{ROTATED_PATTERN}")
# These files, in a stanza's backup folder, mark an unfinished rotation and a removed stanza.
ROTATING, EXPIRED = "rotating", "expired"
# pgBackRest could not read its own repository: another key, or another account.
UNREADABLE = 99
GARBLED = ("[FormatError]", "[CryptoError]")


class OtherKeyError(OSError):
    """A stanza does not open with the key that .env has for it."""


def archive(name: str) -> Path:
    """Return the folder of a stanza's WAL."""
    return ROOT / "archive" / name


def backups(name: str) -> Path:
    """Return the folder of a stanza's backups."""
    return ROOT / "backup" / name


def having(file: str = "backup.info") -> list[str]:
    """Return the stanzas whose backup folder has a file, oldest first."""
    names = (path.parent.name for path in ROOT.glob(f"backup/*/{file}"))
    return sorted(filter(NAME.fullmatch, names))


def has_wal(name: str) -> bool:
    """Tell whether a stanza has received a segment."""
    return any(archive(name).glob("*/*/*"))


def present() -> list[str]:
    """Return the stanzas, oldest first, including those that have WAL but no info files."""
    names = filter(NAME.fullmatch, (path.name for path in ROOT.glob("backup/*")))
    return sorted({*having(), *filter(has_wal, names)} - {*expired()})


def expired() -> list[str]:
    """Return the stanzas that the retention has removed."""
    return sorted({*having(EXPIRED)} - {*having()})


def of_backup(label: str) -> str:
    """Return the stanza of a backup, or the current one if its folder is gone."""
    names = having(label)
    return names[0] if names else current()


def finished_backups(name: str) -> list[str]:
    """Return the labels of a stanza's backups that have their manifest, listed or not."""
    return sorted(path.parent.name for path in backups(name).glob("[0-9]*/backup.manifest"))


def configuration(name: str) -> Path:
    """Return the file with a stanza's key; it is absent if .env lacks that key."""
    return CONFIGURATION.with_stem(f"pgbackrest-{name}")


def _setting(name: str) -> str:
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(CONFIGURATION)
    return settings.get("global", name, fallback="")


def current() -> str:
    """Return the stanza of BACKUP_KEY. A rotation changes it without restarting anything."""
    name = Path(_setting("repo1-path")).name
    return name if NAME.fullmatch(name) else STANZA


def command(name: str) -> list[str]:
    """Return pgBackRest's command line for work on a stanza that needs no PostgreSQL node."""
    options = (f"--config={configuration(name)}", f"--repo1-path={ROOT}", f"--stanza={name}")
    return ["pgbackrest", *options]


def read_command(path: Path) -> list[str]:
    """Return the command that prints a file of the repository, decrypted."""
    inner = path.relative_to(ROOT)
    return [*command(inner.parts[1]), "repo-get", str(inner)]


def command_with_nodes(name: str) -> list[str]:
    """Return the command line for work with the nodes, which only know `main` (see `link`)."""
    return ["pgbackrest", f"--config={configuration(name)}", f"--stanza={STANZA}"]


def restore_access(name: str) -> tuple[list[str], str]:
    """Return the command line for a restore, and the stanza name that it uses.

    A restore in place runs in a node's pod, and reads through the repository's server.
    """
    if not _setting("repo1-host"):
        return command(name), name
    options = (f"--config={CONFIGURATION}", f"--repo1-host-config={configuration(name)}")
    return ["pgbackrest", *options, f"--stanza={STANZA}"], STANZA


def link(name: str) -> None:
    """Make the repo1-path under which a stanza is named `main` (config/backup/place.conf.j2)."""
    backups(STANZA).mkdir(exist_ok=True)  # it keeps the state files of the whole repository
    if name == STANZA:
        return
    for folder in (archive(name), backups(name)):
        folder.mkdir(0o750, exist_ok=True)
        path = ROOT / "backup/links" / name / folder.parent.name / STANZA
        if not path.is_symlink():
            path.parent.mkdir(parents=True, exist_ok=True)
            path.symlink_to(folder)


def info(name: str) -> dict[str, Any]:
    """Return what pgBackRest says of a stanza: its backups and its versions of PostgreSQL."""
    if not configuration(name).exists():
        raise OtherKeyError(name)
    done = subprocess.run(
        [*command(name), "info", "--output=json"], stdout=subprocess.PIPE, check=True
    )
    # With a wrong key, the error message quotes bytes that are not valid text.
    rows = json.loads(done.stdout.decode(errors="replace"), strict=False)
    found: dict[str, Any] = next(iter(rows), {"backup": [], "db": []})
    if found.get("status", {}).get("code") == UNREADABLE:
        reason = found["repo"][0]["status"]["message"]
        if not reason.startswith(GARBLED):
            raise OSError(f"pgBackRest : {reason}")
        raise OtherKeyError(
            "le dépôt ne s'ouvre pas avec la BACKUP_KEY de .env : remettez celle qui l'a chiffré "
            "(coffre, ancien .env)."
        )
    return found


def same_database(one: dict[str, Any], other: dict[str, Any]) -> bool:
    """Tell whether two rows of `info`'s ``db`` are the same cluster at the same major version."""
    return all(one[key] == other[key] for key in ("version", "system-id"))
