"""Flood the cluster from one address while legitimate clients write."""

from __future__ import annotations

import contextlib
import itertools
import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import psycopg

from citadelle.clients import connect
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.confined import Confined
from tests.laboratory import ETCD, HAPROXY, PG, PGBOUNCER, WATCH

SCRIPT = Path(__file__).with_name("_attack.py")
# The attack modes and their durations in seconds. Listeners close these two at once, and the
# attacker reconnects immediately.
BRIEF = {"inintelligible": 8, "annulation": 8}
# The other modes keep their connections for longer than any listener's timeout (10 s). The last
# one also needs time for its TLS handshakes, or a listener without a timeout would go unnoticed.
MODES = {"muet": 17, "tls-inachevé": 17, "sans-mot-de-passe": 30} | BRIEF
# This mode tries wrong passwords on the administration page, over this many connections.
GUESSING, GUESSERS = "mauvais-mot-de-passe", 8
SECONDS = MODES | {GUESSING: 7}
# Thousands of TLS handshakes would exhaust the attacker rather than the listener. Internal
# listeners refuse them at once, since the attacker has no certificate.
HANDSHAKES, REFUSED_HANDSHAKES = 100, 20
# On internal listeners, the attacker reconnects after this pause. Otherwise the flood would end
# early, and a cluster that it had blocked could recover unnoticed.
REST_SECONDS = 3.0
# The first attacker's address is above those of the nodes and those that the engine assigns. Each
# mode has its own, because an attack counts against its address for a while.
ATTACKER_HOST = 200
# The number of concurrent clients that measure the query rate.
CLIENTS = 4
# The pause between two writes of a legitimate client.
PAUSE_SECONDS = 0.05
# How long a writer may take to end its last write.
END_SECONDS = 30.0


@dataclass(frozen=True)
class Listener:
    """One listener under attack: how many connections are tried, and how many one address gets."""

    name: str
    node: str
    port: int
    count: int
    limit: int
    https: bool = False
    network: str = "front"


def listeners(topology: Topology) -> list[Listener]:
    """Return the published and internal listeners, each to be flooded well past its limit."""
    return [*_published(topology), *_inner(topology)]


def _published(topology: Topology) -> list[Listener]:
    s = topology.settings
    direct = topology.direct_per_address + s.spare_connections
    pooled = s.pgbouncer_clients_per_address
    rows = [
        *(Listener(f"rw@{n}", n, s.haproxy_rw_port, 2 * direct, direct) for n in HAPROXY),
        *(Listener(f"ro@{n}", n, s.haproxy_ro_port, 2 * direct, direct) for n in HAPROXY),
        *(Listener(f"admin@{n}", n, s.haproxy_admin_port, 30, 10, https=True) for n in HAPROXY),
        *(Listener(f"pooled@{n}", n, s.pgbouncer_port, pooled + 100, pooled) for n in PGBOUNCER),
        *(Listener(f"watch@{n}", n, s.watch_port, 60, 20, https=True) for n in WATCH),
    ]
    return list(rows)


def _inner(topology: Topology) -> list[Listener]:
    """Return the listeners on the networks between nodes.

    Without a limit, 200 connections fill a pod's REST guard (its maxconn), and twice
    max_connections uses all the processes that a postmaster will start.
    """
    s = topology.settings
    rows = [
        *(("postgresql", n, "pg", s.pg_port, 700, 110) for n in PG),
        *(("rest", n, "pg", s.patroni_rest_port, 400, 30) for n in PG),
        *(("tunnel", n, "pg", s.gateway_port, 100, 30) for n in PG),
        *(("etcd-client", n, "dcs", s.etcd_client_port, 100, 30) for n in ETCD),
        *(("etcd-peer", n, "dcs", s.etcd_peer_port, 100, 10) for n in ETCD),
    ]
    return [
        Listener(f"{name}@{n}", n, port, count, limit, name != "postgresql", network)
        for name, n, network, port, count, limit in rows
    ]


def attack(cluster: Cluster, mode: str, only: str = "") -> dict[str, dict[str, Any]]:
    """Flood every listener, or ``only`` one, and return the measurements by listener name."""
    targets: dict[str, list[dict[str, Any]]] = {}
    for listener in listeners(cluster.topology):
        if only in ("", listener.name):
            targets.setdefault(listener.network, []).append(
                _target(cluster.topology, mode, listener)
            )
    with ThreadPoolExecutor(len(targets)) as pool:
        flooded = pool.map(lambda item: run(cluster, mode, *item), targets.items())
        return {row["name"]: row for rows in flooded for row in rows}


def attacker(topology: Topology, mode: str, network: str = "front") -> IPv4Address:
    """Return the source address of an attack mode on a network."""
    return topology.subnets[network][ATTACKER_HOST + list(SECONDS).index(mode)]


def guess(cluster: Cluster, balancer: str) -> None:
    """Try wrong passwords at a load balancer's administration page, in a row."""
    (page,) = [
        listener for listener in listeners(cluster.topology) if listener.name == f"admin@{balancer}"
    ]
    # The user must exist, because the page hashes no password for an unknown one.
    known = {"user": cluster.settings.haproxy_admin_user}
    target = _target(cluster.topology, GUESSING, page) | {"count": GUESSERS, "rest": 0.0} | known
    run(cluster, GUESSING, "front", [target])


def queries(cluster: Cluster, balancer: str, seconds: float) -> float:
    """Return how many short queries a second a few clients get through one load balancer."""
    entrance = cluster.topology.endpoint("rw", balancer)
    place = {"host": entrance.host, "port": entrance.port}
    end = time.monotonic() + seconds

    def ask(_: int) -> int:
        done = 0
        with psycopg.connect(**connect.parameters(cluster, "rw") | place) as connection:
            while time.monotonic() < end:
                connection.execute("SELECT 1")
                done += 1
        return done

    with ThreadPoolExecutor(CLIENTS) as pool:
        return sum(pool.map(ask, range(CLIENTS))) / seconds


def _target(topology: Topology, mode: str, listener: Listener) -> dict[str, Any]:
    """Return one listener as the attacker's orders describe it."""
    inner = listener.network != "front"
    handshakes = REFUSED_HANDSHAKES if inner else HANDSHAKES
    again = 0.0 if mode in BRIEF else None
    return {
        "name": listener.name,
        "host": str(topology.address(listener.node, listener.network)),
        "port": listener.port,
        "count": min(listener.count, handshakes) if mode == "sans-mot-de-passe" else listener.count,
        "https": listener.https,
        "rest": REST_SECONDS if inner else again,
        "user": topology.settings.app_user,
    }


def run(cluster: Cluster, mode: str, network: str, targets: list[dict[str, Any]]) -> list[Any]:
    """Run one attacker on a network, and return its measurements for each target."""
    orders = {"mode": mode, "seconds": SECONDS[mode], "targets": targets}
    # A real attacker has separate CPUs, so this one gets less than the cluster's share of 1024.
    bounds = ("--ulimit=nofile=8192", "--cpu-shares=128")
    options = (f"--ip={attacker(cluster.topology, mode, network)}", *bounds)
    image = images.name(cluster.topology, "tools")
    machine = Confined(image, f"{cluster.name}_{network}", options=options)
    said = machine.run("python3", "-", json.dumps(orders), stdin=SCRIPT.read_bytes(), seconds=120)
    return list(json.loads(said))


@dataclass
class Writer:
    """A legitimate client that keeps writing, on one connection or on a new one each time."""

    cluster: Cluster
    service: str
    kept: bool
    began: float = 0.0
    ended: float = 0.0
    written: list[float] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    over: threading.Event = field(default_factory=threading.Event)

    def __post_init__(self) -> None:
        # A daemon thread lets pytest exit even if a write never ends.
        self._thread = threading.Thread(target=self._run, daemon=True)

    def start(self) -> None:
        """Start writing in a thread."""
        self.began = time.monotonic()
        self._thread.start()

    def stop(self) -> None:
        """Tell the thread not to begin another write."""
        self.ended = time.monotonic()
        self.over.set()

    def join(self) -> None:
        """Wait for the last write, but not for ever: see :meth:`stuck`."""
        self._thread.join(END_SECONDS)

    def stuck(self) -> bool:
        """Tell whether the last write has still not ended."""
        return self._thread.is_alive()

    def _run(self) -> None:
        """Write until stopped, recording each error and continuing after it."""
        while not self.over.is_set():
            try:
                with connect.connection(self.cluster, self.service) as connection:
                    self._write(connection)
            except psycopg.Error as error:
                self.errors.append(str(error).strip().splitlines()[0])

    def _write(self, connection: psycopg.Connection[Any]) -> None:
        while not self.over.is_set():
            connection.execute("INSERT INTO citadelle_flot VALUES (now())")
            self.written.append(time.monotonic())
            self.over.wait(PAUSE_SECONDS)
            if not self.kept:
                return

    def longest_gap(self) -> float:
        """Return the longest time without an acknowledged write, in seconds.

        The times before the first write and after the last count too, as writes may never resume.
        """
        moments = [self.began, *self.written, self.ended]
        return max(after - before for before, after in itertools.pairwise(moments))


def under_load(cluster: Cluster, mode: str) -> tuple[dict[str, Any], list[Writer]]:
    """Flood the cluster while legitimate clients write from another address."""
    with writing(cluster) as writers:
        return attack(cluster, mode), writers


@contextlib.contextmanager
def writing(cluster: Cluster) -> Iterator[list[Writer]]:
    """Have legitimate clients write during the block, directly and through the pooler."""
    writers = [
        Writer(cluster, "pooled", kept=True),
        Writer(cluster, "pooled", kept=False),
        Writer(cluster, "rw", kept=True),
        Writer(cluster, "rw", kept=False),
    ]
    with connect.connection(cluster, "rw") as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS citadelle_flot (at timestamptz)")
    for writer in writers:
        writer.start()
    try:
        yield writers
    finally:
        for writer in writers:
            writer.stop()
        for writer in writers:
            writer.join()
