"""Test that a cluster on a recent Docker starts, fails over and passes the audit."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

import pytest

from citadelle.audit.runner import FAILURES, State
from tests.engine._bundles import TARGET, check_output, invoke
from tests.machine import Machine
from tests.probes import audit

# This script commits a row, kills the primary's pod, and reads the row back through the pooler.
FAILOVER = """
import psycopg
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import home
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster

cluster = Cluster.load(home())
with connect.connection(cluster, "pooled") as session:
    session.execute("CREATE TABLE kept AS SELECT 42 AS answer")
before = Patroni(cluster).require_leader()
engine.cli.docker("kill", *map(cluster.topology.container, (before, f"{before}-gw")))

def refused():
    try:
        connect.write(cluster, "pooled")
    except psycopg.Error as error:
        return str(error)
    return None if Patroni(cluster).leader() else "pas de primaire"

wait_until(refused, "Écriture sur le nouveau primaire", 180)
with connect.connection(cluster, "pooled") as session:
    (answer,) = session.execute("SELECT answer FROM kept").fetchone()
print(before, Patroni(cluster).require_leader(), answer)
"""


@pytest.fixture(scope="module")
def running(machine: Machine, installed: str) -> Iterator[str]:
    """Start the cluster with `invoke up`, and yield the command's output."""
    yield invoke(machine, "up")
    invoke(machine, "destroy", "--yes")


def test_up(machine: Machine, running: str) -> None:
    """The cluster starts from the bundle's images in containerd's store, and its plan is empty."""
    assert "io.containerd.snapshotter" in check_output(machine, "docker", "info")
    assert "Prêt en" in running
    assert "Image de base" not in running
    assert json.loads(invoke(machine, "plan", "--json"))["actions"] == []


@pytest.mark.parametrize("name", ["etcd1", "pg1", "pg1-gw", "haproxy1", "pgbouncer1"])
def test_open_files(machine: Machine, running: str, name: str) -> None:
    """The engine's default of 1,024 files is too low, since PgBouncer accepts 2,000 clients."""
    limits = check_output(machine, "docker", "exec", f"citadelle-{name}", "cat", "/proc/1/limits")
    (soft,) = re.findall(r"^Max open files +(\d+)", limits, re.MULTILINE)

    assert int(soft) > 2000


def test_audit(machine: Machine, running: str) -> None:
    """No control fails, though the machine has no router and Compose names volumes as binds."""
    write = 'mkdir -p "$1" && printf %s "$2" > "$1/ecarts.yml"'
    check_output(machine, "sh", "-c", write, "sh", f"{TARGET}/config/audit", audit.accepting())
    done = machine.run(f"{TARGET}/bootstrap", "invoke", "audit")
    print(done.stdout)
    verdicts = json.loads(machine.run("cat", f"{TARGET}/reports/audit.json").stdout)["verdicts"]
    states = {one["identifier"]: one["state"] for one in verdicts}

    assert [(one["identifier"], one["seen"]) for one in verdicts if one["state"] in FAILURES] == []
    assert states["CT-11"] == states["CT-15"] == State.CONFORMING
    assert done.returncode == 0, done.stdout


def test_failover(machine: Machine, running: str) -> None:
    """The primary's pod is killed: another node takes over, with the data; `up` brings it back."""
    script = f"{TARGET}/bootstrap", "python", "-c", FAILOVER
    before, after, answer = check_output(machine, *script).split()[-3:]

    assert before != after
    assert answer == "42"
    invoke(machine, "up")
    assert (
        f"citadelle-{before}"
        in check_output(machine, "docker", "ps", "--format={{.Names}}").split()
    )
