"""Access a backup repository's volumes from one-off containers, even while the cluster is down."""

from __future__ import annotations

import json
from dataclasses import dataclass
from datetime import datetime
from typing import cast

from citadelle import pki
from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import pgbackrest
from citadelle.clients.oneoff.confined import Confined, Mount, Tmpfs, Volume
from citadelle.clients.patroni import Patroni
from citadelle.clients.repository_records import Survey
from citadelle.deploy import delivery, images
from citadelle.deploy.images import image_build
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import COPY, UID, Container, Role
from citadelle.shared.repository_layout import REPOSITORY_PATH


class UnusableError(CitadelleError):
    """Nothing can be restored from a repository with the keys of .env."""


@dataclass(frozen=True)
class Source:
    """The cluster's repository, or a ``temporary`` one that holds an export for a side copy."""

    cluster: Cluster
    temporary: bool = False

    @property
    def node(self) -> str:
        """The backup node whose machine hosts the repository."""
        return self.cluster.topology.backup[0]

    @property
    def volumes(self) -> dict[str, str]:
        """The repository's volumes, by their folder in the repository."""
        own = f"{self.node}-{COPY}-{{}}" if self.temporary else f"{{}}-{self.node}"
        return {
            part: self.cluster.topology.there(f"{self.cluster.name}_{own.format(part)}", self.node)
            for part in ("archive", "backup")
        }

    @property
    def read_only(self) -> list[Volume]:
        """The read-only mounts of the repository and of its encryption key."""
        key = Volume(
            f"{self.cluster.name}_conf-{self.node}-{COPY}", "/etc/citadelle", read_only=True
        )
        return [key, *self._mounts(read_only=True)]

    def _mounts(self, *, read_only: bool) -> list[Volume]:
        return [
            Volume(name, f"{REPOSITORY_PATH}/{part}", read_only)
            for part, name in self.volumes.items()
        ]

    def _image(self, stage: str) -> str:
        return self.cluster.topology.there(images.name(self.cluster.topology, stage), self.node)

    def prepare(self, steps: Steps) -> None:
        """Provide the images and the key needed to read it, without touching any container."""
        cluster = self.cluster
        backups.require(cluster.topology)
        pki.require_own(cluster)
        image_build.fetch_running(cluster, steps)
        image_build.build(cluster, steps)
        image_build.send(cluster, steps)
        reader = Container(f"{self.node}-{COPY}", Role.COPY, self.node)
        delivery.deliver(cluster, images.name(cluster.topology, "pod"), [reader])

    def reader(self) -> Confined:
        """Return a container that reads the repository. The engine does not log its output."""
        mounts: list[Mount] = [*self.read_only, Tmpfs()]
        return Confined(self._image("pg"), user="postgres", mounts=mounts, logged=False)

    def writer(self, *more: Volume, stage: str = "pg") -> Confined:
        """Return a container without the key that writes files readable by PostgreSQL's group."""
        user = f"{UID[Role.MIRROR]}:{UID[Role.PG]}"
        mounts: list[Mount] = [*self._mounts(read_only=False), Tmpfs(), *more]
        return Confined(self._image(stage), user=user, mounts=mounts)

    def survey(
        self,
        to: datetime | None = None,
        *,
        fallback: bool = True,
        timeline: int = 0,
        only: str = "",
    ) -> Survey:
        """Return the state, with a ``plan`` or a ``refusal`` (docker/backup/restore/planner.py)."""
        wanted: dict[str, object] = {
            "target": to.timestamp() if to else None,
            "fallback": fallback,
            "timeline": timeline,
            "leader": self.leader(),
        }
        if only:
            wanted["only"] = {"databases": [only], "superuser": self.cluster.settings.postgres_user}
        argv = (*pgbackrest.program("restore/planner"), json.dumps(wanted))
        answer = json.loads(self.reader().run(*argv, seconds=pgbackrest.READ_SECONDS))
        if "other_key" in answer:
            raise UnusableError(answer["other_key"])
        return cast("Survey", answer)

    def leader(self) -> int:
        """Return the timeline of the leader that archives to this repository, or 0 if none does."""
        patroni = Patroni(self.cluster)
        leader = None if self.temporary else patroni.leader()
        return int(patroni.state(leader).get("timeline") or 0) if leader else 0

    def is_empty(self) -> bool:
        """Tell whether backup.info is missing, as in a new or partly copied repository."""
        found = self.writer().run("find", REPOSITORY_PATH, "-maxdepth", "3", "-name", "backup.info")
        return not found.strip()
