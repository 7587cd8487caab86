"""Read and renew the Object Lock of an S3 copy, with curl since rclone knows nothing of it.

A renewal never sends a local file. Every date comes from the server, because a wrong clock here
could otherwise lock the objects for years.
"""

from __future__ import annotations

import base64
import configparser
import hashlib
import json
import subprocess
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import NamedTuple
from urllib.parse import quote

from backup.copies import former, rclone
from backup.copies.status import Status
from backup.copies.target import Target
from backup.repository.contents import MADE
from backup.repository.retention import DAY_SECONDS

COMPLIANCE = "COMPLIANCE"
# A lock is renewed when less than this share of the bucket's retention is left.
RENEWAL_SHARE = 0.25
# One curl reads or extends this many locks, over one connection.
BATCH = 500
# The server copies a large object in parts of this size, each within rclone's timeout.
COPIED_PART = "1G"
HEADERS = (
    "date",
    "x-amz-version-id",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
)
RETENTION = (
    '<Retention xmlns="http://s3.amazonaws.com/doc/2006-03-01/">'
    "<Mode>{}</Mode><RetainUntilDate>{:%Y-%m-%dT%H:%M:%SZ}</RetainUntilDate></Retention>"
)


class Lock(NamedTuple):
    """The lock of an object, as it was at ``read_at``. Without one, ``mode`` is empty."""

    mode: str
    until: float
    read_at: float

    @property
    def seconds(self) -> float:
        """The time that was left of it."""
        return max(self.until - self.read_at, 0)


def needs_renewal(lock: Lock, default: Lock) -> bool:
    """Tell whether a lock ends soon, or is weaker than the ``default`` one of a new object."""
    weaker = lock.mode not in (default.mode, COMPLIANCE)
    return weaker or lock.until < default.read_at + RENEWAL_SHARE * default.seconds


def _request(paths: Sequence[str], *options: str, query: str = "") -> list[str]:
    """Send a signed request for each object, and return the lines that curl writes."""
    settings = configparser.ConfigParser(interpolation=None)
    settings.read(rclone.CONFIGURATION)
    s3, bucket = settings["s3"], settings["copie"]["remote"].partition(":")[2]
    # The keys go by the standard input, so that no command line shows them.
    user = json.dumps(f"{s3['access_key_id']}:{s3['secret_access_key']}", ensure_ascii=False)
    lines = [f"user = {user}"]
    for path in paths:
        key = quote(path.removeprefix(rclone.REMOTE))
        lines += [f'url = "{s3["endpoint"]}/{bucket}/{key}{query}"', "output = /dev/null"]
    argv = ["curl", "--silent", "--show-error", "--fail-early", "--max-time", "60", *options]
    argv += ["--cacert", rclone.AUTHORITY, "--aws-sigv4", f"aws:amz:{s3['region']}:s3"]
    argv += ["--config", "-"]
    done = subprocess.run(argv, input="\n".join(lines), capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(done.stderr.strip() or "curl a été tué")
    return done.stdout.splitlines()


def read(paths: Sequence[str]) -> dict[str, Lock]:
    """Return the locks of those objects that exist."""
    fields = ["%{http_code}", *(f"%header{{{name}}}" for name in HEADERS)]
    answers = _request(paths, "--head", "--write-out", "\t".join(fields) + "\n")
    found = {}
    for path, answer in zip(paths, answers, strict=True):
        code, date, version, mode, until = answer.split("\t")
        if int(code) == HTTPStatus.NOT_FOUND:
            continue
        if int(code) != HTTPStatus.OK:
            raise OSError(f"le bucket rend le code {code} pour {path}")
        now = parsedate_to_datetime(date).timestamp()
        if version and mode and until:
            found[path] = Lock(mode.upper(), datetime.fromisoformat(until).timestamp(), now)
        else:
            found[path] = Lock("", 0, now)
    return found


def _extend(locks: dict[str, Lock], default: Lock) -> dict[str, int]:
    """Ask the server to extend these locks in place, and return its code for each object."""
    by_mode = defaultdict(list)
    for path, lock in locks.items():
        by_mode[COMPLIANCE if lock.mode == COMPLIANCE else default.mode].append(path)
    codes: dict[str, int] = {}
    for mode, paths in by_mode.items():
        body = RETENTION.format(mode, datetime.fromtimestamp(default.until, UTC))
        md5 = base64.b64encode(hashlib.md5(body.encode(), usedforsecurity=False).digest()).decode()
        options = ["--request", "PUT", "--data-raw", body, "--write-out", "%{http_code}\n"]
        options += ["--header", f"Content-MD5: {md5}", "--header", "Content-Type: application/xml"]
        answers = _request(paths, *options, query="?retention=")
        codes |= zip(paths, map(int, answers), strict=True)
    return codes


def _copy_onto_themselves(paths: Sequence[str]) -> Iterator[str]:
    """Have the server make a new version of each object, and yield the failures.

    A new version gets the bucket's default lock. rclone makes one to set a file's time, which stays
    the same here, since a restore reads it.
    """
    if not paths:
        return
    with rclone.selection([path.removeprefix(rclone.REMOTE) for path in paths]) as option:
        selected = ("--recursive", "--files-only", "--no-traverse", option)
        files = json.loads(rclone.run("lsjson", *selected, rclone.REMOTE))
    for file in files:
        modified = datetime.fromisoformat(file["ModTime"]).astimezone(UTC)
        options = (f"--timestamp={modified:%Y-%m-%dT%H:%M:%S.%f}", "--no-create")
        path = rclone.REMOTE + file["Path"]
        try:
            rclone.run("touch", *options, f"--s3-copy-cutoff={COPIED_PART}", path)
        except OSError as error:  # the other objects still need their locks
            yield str(error)


def _renew(locks: dict[str, Lock], default: Lock) -> Iterator[str]:
    """Renew these locks, read them back, and yield the failures."""
    refused = []
    for path, code in _extend(locks, default).items():
        if code >= HTTPStatus.INTERNAL_SERVER_ERROR and code != HTTPStatus.NOT_IMPLEMENTED:
            yield f"le bucket rend le code {code} pour {path}"
        elif code != HTTPStatus.OK:  # the account or the server does not allow it
            refused.append(path)
    yield from _copy_onto_themselves(refused)
    for path, renewed in read(list(locks)).items():
        if needs_renewal(renewed, default):
            yield f"le bucket ne prolonge pas le verrou de {path} (droit PutObjectRetention)"


def _default_lock(folder: str) -> Lock:
    """Send a small object, and return the lock that the bucket gave it."""
    # It gets a new name each day, because servers limit the versions of one object.
    probe = f"{folder}/verrou/{time.strftime('%Y%m%d', time.gmtime())}"
    rclone.run("copyto", "--ignore-times", str(MADE), probe)
    found = read([probe])
    if not found:
        raise OSError(f"le bucket ne garde pas {probe}")
    return found[probe]


class LockKeeper:
    """The pass that keeps every object of the copy locked, even one that the repository lost."""

    def __init__(self, status: Status) -> None:
        """Take the status to report to."""
        self._status = status
        # These are the locks already read, by the object's path and the time of its upload.
        self._known: dict[tuple[str, float], Lock] = {}

    def renew(self, target: Target) -> None:
        """Report the bucket's default lock, and renew the locks that need it."""
        default = _default_lock(target.folder)
        self._status.record_lock(default.mode, default.seconds / DAY_SECONDS)
        if not default.seconds:
            return
        listing = rclone.listing(target.folder, "--exclude=/verrou/**")
        objects = {(f"{target.folder}/{name}", file.modified) for name, file in listing.items()}
        for place, files in former.archives(target.folder).items():
            only_there = files.keys() - listing.keys()
            objects |= {(f"{place}/{name}", files[name].modified) for name in only_there}
        self._known = {
            one: lock
            for one, lock in self._known.items()
            if one in objects and not needs_renewal(lock, default)
        }
        unread = sorted(objects - self._known.keys())
        failures: list[str] = []
        for start in range(0, len(unread), BATCH):
            batch = {path: (path, at) for path, at in unread[start : start + BATCH]}
            locks = read(list(batch))
            self._known |= {batch[path]: lock for path, lock in locks.items()}
            if due := {path: lock for path, lock in locks.items() if needs_renewal(lock, default)}:
                try:
                    failures += _renew(due, default)
                except OSError as error:  # the other batches still need their locks
                    failures.append(str(error))
        if failures:
            raise OSError(failures[0])
