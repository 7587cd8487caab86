"""Read the CPU time of the cluster's containers from their cgroups.

The files are read on the host, because `docker exec` would add to the container's CPU time.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence

from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, ssh
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine

READ = shell.load(__file__, "cpu.sh")
# The two components that the benchmark adds to those of the cluster.
CLIENT, PLAIN = "client", "HAProxy simple"
# A component's name is a key of bench.json; these are shown under another.
LABELS = {"répartiteurs": "HAProxy"}


def components(topology: Topology, leader: str) -> dict[str, tuple[str, ...]]:
    """Return which containers make up each component, when this node is the primary."""
    replicas = tuple(node for node in topology.pg if node != leader)
    return {
        CLIENT: ("bench",),
        "PgBouncer": topology.pgbouncer,
        "répartiteurs": topology.haproxy,
        "passerelle": (f"{leader}-gw",),
        "primaire": (leader,),
        "réplicas": replicas,
        "etcd": topology.etcd,
    }


def read(machine: Machine, pids: Sequence[int], root: str = "") -> list[float]:
    """Return the time of these processes' containers since they started (µs)."""
    output = ssh.run(machine, shlex.join(["set", "--", root, *map(str, pids)]) + "\n" + READ)
    found = [float(line[4:]) for line in output.splitlines() if line.startswith("cpu ")]
    if len(found) != len(pids):
        raise CitadelleError(
            f"{machine.name} : le temps processeur des conteneurs ne se lit pas dans /proc et "
            "/sys/fs/cgroup (hidepid, ou un conteneur a redémarré). « invoke stress » s'en passe."
        )
    return found


class Meter:
    """Reads the CPU time of every component, before and after a measure."""

    def __init__(self, topology: Topology, parts: Mapping[str, tuple[str, ...]]) -> None:
        self.parts = parts
        self.pids: dict[Machine, dict[str, int]] = {}
        names = [name for some in parts.values() for name in some]
        found = [engine.containers.get(topology.container(name)) for name in names]
        if dead := [one.name for one in found if not one.running]:
            raise CitadelleError(
                f"Arrêtés : {', '.join(dead)}. La mesure demande un cluster entier."
            )
        for name, one in zip(names, found, strict=True):
            self.pids.setdefault(topology.container(name).machine, {})[name] = one.pid

    def read(self) -> dict[str, float]:
        """Return the time of each component (µs)."""
        used: dict[str, float] = {}
        for machine, pids in self.pids.items():
            used |= zip(pids, read(machine, [*pids.values()]), strict=True)
        return {part: sum(used[name] for name in names) for part, names in self.parts.items()}
