"""Data brought back from the repository by a PostgreSQL of their own, which archives nothing.

Beside the cluster it reads the repository's own volumes, and cannot write them; no network leads
from it to the cluster, nor from the cluster to it. In a PostgreSQL's place it uses that pod's way
to the repository, on whatever machine that is.
"""

from __future__ import annotations

import json
import textwrap
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

from citadelle.backup import repository
from citadelle.backup.source import Source
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import engine, jobs, pgbackrest, postgres
from citadelle.clients.confined import Confined, Tmpfs, Volume, labels, owned
from citadelle.deploy import images
from citadelle.machines import data_volumes
from citadelle.machines.data_volumes import DATA
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from citadelle.recovery.restore import target
from citadelle.recovery.restore.target import Plan

PRIVATE = ("/tmp", "/run/postgresql")  # noqa: S108  # in the container's own memory
# Where docker/backup/restore.py records how far it is.
FOLDER = f"{DATA}/restauration"
FRESH = f"rm -rf {FOLDER}; install -d -m 700 -o {UID[Role.COPY]} {FOLDER}"
RESTORED, REPLAYED = "Données rendues par le dépôt", "WAL rejoué"
# A shutdown checkpoint.
STOP_SECONDS = 3600
LAST_REPLAYED = "SELECT extract(epoch FROM pg_last_xact_replay_timestamp());"


class FailedError(CitadelleError):
    """This restore cannot reach its target: going on with it is of no use."""


@dataclass(frozen=True)
class Request:
    """A moment, None for the latest, as it was typed; and the export to read, if any."""

    to: datetime | None = None
    typed: str = ""
    export: Path | None = None
    # The database that will take the place of today's.
    base: str = ""
    # The operator's choice; 0: the cluster's.
    timeline: int = 0

    @property
    def identity(self) -> str:
        """What « the same command » is: « il y a 10 minutes » then keeps its first meaning."""
        moment = self.typed or str(self.to or "dernier")
        more = (("from", self.export), ("base", self.base), ("timeline", self.timeline))
        return f'--to "{moment}"' + "".join(f" --{name} {value}" for name, value in more if value)


@dataclass(frozen=True)
class Copy:
    """One copy: its container, its data's volume, and the network from which people may enter.

    ``pod`` is the PostgreSQL node whose place it takes; none beside the cluster.
    """

    cluster: Cluster
    name: str
    volume: str
    network: str = "none"
    pod: str = ""
    # It reads the temporary repository of an export.
    exported: bool = False

    @property
    def source(self) -> Source:
        """The repository that it reads."""
        return Source(self.cluster, self.exported)

    @property
    def image(self) -> str:
        """Its image, on its machine."""
        topology = self.cluster.topology
        return topology.there(images.name(topology, "pg"), self.pod or topology.backup[0])

    def _confined(self) -> Confined:
        of_pod = [Volume(f"{self.cluster.name}_conf-{self.pod}", "/etc/citadelle", read_only=True)]
        return Confined(
            self.image,
            network=self.network,
            user="postgres",
            mounts=[
                *(of_pod if self.pod else self.source.read_only),
                Volume(self.volume, DATA),
                *(Tmpfs(place, UID[Role.COPY]) for place in PRIVATE),
            ],
            shm_mb=self.cluster.settings.pg_shm_mb,
            processes=128,
            memory_mb=self.cluster.settings.pg_memory_mb,
        )

    def refuse_full(self, size: int, advice: str) -> None:
        """Raise CitadelleError when its volume has no room for so many bytes."""
        data_volumes.refuse_full(self.image, self.volume, size, advice)

    def start(self, plan: Plan, request: str = "", *, fresh: bool = True) -> None:
        """Start restoring, in a container that outlives this command; not ``fresh``, go on."""
        self._remove("container", self.name)
        if fresh:
            data_volumes.run(self.image, self.volume, FRESH)
        marks = {"copy": "", "request": request, "plan": json.dumps(plan)}
        # SIGINT: whoever is connected is cut, the data are left whole.
        server = replace(
            self._confined(), stop_signal="SIGINT", labels=labels(self.cluster, **marks)
        )
        if not self.pod and self.network != "none":
            server = replace(server, ports=[f"127.0.0.1::{self.cluster.settings.pg_port}"])
        argv = [*pgbackrest.program("restore"), json.dumps(plan)]
        closed = ["--listen-addresses="] if self.pod else []
        server.detach(self.name, *argv, *closed)

    def request(self) -> str | None:
        """Return what its container was started for; None without one."""
        if self.name not in owned(self.cluster, "container", [engine.where(self.name)]):
            return None
        return self._label("request")

    def _label(self, name: str) -> str:
        return engine.containers.get(self.name).labels.get(name, "")

    def plan(self) -> Plan:
        """Return what its container follows."""
        return dict(json.loads(self._label("plan")))

    def running(self) -> bool:
        """Tell whether its container runs."""
        return engine.containers.get(self.name).running

    def resume(self) -> None:
        """Go on with the restore that an earlier command started, unless it runs or has failed."""
        plan = self.plan()
        moment = repository.shown(
            datetime.fromtimestamp(plan["moment"], UTC), self.cluster.settings
        )
        console.print(f"Reprise de la restauration déjà commencée, au {moment}.")
        if self.running():
            return
        with jobs.logged(self.name) as rows:
            end = jobs.watch(rows, lambda _: None)
        if not end.get("error") or end["outage"]:
            self.start(plan, self._label("request"), fresh=False)

    def wait(self, steps: Steps) -> jobs.Row:
        """Show how far it is, until PostgreSQL serves data that have reached their target.

        Raises:
            FailedError: naming what is lacking, and the last moment that can be had.
            CitadelleError: when it was cut off, and can be resumed.
        """
        with jobs.logged(self.name, follow=True) as rows:
            for title, until in ((RESTORED, "wal"), (REPLAYED, "")):
                with steps.step(title) as tell:
                    self._refuse_failed(row := jobs.watch(rows, tell, until))
        return row

    def _refuse_failed(self, row: jobs.Row) -> None:
        if not row or row.get("outage"):
            reason = row.get("error", f"plus de nouvelles de son conteneur ({self.name})")
            raise CitadelleError(f"Restauration interrompue : {reason}. La même commande reprend.")
        if row.get("error"):
            reason = textwrap.shorten(row["error"], 400, placeholder="…")
            raise FailedError(target.failure(reason, row["reached"], self.cluster.settings))

    def last_write(self) -> datetime | None:
        """Return when the last transaction that was replayed had been committed, if one was."""
        said = self.sql(LAST_REPLAYED).strip()
        return datetime.fromtimestamp(float(said), UTC) if said else None

    def tell_last_write(self) -> None:
        """Say up to when the data have come back: the repository may not have had more."""
        if last := self.last_write():
            console.print(
                f"Dernière écriture revenue : {repository.shown(last, self.cluster.settings)}."
            )

    def remove(self) -> None:
        """Remove it whole; of a PostgreSQL's place, only what it ran in."""
        self._remove("container", self.name)
        if not self.pod:
            self._remove("volume", self.volume)
            for volume in self.source.volumes.values() if self.exported else ():
                self._remove("volume", volume)
            self._remove("network", self.network)

    def _remove(self, kind: str, name: str) -> None:
        if name in owned(self.cluster, kind, [engine.where(name)]):
            engine.remove(kind, name)

    def sql(
        self, sql: str, database: str = "postgres", user: str = "", *, seconds: float = 60
    ) -> str:
        """Run SQL and return its rows, unaligned, one per line; as the superuser by default.

        An application's tables are read as the application: their code runs with its rights.
        """
        argv = postgres.psql_argv(self.cluster.topology, database=database)
        argv += [f"--username={user}"] if user else []
        argv += ["--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1", "--file=-"]
        return engine.execute(self.name, *argv, stdin=sql.encode(), seconds=seconds)

    def run(self, program: str, *arguments: str, seconds: float = 60) -> str:
        """Run a program on the data, as their owner, while no PostgreSQL does."""
        return self._confined().run(program, *arguments, seconds=seconds)

    def stop(self) -> None:
        """Stop PostgreSQL cleanly."""
        engine.containers.stop(self.name, grace=STOP_SECONDS)
