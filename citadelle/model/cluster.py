"""Load a cluster from the ``.env``, ``machines.yml`` and ``databases.yml`` of its home."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from functools import partial

from citadelle.base.workspace import Home
from citadelle.model.catalog import catalog_file
from citadelle.model.env import env_file, keyring, migration, private_files, repository
from citadelle.model.parsing import text_files
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Inventory
from citadelle.model.validation import catalog_rules, inventory_rules


def validated_topology(settings: Settings, inventory: Inventory) -> Topology:
    """Build and validate the topology; raise CitadelleError with one contradiction per line."""
    topology = Topology(settings, inventory)
    text_files.refuse([*inventory_rules.errors(topology), *catalog_rules.errors(topology)])
    return topology


@dataclass(frozen=True)
class Cluster:
    """A cluster: its topology (settings and inventory) and its home directory."""

    topology: Topology
    home: Home

    def with_settings(self, **changes: object) -> Cluster:
        """Return a copy of the cluster with some settings changed; no file is written."""
        settings = dataclasses.replace(self.topology.settings, **changes)  # type: ignore[arg-type]  # as given
        return dataclasses.replace(
            self, topology=dataclasses.replace(self.topology, settings=settings)
        )

    def reloaded(self) -> Cluster:
        """Return the cluster as its files describe it now, with the same absent nodes."""
        topology = self.load(self.home).topology
        return Cluster(dataclasses.replace(topology, absence=self.topology.absence), self.home)

    @classmethod
    def load(cls, home: Home) -> Cluster:
        """Return the cluster of a home, as its files describe it now."""
        if keyring.exists(home):
            repository.refuse_conflicts(home)
        folder = migration.read(home)
        settings = env_file.parse(env_file.with_defaults(folder.values), folder.numbers)
        declared = catalog_file.parse(folder.databases, partial(private_files.read_setting, home))
        settings = dataclasses.replace(settings, declared=declared)
        return cls(validated_topology(settings, folder.inventory()), home)

    @property
    def settings(self) -> Settings:
        """The values of ``.env``."""
        return self.topology.settings

    @property
    def name(self) -> str:
        """The prefix of the names of its containers, networks and volumes."""
        return self.settings.cluster_name

    @property
    def etcd(self) -> tuple[str, ...]:
        """The members of etcd."""
        return self.topology.etcd

    @property
    def pg(self) -> tuple[str, ...]:
        """The PostgreSQL nodes."""
        return self.topology.pg

    @property
    def haproxy(self) -> tuple[str, ...]:
        """The load balancers."""
        return self.topology.haproxy

    @property
    def pgbouncer(self) -> tuple[str, ...]:
        """The poolers."""
        return self.topology.pgbouncer
