"""Keep a copy of the repository on an SFTP server or in an S3 bucket, with rclone.

What is copied stays encrypted with the repository's key. ``fetch NAME EPOCH`` (either may be
empty) brings a copy back as it was then, and prints its progress as lines of JSON.
"""

from __future__ import annotations

import configparser
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from backup import object_lock, repository_files, stanzas
from backup.archives import COPIES, MADE, replace, stored
from backup.object_lock import AUTHORITY, CONFIGURATION, DAY
from backup.repository_files import DUMPS, REPOSITORY

# rclone.conf names it (docs/sauvegardes.md).
TARGET = "copie:"
RCLONE = ["rclone", f"--config={CONFIGURATION}", "--cache-dir=/tmp", "--log-level=ERROR"]
LISTS, DATED = "--include=/*/main*/*.info*", "--format=tp"
# On SFTP, folders with these suffixes hold unfinished uploads, and deleted or replaced files.
INCOMING, DELETED = ".en-cours", ".supprimes"
STAMP = re.compile(r"^(\d{8}-\d{6})/$", re.MULTILINE)
# These are the delays after a pass, after a failed one, and while the repository is not yet ready.
COPY_SECONDS, RETRY_SECONDS, NEW_SECONDS = 600, 60, 5
# Files that are still needed are uploaded again once this fraction of their lock time has passed.
RENEWED = 0.75
# rclone's exit code.
NO_SUCH_FOLDER = 3
ERROR_LENGTH = 300
# Every file that pgBackRest encrypts starts with these bytes.
ENCRYPTED = b"Salted__"


def stamp(moment: float) -> str:
    """Return a folder's name for a moment."""
    return f"{datetime.fromtimestamp(moment, UTC):%Y%m%d-%H%M%S}"


def contents(stanza_names: Iterable[str]) -> list[str]:
    """Return rclone's filters for the files of these stanzas, except their info files."""
    wanted = (f"+ /{one}/*/**" for one in (*repository_files.folders(stanza_names), DUMPS))
    return [f"--filter={rule}" for rule in ("- *.tmp", *wanted, "- **")]


def essential(root: Path, name: str) -> list[Path]:
    """Return the info files without which a stanza is unusable."""
    return [root / part / name / f"{part}.info" for part in ("archive", "backup")]


def rclone(*words: str) -> str:
    """Run rclone and return its output; raise OSError with its message when it fails."""
    done = subprocess.run(
        [*RCLONE, *words], capture_output=True, check=False, text=True, errors="replace"
    )
    if done.returncode and (words[0], done.returncode) != ("lsf", NO_SUCH_FOLDER):
        raise OSError(" ".join(done.stderr.split())[-ERROR_LENGTH:])
    return done.stdout


def folders(place: str) -> list[str]:
    """Return the folders that are named after a moment, oldest first."""
    return sorted(STAMP.findall(rclone("lsf", "--dirs-only", place)))


def listing(place: str, *filters: str) -> set[str]:
    """Return each file as "size;name", which is enough since only info files ever change."""
    options = ("--recursive", "--files-only", "--skip-links", "--format=sp")
    return {*rclone("lsf", *options, *filters, place).splitlines()}


def names(rows: set[str]) -> set[str]:
    """Return the names in a listing."""
    return {row.split(";", 1)[-1] for row in rows}


def rclone_files(files: set[str], *words: str) -> None:
    """Run an rclone command on these files only."""
    if files:
        with tempfile.NamedTemporaryFile("w") as listed:
            listed.writelines(f"{name}\n" for name in files)
            listed.flush()
            rclone(*words, f"--files-from-raw={listed.name}")


@dataclass(frozen=True)
class Pass:
    """One update of a copy: new files, then the info files that name them, then deletions."""

    target: str
    lists: str
    contents: tuple[str, ...]
    expired: list[str]

    def _expired_lists(self) -> set[str]:
        """Return the info files of expired stanzas that are still in the copy."""
        found = names(listing(self.target, LISTS)) if self.expired else ()
        return {name for name in found if name.split("/")[1] in self.expired}

    def sftp(self, keep_days: int) -> dict[str, object]:
        """Upload under another name first; move aside what is deleted or replaced."""
        incoming, deleted = self.target + INCOMING, self.target + DELETED
        aside = f"{deleted}/{stamp(time.time())}"
        ours, theirs = (listing(place, *self.contents) for place in (str(REPOSITORY), self.target))
        lists = listing(self.lists, LISTS) - listing(self.target, LISTS)
        lists |= listing(self.lists, LISTS, DATED) - listing(self.target, LISTS, DATED)
        for source, rows in ((str(REPOSITORY), ours - theirs), (self.lists, lists)):
            rclone_files(names(rows), "copy", "--skip-links", source, incoming)
            rclone_files(names(rows), "move", f"--backup-dir={aside}", incoming, self.target)
        rclone_files(self._expired_lists(), "move", self.target, aside)
        rclone_files(names(theirs) - names(ours), "move", self.target, aside)
        rclone("mkdir", incoming)
        rclone("purge", incoming)
        for old in folders(deleted):
            if old < stamp(time.time() - keep_days * DAY):
                rclone("purge", f"{deleted}/{old}")
        return {}

    def s3(self, before: dict[str, Any]) -> dict[str, object]:
        """Let the bucket's versions keep what is deleted or replaced; return its lock."""
        # A listing gives the size and the date of the upload, without a request for each object.
        quick = ("--skip-links", "--size-only", *self.contents, str(REPOSITORY), self.target)
        rclone("copy", *quick)
        rclone("copy", self.lists, self.target)
        rclone_files(self._expired_lists(), "delete", self.target)
        rclone("sync", *quick)
        # The probe gets a new name each day, because servers limit the versions of one object.
        probe = f"{self.target}/verrou/{stamp(time.time())[:8]}"
        rclone("copyto", "--ignore-times", str(MADE), probe)
        mode, days = object_lock.lock(object_lock.headers(probe.removeprefix(TARGET)))
        if days:
            # A retention only holds for what is sent after it was set.
            stronger = mode != before.get("lock", mode) or days > before.get("days", days) + 0.5
            age = 0 if stronger else RENEWED * days * DAY
            aged = (f"--min-age={age:.0f}s", "--use-server-modtime")
            for source, filters in ((str(REPOSITORY), self.contents), (self.lists, (LISTS,))):
                old = names(listing(self.target, *aged, *filters))
                rclone_files(old, "copy", "--ignore-times", source, self.target)
        return {"lock": mode, "days": days}


def copy(kind: str, keep_days: int) -> dict[str, object]:
    """Bring the copy up to date; a repository that is made anew has a folder of its own."""
    # A stanza that has lost its info files stays in the copy: only an expired one is deleted.
    present = stanzas.present()
    whole = [name for name in present if all(path.exists() for path in essential(REPOSITORY, name))]
    if present[-1:] != whole[-1:]:
        raise OSError(f"archive.info ou backup.info manque dans {present[-1]}")
    expired = stanzas.expired()
    with tempfile.TemporaryDirectory() as lists:
        for name, content in repository_files.lists().items():
            Path(lists, name).parent.mkdir(parents=True, exist_ok=True)
            Path(lists, name).write_bytes(content)
            shutil.copystat(REPOSITORY / name, Path(lists, name))
        skipped = (f"--filter=- /{folder}/**" for folder in repository_files.unfinished())
        filters = (*skipped, *contents([*whole, *expired]))
        work = Pass(TARGET + stamp(float(MADE.read_text())), lists, filters, expired)
        return work.s3(stored(COPIES / "s3.json")) if kind == "s3" else work.sftp(keep_days)


def fetch(kind: str, name: str, at: float | None) -> None:
    """Download a repository: the named one, or the only one."""
    if kind == "s3" and at:
        os.environ["RCLONE_S3_VERSION_AT"] = datetime.fromtimestamp(at, UTC).isoformat()
    known = [one for one in folders(TARGET) if not at or one <= stamp(at)]
    if not known:
        raise OSError("aucun dépôt à cette adresse ; --at MOMENT le cherche tel qu'il était alors")
    if name not in known and (name or known[1:]):
        raise OSError(f"dépôts à cette adresse : {', '.join(known)}. Nommez-en un (--name)")
    source = TARGET + (name or known[0])
    # These folders hold the files deleted or replaced since then; the oldest version comes last.
    later = folders(source + DELETED) if kind == "sftp" and at else []
    aside = [f"{source}{DELETED}/{one}" for one in reversed(later) if at and one >= stamp(at)]
    with tempfile.TemporaryDirectory() as lists:
        for place in (source, *aside):
            rclone("copy", "--ignore-times", LISTS, place, lists)
        wanted = contents(_fetched_stanzas(Path(lists), at))
        for place in (source, *aside):
            age = time.time() - at if at else 0
            chosen = "--checksum" if kind == "s3" else f"--min-age={max(age - 1, 0):.0f}s"
            _download("copy", chosen, *wanted, place)
        # The info files come last, so an interrupted download is not mistaken for a repository.
        rclone("copy", "--ignore-times", lists, str(REPOSITORY))


def _fetched_stanzas(lists: Path, at: float | None) -> set[str]:
    """Return the stanzas of the downloaded info files, after removing those newer than ``at``."""
    for folder in [*lists.glob("*/*")]:
        if not stanzas.NAME.fullmatch(folder.name) or (at and folder.name > f"main-{stamp(at)}"):
            shutil.rmtree(folder)
    found = {folder.name for folder in lists.glob("*/*")}
    paths = (path for name in found or [stanzas.FIRST] for path in essential(lists, name))
    if not all(path.exists() and path.read_bytes().startswith(ENCRYPTED) for path in paths):
        raise OSError("elle a été effacée ou altérée ; --at MOMENT la rend comme elle était")
    return found


def _download(*words: str) -> None:
    argv = [*RCLONE, "--use-json-log", "--stats=2s", "--stats-log-level=ERROR", *words]
    said = ""
    with subprocess.Popen([*argv, str(REPOSITORY)], stderr=subprocess.PIPE, text=True) as work:
        for line in work.stderr or ():
            row: Any = json.loads(line) if line.startswith("{") else {"msg": line}
            if stats := row.get("stats"):
                _print(phase="files", done=stats["bytes"], total=stats["totalBytes"])
            else:
                said = row["msg"]
    if work.returncode:
        raise OSError(said[-ERROR_LENGTH:] or "rclone a été tué")


def _print(**progress: object) -> None:
    print(json.dumps({"at": time.time(), **progress}), flush=True)


def keep(kind: str, keep_days: int) -> None:
    """Copy every few minutes, for ever; keeper.py reads how the last pass ended."""
    status_file = COPIES / f"{kind}.json"
    while True:
        if not (MADE.exists() and stanzas.having()):
            time.sleep(NEW_SECONDS)
            continue
        try:
            found = {"date": time.time()} | copy(kind, keep_days)
        except OSError as error:
            print(f"copie interrompue : {error}", flush=True)
            found = stored(status_file) | {"error": str(error)}
        replace(status_file, json.dumps(found))
        time.sleep(RETRY_SECONDS if "error" in found else COPY_SECONDS)


def main(arguments: list[str]) -> None:
    """Keep the copy, or fetch it."""
    settings = configparser.ConfigParser()
    settings.read("/etc/citadelle/mirror.ini")
    kind = settings["mirror"]["kind"]
    if kind == "s3":
        os.environ["RCLONE_CA_CERT"] = AUTHORITY
    if not arguments:
        keep(kind, settings.getint("mirror", "keep_days"))
    os.umask(0o027)
    try:
        fetch(kind, arguments[1], float(arguments[2]) if arguments[2] else None)
    except OSError as error:
        _print(error=str(error))
    else:
        _print(error="")


if __name__ == "__main__":
    main(sys.argv[1:])
