"""Run the operator's tools beside the first PostgreSQL node whose machine is reachable."""

from __future__ import annotations

import dataclasses

from citadelle.base.errors import CitadelleError
from citadelle.deploy import compose, containers, delivery
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import OPERATOR, TOOLS


def tools_command(cluster: Cluster, *argv: str, terminal: bool) -> list[str]:
    """Return a command line that runs a program in a temporary tools container."""
    compose.ensure(cluster)
    found = _with_reachable_tools(cluster)
    return compose.project(found).run_command(
        found.topology.service(TOOLS), *argv, terminal=terminal
    )


def _with_reachable_tools(cluster: Cluster) -> Cluster:
    """Return the cluster with its tools on the first reachable machine that has a PostgreSQL.

    Raises:
        CitadelleError: when there is no such machine.
    """
    silent = containers.unreachable(cluster, cluster.pg)
    if cluster.pg[0] not in silent:
        return cluster
    if not (left := [node for node in cluster.pg if node not in silent]):
        raise CitadelleError("Aucune machine de PostgreSQL ne répond : voir « invoke status ».")
    return with_tools_beside(cluster, left[0])


def with_tools_beside(cluster: Cluster, node: str) -> Cluster:
    """Deliver the tools' files to a node's machine; return the cluster with its tools there."""
    if cluster.topology.machine(node) == cluster.topology.machine(TOOLS):
        return cluster
    topology = dataclasses.replace(cluster.topology, tools_on=cluster.topology.machine(node))
    found = dataclasses.replace(cluster, topology=topology)
    delivery.deliver(found, compose.image(cluster, "pod"), [OPERATOR])
    return found
