"""Test a cluster on three machines from its first start, as its operator and clients see it."""

from __future__ import annotations

import json
import shlex
import socket
import time
from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import psycopg
import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.prometheus import Prometheus
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.lab.wire.canaries import PROXY_V2, Canaries
from citadelle.model.cluster import Cluster
from citadelle.model.network import flows
from citadelle.recovery.restore import in_place
from citadelle.recovery.restore.copies import Request
from tests import operator
from tests.machines import _wire
from tests.machines._cluster import BACK_SECONDS, STEADY_SECONDS, invoke
from tests.machines._laboratory import OPERATOR, Laboratory

SSH_PORT = 22
# A machine on the same network answers, or refuses, within milliseconds.
LOOK_SECONDS = 3


def test_status_over_ssh_is_healthy(cluster: Cluster) -> None:
    seen = json.loads(invoke(cluster, "status", "--json"))

    assert (seen["healthy"], seen["silent_machines"]) == (True, [])


def test_no_node_has_the_workstation_s_proxies(cluster):
    """Health checks would otherwise send their localhost requests to the proxy."""
    assert "proxy.invalid" not in engine.described("container", *owned(cluster, "container"))


def test_postgresql_sees_the_address_of_a_remote_client(cluster: Cluster) -> None:
    with connect.connection(cluster, "rw") as connection:
        row = connection.execute("SELECT host(inet_client_addr())").fetchone()

    assert row == (str(OPERATOR),)


def test_supervision_reads_every_machine(cluster: Cluster) -> None:
    """Prometheus reads every target with its metrics certificate, and serves the live page."""
    prometheus = Prometheus(cluster)

    def silent() -> str | None:
        try:
            down = prometheus.query("up == 0")
        except CitadelleError as error:
            return str(error)
        return ", ".join(f"{row['job']} de {row['instance']}" for row in down) or None

    wait_until(silent, "Toutes les sources", BACK_SECONDS)
    assert {row["machine"] for row in prometheus.query("up")} == {"srv1", "srv2", "srv3"}
    assert "data-primaire" in prometheus.ask("/user/").text


def test_data_come_back_from_another_machine(cluster: Cluster) -> None:
    """The test restores one table from a side copy, then the whole cluster in place."""
    with connect.connection(cluster, "rw") as connection:
        connection.execute("CREATE TABLE lits AS SELECT 1 AS numero")
        time.sleep(1)  # the restore target is given in whole seconds
        before = datetime.now(UTC)
        time.sleep(1)
        connection.execute("DROP TABLE lits")
    wanted = ("--to", f"{before.astimezone(ZoneInfo(cluster.settings.time_zone)):%H:%M:%S}")
    invoke(cluster, "restore", "--aside", *wanted)
    with operator.started(cluster.home, "restore.tunnel") as opened:
        opened.until("psql ")
        place, password = (
            shlex.split(opened.said.splitlines()[-1])[1],
            cluster.settings.app_password,
        )
        with psycopg.connect(place, password=password.reveal()) as copy:
            assert copy.execute("SELECT numero FROM lits").fetchone() == (1,)
    invoke(cluster, "restore.drop", "restore", "--aside", *wanted, "--table", "public.lits")
    in_place.run(cluster, Request(), lambda _: None, Steps())

    with connect.connection(cluster, "rw") as connection:
        assert connection.execute("SELECT numero FROM lits").fetchone() == (1,)
    invoke(cluster, "restore.forget", "--yes")  # a later module restores the cluster again


def test_audit(cluster: Cluster) -> None:
    """Each control must inspect the machine that hosts its component."""
    invoke(cluster, "audit")


def test_internal_ports_are_closed(cluster: Cluster) -> None:
    """Docker's published ports bypass the machine's firewall, so the pods filter their callers."""
    s = cluster.settings
    ports = (s.etcd_client_port, s.etcd_peer_port, s.pg_port, s.patroni_rest_port)
    for port in (*ports, s.backup_agent_port):
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((cluster.topology.machine("pg2").address, port), LOOK_SECONDS)


@pytest.mark.parametrize("container", ["etcd1", "pg1", "pgbouncer1"])
def test_pods_do_not_call_out(cluster: Cluster, container: str) -> None:
    """The pods' network is routed to other machines, but they may reach only the cluster's."""
    call = f"timeout {LOOK_SECONDS} bash -c 'exec 3<>/dev/tcp/{OPERATOR}/22' 2>&1 || true"
    said = engine.execute(cluster.topology.container(container), "bash", "-c", call)

    assert "No route to host" in said


def test_only_encrypted_flows_of_the_table(
    lab: Laboratory, cluster: Cluster, tmp_path: Path
) -> None:
    """The traffic between machines must show no unlisted port, secret or PROXY header."""
    path, ports = tmp_path / "lan.pcap", flows.ports(cluster.topology) | {SSH_PORT}
    with _wire.captured(lab.switch.pid, path):
        for entrance in ("pooled", "rw"):
            with running(cluster, LoadPlan(threads=2, path=entrance, kept=False, rate=20)) as load:
                load.wait(STEADY_SECONDS)
        with socket.create_connection((str(lab.hosts["srv1"].address), SSH_PORT)) as witness:
            assert witness.recv(4) == b"SSH-"
    data, seen = path.read_bytes(), _wire.streams(path, ports)
    needles = Canaries(
        {name: s.reveal().encode() for name, s in cluster.settings.secrets().items()}
    )

    assert b"SSH-2.0" in data  # the capture does show clear text
    assert {s.ends.server_port for s in seen} - ports == set()
    assert [(s.ends, s.up.first) for s in seen if _wire.in_clear(s)] == []
    assert needles.labels(data) == set()
    assert PROXY_V2 not in data
