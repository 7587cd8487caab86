"""Keep a copy of the repository on an SFTP server or in an S3 bucket.

What is copied stays encrypted. The WAL, the backups, the archives, the locks of S3 and the
reading back each have a worker, so that none of them waits for another's transfer.

``fetch NAME EPOCH`` brings a copy back as it was then, and ``repair EPOCH`` only what is lost or
damaged. NAME and EPOCH may be empty. Both print their progress as lines of JSON.
"""

from __future__ import annotations

import configparser
import os
import sys
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime

from backup.copies import fetch, rclone, repair
from backup.copies.archive_pass import DumpCopier
from backup.copies.object_lock import LockKeeper
from backup.copies.read_back import Reader
from backup.copies.stanza_passes import StanzaCopier
from backup.copies.status import BACKUPS, DUMPS, LOCKS, READ_BACK, WAL, Status
from backup.copies.target import Target, own_folder
from backup.repository import stanzas
from backup.repository.contents import MADE
from backup.repository.copy_reports import COPIES

# These are the delays after a pass, after a failed one, and while the repository is not yet ready.
COPY_SECONDS, RETRY_SECONDS, NEW_SECONDS = 600, 60, 5
# Each rclone would start a thread for each core, and the container limits their number.
RCLONE_CORES = "4"


def repeat(kind: str, worker: str, run_pass: Callable[[Target], None], status: Status) -> None:
    """Run a worker's pass every few minutes, for ever, and record how each one ends."""
    while True:
        if not (MADE.exists() and stanzas.present()):
            time.sleep(NEW_SECONDS)
            continue
        started = time.time()
        try:
            run_pass(Target(kind, own_folder(), worker))
        except (OSError, ValueError) as error:  # ValueError is for a server's malformed answer
            print(f"copie interrompue ({worker}) : {error}", flush=True)
            status.update(worker, error=str(error))
            time.sleep(RETRY_SECONDS)
        else:
            status.update(worker, date=started, error="")
            time.sleep(COPY_SECONDS)


def keep(kind: str, keep_days: int, daily_bytes: int) -> None:
    """Run the workers. If one of them dies, exit, so that the engine starts them all again."""
    os.environ["GOMAXPROCS"] = RCLONE_CORES
    workers = [WAL, BACKUPS, DUMPS, READ_BACK]
    if kind == "s3":
        workers.append(LOCKS)
    status = Status(COPIES / f"{kind}.json", workers)
    copier = StanzaCopier(status, keep_days)
    passes = {
        WAL: copier.copy_wal,
        BACKUPS: copier.copy_backups,
        DUMPS: DumpCopier(status).copy,
        LOCKS: LockKeeper(status).renew,
        READ_BACK: Reader(status, daily_bytes).read,
    }
    threads = [
        threading.Thread(target=repeat, args=(kind, name, passes[name], status), daemon=True)
        for name in workers
    ]
    for thread in threads:
        thread.start()
    while all(thread.is_alive() for thread in threads):
        time.sleep(RETRY_SECONDS)
    sys.exit(1)


def main(arguments: list[str]) -> None:
    """Keep the copy, fetch it, or repair the repository from it."""
    settings = configparser.ConfigParser()
    settings.read("/etc/citadelle/mirror.ini")
    kind = settings["mirror"]["kind"]
    if kind == "s3":
        os.environ["RCLONE_CA_CERT"] = rclone.AUTHORITY
    if not arguments:
        daily_bytes = settings.getint("mirror", "check_mb") * 2**20
        keep(kind, settings.getint("mirror", "keep_days"), daily_bytes)
        return
    os.umask(0o027)
    at = float(arguments[-1]) if arguments[-1] else None
    if kind == "s3" and at:
        os.environ["RCLONE_S3_VERSION_AT"] = datetime.fromtimestamp(at, UTC).isoformat()
    try:
        if arguments[0] == "repair":
            rclone.print_progress(error="", **repair.repair(kind, at))
        else:
            fetch.fetch(kind, arguments[1], at)
            rclone.print_progress(error="")
    except OSError as error:
        rclone.print_progress(error=str(error))


if __name__ == "__main__":
    main(sys.argv[1:])
