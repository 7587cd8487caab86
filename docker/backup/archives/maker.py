"""Make the archives that collector.py orders, from a copy restored in the drill's container.

Every order gets a result, which is an archive or the reason why there is none. The keeper decides
when to try again.
"""

from __future__ import annotations

import contextlib
import json
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO

from backup.archives import ordering
from backup.archives.ordering import ERROR, Order, require_room
from backup.archives.sealed_dump import DumpError, SealedDump
from backup.archives.storage import DUMP
from backup.repository.contents import state
from backup.repository.retention import sound
from backup.repository.state_files import stored
from backup.restore import planner, selection
from backup.restore.replay import Restore, RestoreError, restored

from citadelle.shared.dumps import MANIFEST_SUFFIX, ROLES_SUFFIX
from citadelle.shared.repository_records import Plan, State

# The copy runs no background job that changes data, and listens only on its Unix socket.
SERVER = (
    "--listen-addresses=",
    "--ssl=off",
    f"--port={SealedDump.port}",
    "--autovacuum=off",
    "--max-logical-replication-workers=0",
)
EXISTS = "SELECT 1 FROM pg_database WHERE datname = :'name';"
FAILURES = (DumpError, OSError, ValueError, subprocess.SubprocessError)
# The log gets a line each time a dump has grown by this much.
PROGRESS_BYTES = 2**30


def work(user: str) -> None:
    """Erase the results that were collected, then carry out the orders of the oldest period."""
    request, results = stored(ordering.ORDERS), ordering.RESULTS
    orders = {row["name"]: Order(**row) for row in request.get("orders", ())}
    for folder in [*results.glob("*")]:
        if folder.name in orders:
            del orders[folder.name]  # its result is waiting to be collected
        else:
            shutil.rmtree(folder, ignore_errors=True)
    if orders:
        first = min(orders.values(), key=lambda one: (one.start, one.end))
        together = [o for o in orders.values() if (o.start, o.end) == (first.start, first.end)]
        maker = Maker(
            results / "tmp", user, request["recipients"], request["citadelle"], request["reserve"]
        )
        maker.make(together)


def targets(known: State, order: Order) -> Iterator[tuple[float, dict[str, str]]]:
    """Yield the instants to try, each with what it adds to a restore's plan.

    After the period's start come its first backup, then its last one, for a database that was
    created late. A backup's end is known to the second only, so its LSN is the target.
    """
    if order.pitr and order.start <= (known["archived"] or 0):
        yield order.start, {}
    inside = [
        row for row in known["backups"] if sound(row) and order.start <= row["stop"] < order.end
    ]
    if len(inside) > 1:
        inside = [inside[0], inside[-1]]
    for backup in inside:
        yield backup["stop"], {"lsn": backup["lsn"]}


@dataclass(frozen=True)
class Maker:
    """A working folder, and the settings that are common to all orders."""

    folder: Path
    user: str
    recipients: Sequence[str]
    citadelle: str
    reserve: int

    def make(self, orders: Sequence[Order]) -> None:
        """Give a result to orders of one period, once the copy has freed its space."""
        self.folder.mkdir(parents=True)
        try:
            reason = self._try_targets(orders)
        except FAILURES as error:
            reason = str(error)
        for order in self._waiting(orders):
            self._fail(order, reason)
        for order in orders:
            (self.folder / order.name).rename(ordering.RESULTS / order.name)

    def _waiting(self, orders: Sequence[Order]) -> list[Order]:
        return [order for order in orders if not (self.folder / order.name).exists()]

    def _try_targets(self, orders: Sequence[Order]) -> str:
        """Dump each database at the first instant that has it; return why some are left."""
        known = state()
        reason = "le dépôt n'a ni WAL ni sauvegarde de cette période"
        for instant, more in targets(known, orders[0]):
            if waiting := self._waiting(orders):
                try:
                    plan = planner.plan(known, instant)
                    if "lsn" in more:
                        plan["lsn"] = more["lsn"]
                    with self._copy(plan, waiting):
                        for order in waiting:
                            self._dump(order, instant)
                    reason = "cette base n'est pas dans les sauvegardes de cette période"
                except RestoreError as error:
                    reason = str(error)
                    print(f"archives: {reason}", flush=True)
        return reason

    @contextlib.contextmanager
    def _copy(self, whole: Plan, orders: Sequence[Order]) -> Iterator[None]:
        """Serve a restored copy of the ordered databases, then erase it."""
        plan = selection.narrow(whole, {order.database for order in orders}, self.user)
        self._require_room(plan["size"])
        print(f"archives: restoring {plan['label']}", flush=True)
        place = self.folder / "copy"
        place.mkdir(0o700)
        try:
            restore = Restore(plan, place / "pgdata", place, self._report)
            with restored(restore, self._require_room, *SERVER):
                yield
        finally:
            shutil.rmtree(place, ignore_errors=True)

    def _report(self, phase: str, **details: object) -> None:
        if phase == "widen":
            print(f"archives: adding {details['databases']}: {details['reason']}", flush=True)
        self._require_room(0)

    def _require_room(self, size: int) -> None:
        require_room(self.folder, size, self.reserve)

    def _dump(self, order: Order, instant: float) -> None:
        """Give an order its result, unless the copy lacks its database."""
        sealed = SealedDump(order.database, self.recipients, self.user)
        if not sealed.ask(EXISTS):
            return
        print(f"archives: dumping {order.database}", flush=True)
        folder, checksums = self.folder / order.name, []
        try:
            folder.mkdir()
            for name, part in ((DUMP, sealed.dump), (DUMP + ROLES_SUFFIX, sealed.roles)):
                with (folder / name).open("wb") as file:
                    checksums.append(part(partial(self._write, file)))
            manifest = sealed.manifest(instant, self.citadelle, checksums[0], checksums[1])
            (folder / (DUMP + MANIFEST_SUFFIX)).write_text(json.dumps(manifest))
        except FAILURES as error:
            self._fail(order, str(error))

    def _write(self, file: IO[bytes], block: bytes) -> None:
        self._require_room(len(block))
        file.write(block)
        if file.tell() % PROGRESS_BYTES < len(block):
            print(f"archives: {file.tell() >> 20} MiB written", flush=True)

    def _fail(self, order: Order, reason: str) -> None:
        print(f"archives: {order.database}: {reason}", flush=True)
        folder = self.folder / order.name
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
        (folder / ERROR).write_text(reason, encoding="utf-8")
