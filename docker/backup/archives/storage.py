"""Store, list, verify and delete the monthly and yearly archives, and keep their rules with them.

The copies of the repository need a file never to change once it is named. So an archive's folder is
named after its checksum too, and each change of the rules is a new file.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import re
import shutil
import time
import unicodedata
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

from backup.archives.sealed_dump import Checksum, Manifest, checksum
from backup.archives.timetable import YEAR, Rule, label
from backup.repository.contents import BACKUPS
from backup.repository.state_files import replace, stored

from citadelle.shared.dumps import MANIFEST_FORMAT, MANIFEST_SUFFIX, ROLES_SUFFIX
from citadelle.shared.repository_layout import ARCHIVES_FOLDER, REPOSITORY_PATH

STORE = Path(REPOSITORY_PATH, ARCHIVES_FOLDER)
# What the last verification found wrong, by folder.
VERIFIED = BACKUPS / "dumps-verified.json"
# The off-site copies remove an archive only if this file names it.
EXPIRED = BACKUPS / "dumps-expired.json"
RULES, DUMP = "regles", "base.dump.age"
MANIFEST = DUMP + MANIFEST_SUFFIX
FOLDER = re.compile(r"([\w-]+)\.(\d{4})-(0[1-9]|1[0-2])\.[0-9a-f]{8}", re.ASCII)
VERSION, SHA256 = r"[\w.+-]{1,40}", r"[0-9a-f]{64}"


@dataclass(frozen=True)
class Archive:
    """A stored archive; ``damage`` says in French what is wrong with it."""

    folder: Path
    key: str
    month: int
    # It is empty if it cannot be read.
    manifest: Manifest
    damage: str


def key(database: str) -> str:
    """Return a name for a database that is distinct on any file system, whatever its letters."""
    letters = unicodedata.normalize("NFKD", database).encode("ascii", "ignore").decode()
    digest = hashlib.sha256(database.encode(errors="replace")).hexdigest()[:12]
    return "-".join([*re.findall(r"\w+", letters[:63]), digest])


def checked(manifest: Mapping[str, Any]) -> Manifest:
    """Return the known fields of a manifest that others wrote; empty if one is invalid."""

    def matching(pattern: str, value: str) -> str:
        if not re.fullmatch(pattern, value):
            raise ValueError(value)
        return value

    def file(fields: Mapping[str, Any]) -> Checksum:
        size = int(matching(r"[0-9]{1,18}", repr(fields["size"])))
        return {"size": size, "sha256": matching(SHA256, fields["sha256"])}

    try:
        instant = datetime.fromisoformat(matching(r"2.+\+00:00", manifest["instant"]))
        dump = file(manifest)
        return {
            "format": MANIFEST_FORMAT,
            "database": matching(r"[^\x00-\x1f\ud800-\udfff]{1,63}", manifest["database"]),
            "instant": instant.isoformat(),
            "postgresql": matching(VERSION, manifest["postgresql"]),
            "pg_dump": matching(VERSION, manifest["pg_dump"]),
            "citadelle": matching(VERSION, manifest["citadelle"]),
            "size": dump["size"],
            "sha256": dump["sha256"],
            "roles": file(manifest["roles"]),
            "masked": False,
        }
    except (KeyError, TypeError, ValueError):
        return {}


def files(manifest: Manifest) -> dict[str, Checksum]:
    """Return the checksum of each encrypted file, by its name."""
    dump = Checksum(size=manifest["size"], sha256=manifest["sha256"])
    return {DUMP: dump, DUMP + ROLES_SUFFIX: manifest["roles"]}


def listed() -> list[Archive]:
    """Return the archives by database, then month; the sizes of their files are checked."""
    found, verified = [], stored(VERIFIED)
    for folder in sorted(STORE.glob("*")):
        if name := FOLDER.fullmatch(folder.name):
            manifest = checked(stored(folder / MANIFEST))
            damage = _incomplete(folder, manifest) or verified.get(folder.name, "")
            found.append(_archive(name, manifest, damage))
    return [one for one in found if one.folder.exists()]  # one may expire meanwhile


def _archive(name: re.Match[str], manifest: Manifest, damage: str) -> Archive:
    month = int(name[2]) * YEAR + int(name[3]) - 1
    return Archive(STORE / name[0], name[1], month, manifest, damage)


def sound_months(archives: Iterable[Archive]) -> defaultdict[str, set[int]]:
    """Return the months that have a sound archive, by the key of their database."""
    found = defaultdict(set)
    for one in archives:
        if not one.damage:
            found[one.key].add(one.month)
    return found


def lost(copied: Iterable[str]) -> list[Archive]:
    """Return those archives of a copy that are not in the store, although they have not expired."""
    present = {folder.name for folder in STORE.glob("*")}
    names = map(FOLDER.fullmatch, sorted(set(copied) - present - expired()))
    return [_archive(name, {}, "son dossier manque au dépôt") for name in names if name]


def not_remade(lost_archives: Iterable[Archive], archives: Iterable[Archive]) -> list[Archive]:
    """Return the lost archives whose month has no sound archive of the same database."""
    sound = {(one.key, one.month) for one in archives if not one.damage}
    return [one for one in lost_archives if (one.key, one.month) not in sound]


def _incomplete(folder: Path, manifest: Manifest) -> str:
    if not manifest:
        return "son manifeste manque, ou est illisible"
    for name, expected in files(manifest).items():
        try:
            if (folder / name).stat().st_size != expected["size"]:
                return f"{name} n'a plus sa taille"
        except OSError:
            return f"{name} manque"
    return ""


def verify(tell: Callable[..., None]) -> None:
    """Read every archive, and record those that no longer have their checksums."""
    expected = {
        one.folder / name: wanted
        for one in listed()
        if one.manifest
        for name, wanted in files(one.manifest).items()
    }
    total = sum(wanted["size"] for wanted in expected.values())
    done, reported_at = 0, 0.0

    def count(block: bytes) -> None:
        nonlocal done, reported_at
        done += len(block)
        if time.monotonic() > reported_at + 1:
            reported_at = time.monotonic()
            tell(phase="verify", done=done, total=total)

    damaged = {}
    for path, wanted in expected.items():
        try:
            with path.open("rb") as file:
                if checksum(file, count) != wanted:
                    damaged[path.parent.name] = f"{path.name} n'a plus sa somme de contrôle"
        except OSError:
            damaged[path.parent.name] = f"{path.name} est illisible"
    if damaged != stored(VERIFIED):
        replace(VERIFIED, json.dumps(damaged))


def checksum_of(path: Path) -> Checksum:
    """Return the checksum of a file; it is empty if the file cannot be read."""
    try:
        with path.open("rb") as file:
            return checksum(file, lambda _: None)
    except OSError:
        return {}


def clear_damage(archive: Archive) -> None:
    """Forget what the last verification found in an archive that has been repaired."""
    damaged = stored(VERIFIED)
    if damaged.pop(archive.folder.name, None):
        replace(VERIFIED, json.dumps(damaged))


@contextlib.contextmanager
def scratch() -> Iterator[Path]:
    """Yield an empty folder on the same disk, which the copies of the repository do not carry."""
    folder = STORE.with_suffix(".tmp")
    shutil.rmtree(folder, ignore_errors=True)
    for one in (STORE, folder):
        one.mkdir(0o750, exist_ok=True)
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)


def add(folder: Path, manifest: Manifest, month: int) -> None:
    """Make an archive of a scratch folder that has its encrypted files."""
    replace(folder / MANIFEST, json.dumps(manifest, indent=2) + "\n")
    sync(folder)
    folder.rename(STORE / f"{key(manifest['database'])}.{label(month)}.{manifest['sha256'][:8]}")
    sync(STORE)


def expired() -> set[str]:
    """Return the names of the archives that their rule has expired."""
    return set(stored(EXPIRED).get("archives", ()))


def _record_expired(names: set[str]) -> None:
    if names != expired():
        replace(EXPIRED, json.dumps({"archives": sorted(names)}))


def expire(archive: Archive) -> None:
    """Delete an archive, and let the copies do so; an interruption leaves no part of it listed."""
    _record_expired(expired() | {archive.folder.name})
    if archive.folder.exists():
        with scratch() as folder:
            archive.folder.rename(folder / "expired")


def cancel_expiry(archives: Iterable[Archive]) -> None:
    """Forget the expiry of archives that are in the store, such as one put back from an export."""
    _record_expired(expired() - {one.folder.name for one in archives})


def rules() -> dict[str, Rule]:
    """Return the last rule of each database; an archive without a readable one never expires."""
    newest = max(STORE.glob(f"{RULES}/*.json"), default=None)
    return read_rules(newest) if newest else {}


def read_rules(path: Path) -> dict[str, Rule]:
    """Return the valid rules of a file."""
    found = {}
    for name, fields in stored(path).items():
        with contextlib.suppress(TypeError):
            rule = Rule(**fields)
            if all(isinstance(n, int) and n >= 0 for n in fields.values()):
                found[name] = rule
    return found


def record(new: Mapping[str, Rule], scratch_folder: Path) -> None:
    """Replace the rules, by way of a folder on the same disk."""
    before = [*STORE.glob(f"{RULES}/*.json")]
    file = scratch_folder / f"{time.time_ns()}.json"
    replace(file, json.dumps({name: rule._asdict() for name, rule in new.items()}, indent=2))
    (STORE / RULES).mkdir(0o750, parents=True, exist_ok=True)
    file.rename(STORE / RULES / file.name)
    sync(STORE / RULES)
    for path in before:
        path.unlink()


def sync(path: Path) -> None:
    """Write a file or a folder to its disk."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
