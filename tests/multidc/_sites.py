"""Helpers that list the nodes of each datacentre and observe them as a client."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg

from citadelle.apply.components import readiness
from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.clients.patroni import Member, Patroni
from citadelle.lab.faults import containers
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.load.result import Result
from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.operator import change_env, invoke

# HAProxy checks every second and needs two results; Patroni loops every two seconds.
NOTICED_SECONDS = 30.0
# This covers the lease's expiry and an election on a busy machine.
TAKEOVER_SECONDS = 60.0
# Several seconds are counted, because the last may be empty while the load is stopping.
LAST_SECONDS = 4


class Sites:
    """A view of the cluster by datacentre, with methods to kill nodes and restart them."""

    def __init__(self, arena: Cluster) -> None:
        self.arena = arena
        self.field = FaultContext(arena)
        self.patroni = Patroni(arena)
        [self.remote] = [node for node in PG if arena.topology.is_remote(node)]

    def members(self) -> dict[str, Member]:
        """Return what Patroni knows of each node."""
        return {member.name: member for member in self.patroni.members()}

    def synchronous(self) -> set[str]:
        """Return the synchronous standbys, as etcd's ``/sync`` has them."""
        return {m.name for m in self.members().values() if m.role == "sync_standby"}

    def wait_synchronous(self, *nodes: str) -> None:
        """Wait until these are the synchronous standbys, and no other."""
        wait_until(
            lambda: None if self.synchronous() == set(nodes) else f"{self.members()}",
            f"Réplicas synchrones : {', '.join(nodes) or 'aucun'}",
            NOTICED_SECONDS,
        )

    def write(self, rows: int = 1) -> None:
        """Commit this many rows of one kilobyte each."""
        with connect.connection(self.arena, "rw") as rw:
            rw.execute("CREATE TABLE IF NOT EXISTS places (what text STORAGE EXTERNAL)")
            sql = "INSERT INTO places SELECT repeat(md5(random()::text), 32) FROM "
            rw.execute(sql + "generate_series(1, %s)", [rows])

    def reader(self, balancer: str) -> str | None:
        """Return the node that a new connection to 5001 reaches, or None if it fails.

        The node is identified by its address in PostgreSQL's listen_addresses.
        """
        topology = self.arena.topology
        point = topology.endpoint("ro", balancer)
        common = connect.parameters(self.arena, "ro")
        here = {"host": point.host, "port": str(point.port)}
        try:
            with psycopg.connect(**(common | here), autocommit=True) as client:
                row = client.execute("SHOW listen_addresses").fetchone()
        except psycopg.OperationalError:
            return None
        assert row is not None
        return next(node for node in PG if str(topology.address(node, "pg")) in row[0])

    def wait_reader(self, balancer: str, node: str | None) -> None:
        """Wait until a load balancer's port 5001 leads to ``node``, or to no node for None."""

        def missing() -> str | None:
            found = self.reader(balancer)
            return None if found == node else str(found)

        wait_until(missing, f"5001 de {balancer} vers {node}", NOTICED_SECONDS)

    def kill(self, *names: str) -> None:
        """Send SIGKILL to containers, which are not restarted."""
        containers.kill(self.field, *names)

    def revive(self) -> None:
        """Restart the killed containers, and wait until the cluster has settled."""
        containers.revive(self.field)
        readiness.wait_settled(self.arena)


def wait_primary(sites: Sites, node: str) -> None:
    """Wait until this node is the primary."""
    wait_until(
        lambda: None if sites.patroni.leader() == node else f"{sites.patroni.leader()}",
        f"{node} promu",
        TAKEOVER_SECONDS,
    )


def answered_last(result: Result) -> int:
    """Return how many requests of a load were answered in its last seconds."""
    return sum(second.answered for second in result.seconds[-LAST_SECONDS:])


def steady(seconds: float) -> None:
    """Let the load run for a while."""
    end = time.monotonic() + seconds
    wait_until(lambda: None if time.monotonic() > end else "charge", "Charge", 2 * seconds)


@contextmanager
def with_env(arena: Cluster, **variables: str) -> Iterator[Cluster]:
    """Apply these ``.env`` values with `certs up`, yield the cluster, then undo the change."""
    before = arena.home.env_file.read_text()
    change_env(arena.home, **variables)
    try:
        _apply(arena)
        yield Cluster.load(arena.home)
    finally:
        arena.home.env_file.write_text(before)
        _apply(arena)


def _apply(arena: Cluster) -> None:
    done = invoke(arena.home, "certs", "up")
    assert done.returncode == 0, done.stdout + done.stderr
