"""Run rclone, which lists, sends and downloads the files of an off-site copy."""

from __future__ import annotations

import contextlib
import json
import math
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

CONFIGURATION, AUTHORITY = "/etc/citadelle/rclone.conf", "/etc/citadelle/tls/ca-s3.crt"
# rclone.conf gives this name to the copy (docs/sauvegardes.md).
REMOTE = "copie:"
COMMAND = ["rclone", f"--config={CONFIGURATION}", "--cache-dir=/tmp", "--log-level=ERROR"]
INFO_FILES = "--include=/*/main*/*.info*"
# A download is checked against the MD5 in the object's metadata, and never against its ETag. Under
# SSE-KMS that is no MD5, even for an older object once its lock is renewed. An upload must not get
# this option, which would then replace the bucket's own encryption and key.
IGNORE_ETAG = "--s3-server-side-encryption=aws:kms"
STAMP = re.compile(r"\d{8}-\d{6}")
# rclone exits with this code when a folder does not exist.
NO_SUCH_FOLDER = 3
ERROR_LENGTH = 300


class File(NamedTuple):
    """A listed file. On S3, ``modified`` is the time of its upload."""

    size: int
    modified: float


def stamp(moment: float) -> str:
    """Return a folder's name for a moment."""
    return f"{datetime.fromtimestamp(moment, UTC):%Y%m%d-%H%M%S}"


def moment_of(name: str) -> float:
    """Return the moment after which a folder is named; a name that is no date is never old."""
    try:
        return datetime.strptime(name, "%Y%m%d-%H%M%S").replace(tzinfo=UTC).timestamp()
    except ValueError:
        return math.inf


def run(command: str, *arguments: str) -> str:
    """Run rclone and return its output; raise OSError with its message when it fails."""
    argv = [*COMMAND, command, *arguments]
    done = subprocess.run(argv, capture_output=True, check=False, text=True, errors="replace")
    nothing_to_list = command == "lsf" and done.returncode == NO_SUCH_FOLDER
    if done.returncode and not nothing_to_list:
        raise _failure(done.stderr)
    return done.stdout


def _failure(message: str) -> OSError:
    return OSError(" ".join(message.split())[-ERROR_LENGTH:] or "rclone a été tué")


@contextlib.contextmanager
def selection(names: Collection[str]) -> Iterator[str]:
    """Yield the option that limits a command to these files."""
    with tempfile.NamedTemporaryFile("w") as file:
        file.writelines(f"{name}\n" for name in names)
        file.flush()
        yield f"--files-from-raw={file.name}"


def run_on(names: Collection[str], *arguments: str) -> None:
    """Run a command on these files only."""
    if names:
        with selection(names) as option:
            run(*arguments, option)


def folders(place: str) -> list[str]:
    """Return the names of the folders in a place."""
    return run("lsf", "--dirs-only", "--dir-slash=false", place).splitlines()


def dated_folders(place: str) -> list[str]:
    """Return the folders that are named after a moment, oldest first."""
    return sorted(filter(STAMP.fullmatch, folders(place)))


def only_below(parents: Collection[str]) -> list[str]:
    """Return the filters for the subfolders of these folders, which hold no info or state file."""
    rules = ["- *.tmp", *(f"+ /{parent}/*/**" for parent in parents), "- **"]
    return [f"--filter={rule}" for rule in rules]


def listing(place: str | Path, *filters: str) -> dict[str, File]:
    """Return the files of a place by their relative path."""
    # Without --use-server-modtime, S3 would need one request for each object.
    options = ("--recursive", "--files-only", "--skip-links", "--use-server-modtime")
    output = run("lsf", *options, "--format=stp", *filters, str(place))
    found = {}
    for row in re.finditer(r"^(\d+);([^;]+);(.+)$", output, re.MULTILINE):
        size, modified, name = row.groups()
        # Several listings of the same WAL are in memory together, so they share their names.
        found[sys.intern(name)] = File(int(size), datetime.fromisoformat(modified).timestamp())
    return found


def differing(folder: Path, place: str, names: Collection[str]) -> set[str]:
    """Download these files of a place; return those that are not the same in a local folder."""
    if not names:
        return set()
    options = ("--download", "--combined=-", "--skip-links", "--checkers=4", "--buffer-size=1M")
    with selection(names) as option:
        argv = [*COMMAND, "check", *options, option, str(folder), place]
        done = subprocess.run(argv, capture_output=True, check=False, text=True, errors="replace")
    # rclone also fails when it finds a difference. Each line is a sign, a space and a name.
    signs = {line[2:]: line[0] for line in done.stdout.splitlines()}
    if done.returncode < 0 or (done.returncode and not signs):
        raise _failure(done.stderr)
    return {name for name in names if signs.get(name) != "="}


def download(place: str, folder: Path, *options: str) -> None:
    """Copy a place into a local folder, and print the progress."""
    statistics = ("--use-json-log", "--stats=2s", "--stats-log-level=ERROR")
    argv = [*COMMAND, "copy", IGNORE_ETAG, *statistics, *options, place, str(folder)]
    last_message = ""
    with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as process:
        for line in process.stderr or ():
            row: Any = json.loads(line) if line.startswith("{") else {"msg": line}
            if stats := row.get("stats"):
                print_progress(phase="files", done=stats["bytes"], total=stats["totalBytes"])
            else:
                last_message = row["msg"]
    if process.returncode:
        raise _failure(last_message)


def print_progress(**fields: object) -> None:
    """Print a line for the command that follows this container."""
    print(json.dumps({"at": time.time(), **fields}), flush=True)
