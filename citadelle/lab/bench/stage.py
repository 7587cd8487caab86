"""What the measures need and the cluster has not: a client, a bare HAProxy, pgbench's tables.

Both containers end by themselves after ``LIFE_SECONDS``: even a killed command leaves nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import Confined, Tmpfs, labels
from citadelle.deploy import compose, render
from citadelle.lab.bench.workloads import SCALE
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import UID, Role

# Longer than any run: rounds of minutes, a few dozen of them.
LIFE_SECONDS = 4 * 3600
START_SECONDS = 20.0
# Filling pgbench's tables writes 75 MB, to two nodes.
TABLES_SECONDS = 120
EXISTING = """SELECT to_regclass('pgbench_' || name) AS found
FROM unnest('{accounts,branches,history,tellers}'::text[]) AS name"""
CONFIGURATION = "/tmp/haproxy.cfg"  # noqa: S108  # a tmpfs of this container


class Client:
    """The container that runs pgbench and psql; one serves the whole run, so it has one cgroup."""

    def __init__(self, name: str) -> None:
        self.name = name

    def pgbench(self, *argv: str, seconds: float) -> str:
        """Run pgbench and return its output."""
        return engine.execute(self.name, "pgbench", *argv, seconds=seconds)

    def psql(self, target: str, script: str, seconds: float) -> str:
        """Run a script with psql and return its output; the first error ends it."""
        argv = ("psql", "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1", target)
        return engine.execute(self.name, *argv, stdin=script.encode(), seconds=seconds)


@contextmanager
def client_container(cluster: Cluster) -> Iterator[Client]:
    """Start the client, and remove it whatever happens."""
    compose.ensure(cluster)
    name = cluster.topology.container("bench")
    engine.containers.remove(name)
    compose.project(cluster).spawn(
        cluster.topology.service("tools"), name, "sleep", str(LIFE_SECONDS)
    )
    try:
        yield Client(name)
    finally:
        engine.containers.remove(name)


@contextmanager
def bare_haproxy(cluster: Cluster, leader: str) -> Iterator[str]:
    """Start one HAProxy in plain TCP mode in front of the primary, and yield its address.

    It has the same image and networks as a load balancer, and publishes no port.
    """
    name = cluster.topology.container("bench-haproxy")
    engine.containers.remove(name)
    try:
        _confined(cluster, name).spawn("sleep", str(LIFE_SECONDS))
        engine.networks.connect(f"{cluster.name}_pg", name)
        text = configuration(cluster.topology, leader)
        engine.execute(name, "sh", "-c", f"cat > {CONFIGURATION}", stdin=text.encode())
        engine.spawn(name, "haproxy", "-db", "-f", CONFIGURATION)
        address = engine.containers.get(name).addresses[f"{cluster.name}_front"]
        listener = f"TCP:{address}:{cluster.settings.haproxy_rw_port},retry=100,interval=0.1"
        engine.execute(name, "socat", "-u", "/dev/null", listener, seconds=START_SECONDS)
        yield address
    finally:
        engine.containers.remove(name)


def configuration(topology: Topology, leader: str) -> str:
    """Return the bare HAProxy's configuration: no TLS, no secret."""
    return render.template(
        "bench/haproxy.cfg.j2",
        s=topology.settings,
        node=leader,
        address=topology.address(leader, "pg"),
    )


@contextmanager
def tables(client: Client, target: str) -> Iterator[None]:
    """Create pgbench's tables, and drop them whatever happens."""
    if "pgbench_" in client.psql(target, EXISTING, TABLES_SECONDS):
        raise CitadelleError(
            "La base a déjà des tables pgbench_…, que la mesure effacerait : renommez-les, ou "
            "supprimez-les si elles restent d'une mesure interrompue (« invoke psql »)."
        )
    drop = ("--initialize", "--init-steps=d", target)
    client.pgbench("--initialize", f"--scale={SCALE}", target, seconds=TABLES_SECONDS)
    try:
        yield
    finally:
        client.pgbench(*drop, seconds=TABLES_SECONDS)


def _confined(cluster: Cluster, name: str) -> Confined:
    """Return a container without any capability, on the applications' network."""
    image = cluster.topology.there(compose.image(cluster, "haproxy"), "tools")
    return Confined(
        image,
        f"{cluster.name}_front",
        "haproxy",
        name=name,
        processes=64,
        labels=labels(cluster),
        mounts=[Tmpfs(owner=UID[Role.HAPROXY])],
    )
