"""Where the operator's tools run: beside the first PostgreSQL whose machine answers."""

from __future__ import annotations

import dataclasses

from citadelle.base.errors import CitadelleError
from citadelle.deploy import compose, containers, delivery
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import OPERATOR, TOOLS


def command(cluster: Cluster, *argv: str, terminal: bool) -> list[str]:
    """Return a command line that runs a program there, in a container that goes with it."""
    compose.ensure(cluster)
    found = _placed(cluster)
    return compose.project(found).run_command(
        found.topology.service(TOOLS), *argv, terminal=terminal
    )


def _placed(cluster: Cluster) -> Cluster:
    """Return the cluster with its tools on a machine that answers, and their files there.

    Raises:
        CitadelleError: when none does that has a PostgreSQL.
    """
    silent = containers.silent(cluster, cluster.pg)
    if cluster.pg[0] not in silent:
        return cluster
    if not (left := [node for node in cluster.pg if node not in silent]):
        raise CitadelleError("Aucune machine de PostgreSQL ne répond : voir « invoke status ».")
    return beside(cluster, left[0])


def beside(cluster: Cluster, node: str) -> Cluster:
    """Return the cluster with its tools on a node's machine, and their files there."""
    if cluster.topology.machine(node) == cluster.topology.machine(TOOLS):
        return cluster
    topology = dataclasses.replace(cluster.topology, tools_on=cluster.topology.machine(node))
    found = dataclasses.replace(cluster, topology=topology)
    delivery.deliver(found, compose.image(cluster, "pod"), [OPERATOR])
    return found
