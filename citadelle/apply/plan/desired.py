"""Compute the desired state from .env, machines.yml, the certificates and this release."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import yaml

from citadelle.apply.record.change import Change
from citadelle.deploy import compose, delivery, reloadable, render
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

PARAMETER = re.compile(r"^([\w.]+) *= *(?:'(.*)'|(\S+))$", re.MULTILINE)


@dataclass(frozen=True)
class Desired:
    """The desired state: by container, digests of its files, startup files and definition."""

    topology: Topology
    files: Mapping[str, Mapping[str, str]]
    startup: Mapping[str, str]
    definitions: Mapping[str, str]
    # The content of build/compose.env.
    environment: Mapping[str, str]
    # Patroni's configuration in etcd, and the parameters of postgresql.base.conf.
    shared: Mapping[str, Any]
    parameters: Mapping[str, str]
    # The variables of .env that changed since they were last applied, by container concerned.
    causes: Mapping[str, tuple[Change, ...]] = field(default_factory=dict)

    def of(self, container: str) -> tuple[object, object]:
        """Return the digests of a container's files and definition, for comparison."""
        return self.files.get(container), self.definitions.get(container)


def of(cluster: Cluster, edition: str | None = None) -> Desired:
    """Return the desired state with the images of an edition, without querying the cluster."""
    topology = cluster.topology
    contents = {c: delivery.files(cluster, c) for c in topology.consumers}
    startup = {c.name: delivery.startup_digest(c.role, found) for c, found in contents.items()}
    environment = compose.wanted(cluster) | compose.image_tags(topology, edition)
    files = {c.name: found for c, found in contents.items()}
    text = files[topology.pg[0]][reloadable.PARAMETERS].decode()
    return Desired(
        topology,
        {
            name: {path: hashlib.sha256(data).hexdigest() for path, data in found.items()}
            for name, found in files.items()
        },
        startup,
        compose.definitions(topology, startup, environment),
        environment,
        yaml.safe_load(render.dynamic_configuration(topology)),
        {
            name: bare or re.sub(r"(['\\])\1", r"\1", quoted)
            for name, quoted, bare in PARAMETER.findall(text)
        },
    )
