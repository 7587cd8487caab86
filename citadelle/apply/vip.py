"""After a change: the virtual address has one holder, and leads to the primary."""

from __future__ import annotations

import psycopg

from citadelle.base.progress import Steps, wait_until
from citadelle.clients import connect
from citadelle.deploy import containers
from citadelle.machines import vip
from citadelle.model.cluster import Cluster

# An election takes two seconds; a busy machine starts a container in ten.
SECONDS = 60


def wait(cluster: Cluster, steps: Steps) -> None:
    """Wait until an application that knows no other host writes; nothing without an address."""
    topology = cluster.topology
    if not topology.vip:
        return
    alone = {"host": topology.vip, "port": cluster.settings.pgbouncer_port}

    def missing() -> str | None:
        if problem := vip.problem(topology, vip.holders(topology, containers.health(cluster))):
            return problem
        try:
            with psycopg.connect(**connect.parameters(cluster, "pooled") | alone) as connection:
                connection.execute(connect.WRITE)
        except psycopg.Error as error:
            return str(error).strip().splitlines()[0]
        return None

    advice = "Ce poste doit la joindre comme une application : voir docs/adresse-unique.md."
    with steps.step(f"Écriture par l'adresse virtuelle {topology.vip}"):
        wait_until(missing, "Adresse virtuelle", SECONDS, advice)
