"""Wait until exactly one machine holds the virtual IP address, and it leads to the primary."""

from __future__ import annotations

import psycopg

from citadelle.base.progress import Steps, wait_until
from citadelle.clients import connect
from citadelle.deploy import containers
from citadelle.machines import vip
from citadelle.model.cluster import Cluster

# A VRRP election takes two seconds, and a busy machine needs ten to start a container.
VIP_SECONDS = 60


def wait_vip(cluster: Cluster, steps: Steps) -> None:
    """Wait until a write through the virtual IP address succeeds, if the cluster has one."""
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
        wait_until(missing, "Adresse virtuelle", VIP_SECONDS, advice)
