"""Restore a backup into a temporary PostgreSQL that archives nothing.

Beside the cluster, the copy mounts the repository's volumes read-only, and no network connects it
to the cluster. For an in-place restore, it reaches the repository through the network of the
PostgreSQL pod that it replaces, on whichever machine that is.
"""

from __future__ import annotations

import json
import re
import shlex
import textwrap
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import cast

from citadelle.backup import repository
from citadelle.backup.restore_source import Source
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain
from citadelle.clients import engine, pgbackrest, postgres
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Confined, Tmpfs, Volume, labels, owned
from citadelle.deploy import images
from citadelle.deploy.migration import records
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal
from citadelle.model.topology.roles import UID, Role
from citadelle.recovery.restore import target
from citadelle.recovery.restore.target import Plan
from citadelle.shared.data_paths import DATA, REPLAY_FOLDER
from citadelle.shared.wal import SEGMENT_BITS, history_rows

TMPFS_PATHS = ("/tmp", "/run/postgresql")  # noqa: S108  # tmpfs mounts in the container
RESET_STATE = f"rm -rf {REPLAY_FOLDER}; install -d -m 700 -o {UID[Role.COPY]} {REPLAY_FOLDER}"
RESTORED, REPLAYED = "Données rendues par le dépôt", "WAL rejoué"
MAKE_ROOM = "Faites de la place : le cluster y écrit aussi."
# The shutdown checkpoint can take a long time.
STOP_SECONDS = 3600
LAST_REPLAYED = "SELECT extract(epoch FROM pg_last_xact_replay_timestamp());"

# DROP DATABASE first writes this value into datconnlimit, outside any transaction.
INVALID_CONNLIMIT = -2
HALF_DROPPED = f"""
SELECT oid, pg_stat_file(format('base/%s/PG_VERSION', oid), true) IS NULL
FROM pg_database WHERE datconnlimit = {INVALID_CONNLIMIT}
"""  # noqa: S608  # a constant
# The last line of the history file gives the replayed timeline and the LSN where it was left.
HISTORY = """
SELECT pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history');
"""
# The commit comes right after the files are removed, so only a few segments are searched.
SOUGHT_SEGMENTS = 8
WALDUMP_DONE = "read to its end"
DUMP_SEGMENT = shell.load(
    __file__,
    "dump_segment.sh",
    state_folder=REPLAY_FOLDER,
    restore_command=shlex.join(jobs.program_command("backup/restore/restore_command.py")),
    data=DATA,
    waldump_done=WALDUMP_DONE,
)
WALDUMP_END = re.compile(
    rf"^{WALDUMP_DONE}$|error: (error in WAL record at|could not find (file|a valid record))",
    re.MULTILINE,
)


class UnreachableTargetError(CitadelleError):
    """The restore cannot reach its recovery target, so resuming it is useless."""


@dataclass(frozen=True)
class Request:
    """The target time (None for the latest), its text as typed, and the export to read if any."""

    to: datetime | None = None
    typed: str = ""
    export: Path | None = None
    # The database to replace, when only one is restored.
    base: str = ""
    # The timeline chosen by the operator; 0 means the cluster's.
    timeline: int = 0
    # Whether the accounts get back their passwords of that time.
    old_passwords: bool = False
    # The only database that is read from the copy, for a table or a dump.
    reads: str = ""

    @property
    def only(self) -> str:
        """The database that the copy needs, or "" if it needs them all."""
        return self.base or self.reads

    @property
    def identity(self) -> str:
        """The key that identifies a rerun, so that a relative time keeps its first meaning."""
        moment = self.typed or str(self.to or "dernier")
        more = (("from", self.export), ("base", self.base), ("timeline", self.timeline))
        options = "".join(f" --{name} {value}" for name, value in more if value)
        if self.old_passwords:
            options += " --old-passwords"
        return f'--to "{moment}"{options}'


@dataclass(frozen=True)
class Copy:
    """A restored instance: its container, its data volume, and the network that clients use.

    ``pod`` is the PostgreSQL node that it replaces, and is empty for a copy beside the cluster.
    """

    cluster: Cluster
    name: str
    volume: str
    network: str = "none"
    pod: str = ""
    # Whether it reads the temporary repository loaded from an export.
    exported: bool = False
    stage: str = "pg"

    @property
    def source(self) -> Source:
        """The repository that it reads."""
        return Source(self.cluster, self.exported)

    @property
    def image(self) -> str:
        """The PostgreSQL image, on the machine that runs the copy."""
        topology = self.cluster.topology
        return topology.there(images.name(topology, self.stage), self.pod or topology.backup[0])

    def _confined(self) -> Confined:
        of_pod = [Volume(f"{self.cluster.name}_conf-{self.pod}", "/etc/citadelle", read_only=True)]
        return Confined(
            self.image,
            network=self.network,
            user="postgres",
            mounts=[
                *(of_pod if self.pod else self.source.read_only),
                Volume(self.volume, DATA),
                *(Tmpfs(path, UID[Role.COPY]) for path in TMPFS_PATHS),
            ],
            shm_mb=self.cluster.settings.pg_shm_mb,
            processes=128,
            memory_mb=self.cluster.settings.pg_memory_mb,
        )

    def refuse_full(self, size: int, advice: str) -> None:
        """Raise CitadelleError if the volume has too little free space for ``size`` bytes."""
        data_volumes.refuse_full(self.image, self.volume, size, advice)

    def start(self, plan: Plan, request: str = "", *, fresh: bool = True) -> None:
        """Start the restore in a detached container; unless ``fresh``, keep earlier progress."""
        self._remove("container", self.name)
        if fresh:
            data_volumes.run(self.image, self.volume, RESET_STATE)
        tags = {"copy": "", "request": request, "plan": json.dumps(plan)}
        # SIGINT is a fast shutdown: it ends the sessions and leaves the data consistent.
        server = replace(
            self._confined(), stop_signal="SIGINT", labels=labels(self.cluster, **tags)
        )
        if not self.pod and self.network != "none":
            server = replace(server, ports=[f"127.0.0.1::{self.cluster.settings.pg_port}"])
        argv = [*pgbackrest.program("restore/replay"), json.dumps(plan)]
        closed = ["--listen-addresses="] if self.pod else []
        server.detach(self.name, *argv, *closed)

    def request(self) -> str | None:
        """Return the identity of the request that started the container, or None without one."""
        if self.name not in owned(self.cluster, "container", [engine.where(self.name)]):
            return None
        return self._label("request")

    def _label(self, name: str) -> str:
        return engine.containers.get(self.name).labels.get(name, "")

    def plan(self) -> Plan:
        """Return the restore plan stored in the container's label."""
        return cast("Plan", records.restore_plan(json.loads(self._label("plan"))))

    def running(self) -> bool:
        """Tell whether its container runs."""
        return engine.containers.get(self.name).running

    def resume(self) -> None:
        """Restart the restore of an earlier command, unless it still runs or failed for good."""
        plan = self.plan()
        moment = repository.format_time(
            datetime.fromtimestamp(plan["moment"], UTC), self.cluster.settings
        )
        console.print(f"Reprise de la restauration déjà commencée, au {moment}.")
        if self.running():
            return
        with jobs.log_reports(self.name) as rows:
            end = jobs.watch(rows, lambda _: None)
        if not end.get("error") or end["outage"]:
            self.start(plan, self._label("request"), fresh=False)

    def wait(self, steps: Steps) -> jobs.Row:
        """Show progress until PostgreSQL has reached the recovery target and accepts queries.

        Raises:
            FailedError: naming what is missing, and the latest restorable time.
            CitadelleError: if the restore was interrupted and can be resumed.
        """
        with jobs.log_reports(self.name, follow=True) as log:
            rows = _announcing_additions(log)
            for title, until in ((RESTORED, "wal"), (REPLAYED, "")):
                with steps.step(title) as report:
                    row = jobs.watch(rows, report, until)
                    self._refuse_failed(row)
        return row

    def _refuse_failed(self, row: jobs.Row) -> None:
        if not row or row.get("outage"):
            reason = row.get("error", f"plus de nouvelles de son conteneur ({self.name})")
            raise CitadelleError(f"Restauration interrompue : {reason}. La même commande reprend.")
        if row.get("full"):
            raise UnreachableTargetError(f"{self.volume} : {row['error']}. {MAKE_ROOM}")
        if row.get("error"):
            reason = textwrap.shorten(row["error"], 400, placeholder="…")
            raise UnreachableTargetError(
                target.failure_message(reason, row["reached"], self.cluster.settings)
            )

    def require_database(self, database: str) -> None:
        """Raise UnreachableTargetError unless the restored data have this database."""
        whole = f"datname = {literal(database)} AND datconnlimit <> {INVALID_CONNLIMIT}"
        if not self.sql(f"SELECT oid FROM pg_database WHERE {whole};").strip():  # noqa: S608  # a literal
            raise UnreachableTargetError(
                f"La base « {database} » n'existait pas à ce moment : choisissez-en un entre sa "
                "création et sa suppression (« invoke trace --about 'DROP DATABASE' »). Rien n'a "
                "été touché."
            )

    def last_write(self) -> datetime | None:
        """Return the commit time of the last replayed transaction, or None without one."""
        output = self.sql(LAST_REPLAYED).strip()
        return datetime.fromtimestamp(float(output), UTC) if output else None

    def report_last_write(self) -> None:
        """Print the time of the last restored write; the repository may have had no more."""
        if last := self.last_write():
            console.print(
                "Dernière écriture revenue : "
                f"{repository.format_time(last, self.cluster.settings)}."
            )

    def remove(self) -> None:
        """Remove the container; for a copy beside the cluster, its volumes and network too."""
        self._remove("container", self.name)
        if not self.pod:
            self._remove("volume", self.volume)
            if self.exported:
                for volume in self.source.volumes.values():
                    self._remove("volume", volume)
            self._remove("network", self.network)

    def _remove(self, kind: str, name: str) -> None:
        if name in owned(self.cluster, kind, [engine.where(name)]):
            engine.remove(kind, name)

    def sql(
        self, sql: str, database: str = "postgres", user: str = "", *, seconds: float = 60
    ) -> str:
        """Run SQL, as the superuser by default, and return its rows unaligned, one per line.

        Read an application's tables as its own role: their code runs with the reader's privileges.
        """
        argv = postgres.psql_argv(self.cluster.topology, database=database, user=user)
        argv += ["--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1", "--file=-"]
        return engine.execute(self.name, *argv, stdin=sql.encode(), seconds=seconds)

    def run(self, program: str, *arguments: str, seconds: float = 60) -> str:
        """Run a program on the data volume, as its owner, in a separate container."""
        return self._confined().run(program, *arguments, seconds=seconds)

    def stop(self) -> None:
        """Stop PostgreSQL cleanly."""
        engine.containers.stop(self.name, grace=STOP_SECONDS)


def _announcing_additions(rows: Iterable[jobs.Row]) -> Iterator[jobs.Row]:
    """Pass a restore's progress on, and say why it starts again with more databases."""
    for row in rows:
        if row.get("phase") == "widen":
            names = ", ".join(f"« {name} »" for name in row["databases"])
            console.print(plain(f"La restauration reprend en ajoutant {names} : {row['reason']}."))
        yield row


def preview(source: Source, request: Request, steps: Steps) -> datetime:
    """Return the moment that a restore would reach; raise CitadelleError if it cannot."""
    if request.export:
        console.print("L'export n'est pas lu ici : la restauration dira s'il couvre ce moment.")
        return request.to or datetime.now(UTC)
    source.prepare(steps)
    with steps.step("Ce moment est-il au dépôt ?"):
        target.archive_pending_wal(source.cluster, request.to)
        plan = target.plan(source, request.to, timeline=request.timeline, only=request.only)
    console.print(
        f"La restauration partirait de la sauvegarde {plan['label']} "
        f"({plan['size'] >> 20} Mio, PostgreSQL {plan['version']})."
    )
    return datetime.fromtimestamp(plan["moment"], UTC)


def undo_replayed_drop(copy: Copy, steps: Steps) -> None:
    """If the copy has a half-dropped database, replay again and stop just before its removal.

    Replay stops at the first commit after the target. On a quiet cluster that commit is the DROP's
    own, and the files are removed before it (dropdb, in PostgreSQL's dbcommands.c).
    """
    for oid, gone in _half_dropped(copy):
        if not gone or "lsn" in copy.plan():
            continue
        if lsn := _lsn_before_drop(copy, oid):
            console.print("Le rejeu a atteint un DROP DATABASE : il reprend, jusqu'avant lui.")
            copy.start(copy.plan() | {"lsn": lsn}, copy.request() or "", fresh=False)
            copy.wait(steps)
    for oid, gone in _half_dropped(copy):
        if not gone:
            copy.sql(f"UPDATE pg_database SET datconnlimit = -1 WHERE oid = {oid};")  # noqa: S608  # a number


def _half_dropped(copy: Copy) -> list[tuple[int, bool]]:
    """Return the OID of each database whose DROP has begun, and whether its files are gone."""
    query, plan = HALF_DROPPED, copy.plan()
    if plan.get("excluded"):  # another database is not worth a second replay
        query += f"AND datname IN ({', '.join(map(literal, plan['databases']))})"
    rows = (row.split("|") for row in copy.sql(f"{query};").split())
    return [(int(oid), gone == "t") for oid, gone in rows]


def _lsn_before_drop(copy: Copy, oid: int) -> str | None:
    """Return the position of the last record before the one that removes a database's files."""
    ends = {timeline: lsn >> SEGMENT_BITS for timeline, lsn in history_rows(copy.sql(HISTORY))}
    last, plan = ends[max(ends)], copy.plan()
    programs = f"/usr/lib/postgresql/{plan['version']}/bin"
    for number in range(last, plan["consistent"] - 1, -1)[:SOUGHT_SEGMENTS]:
        # The history also lists the timelines of the failovers that followed the target.
        timeline = min((one for one, end in ends.items() if number < end), default=max(ends))
        segment = f"{timeline:08X}{number // 256:08X}{number % 256:08X}"
        output = engine.execute(copy.name, "sh", "-euc", DUMP_SEGMENT, "sh", segment, programs)
        if found := re.search(rf"prev (\w+/\w+), desc: DROP .*/{oid}\b", output):
            return found[1]
        if not WALDUMP_END.search(output):
            raise CitadelleError(
                f"Le rejeu a atteint un DROP DATABASE, et le segment {segment} n'a pas pu être lu "
                f"({output.strip()[-200:]}). Relancez la restauration, vers un instant antérieur."
            )
    return None  # this DROP was interrupted long before the target
