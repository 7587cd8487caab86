"""Test two small clusters on the same two servers.

The module's name makes it run after test_check.py, which needs servers without images, and before
the stage's own cluster starts. It leaves only images behind.
"""

import re

import pytest

from citadelle import pki
from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.clients.patroni import Patroni
from citadelle.clients.ssh import tunnel
from citadelle.lab import sandbox
from citadelle.machines import neighbours, port_collisions
from citadelle.model import env
from citadelle.model.cluster import Cluster
from tests import operator
from tests.machines._cluster import BACK_SECONDS, empty_home, invoke, problems
from tests.machines._server import PASSWORD

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# srv2 runs Docker. srv1 runs Podman, and has only a PostgreSQL node, so it can be drained.
MACHINES = """\
datacenters: [dc1]
machines:
  srv2:
    {ssh: srv2, address: 198.18.0.12, datacenter: dc1, nodes: {
      etcd1: {}, pg1: {priority: 100}, haproxy1: {}, pgbouncer1: {}}}
  srv1:
    {ssh: srv1, address: 198.18.0.11, datacenter: dc1, nodes: {pg2: {priority: PRIORITY}}}
"""
# This is the default PG_MEMORY_MB, and the margins of the four nodes of srv2.
RESERVED_MB = 3072 + 768
REBOOT = ("machines.reboot", "--machine", "srv1", "--yes")
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"


def describe(purpose, pg2_priority):
    """Return a cluster that has its certificates, and the default ports and subnet."""
    home = empty_home(purpose)
    name = sandbox.overrides(purpose)["CLUSTER_NAME"]
    # In strict mode, a cluster of two PostgreSQL nodes can spare neither server.
    env.create(home, {"CLUSTER_NAME": name, "SYNCHRONOUS_STRICT": "non"})
    home.machines.write_text(MACHINES.replace("PRIORITY", str(pg2_priority)))
    cluster = Cluster.load(home)
    pki.ensure(cluster)
    return cluster


@pytest.fixture
def pair(lab, monkeypatch):
    """Yield two clusters that are not started; the second will have its primary on srv1."""
    monkeypatch.setenv("COLUMNS", "1000")
    first, second = describe("first", 90), describe("second", 110)
    yield first, second
    lab.boot("srv1")
    tunnel.close(lab.machine("srv1"))
    try:
        invoke(first, "destroy", "--yes")
    finally:
        invoke(second, "destroy", "--yes")


def memory_share(cluster):
    """Return the MiB that `invoke tune` gives to each PostgreSQL."""
    (number,) = re.findall(r"Pour chaque PostgreSQL : ([\d\s]+) Mio", invoke(cluster, "tune"))
    return int("".join(number.split()))


def await_healthy(cluster):
    """Wait until the cluster has no problem."""
    wait_until(lambda: problems(cluster), cluster.name, 2 * BACK_SECONDS)


def test_two_clusters_share_their_servers(lab, pair):
    """Following each refusal's advice is enough to start both, and to reboot a server."""
    first, second = pair
    host, machine = lab.hosts["srv1"], first.topology.machine("pg2")
    alone = memory_share(second)
    invoke(first, "up")

    output = invoke(second, "machines.check", code=1)
    assert output.count(f"« {first.name} » y est aussi") == 2
    assert output.count(f"« {first.name} » y publie déjà") == 2
    advised = dict(re.findall(r"\b(\w+_PORT|SUBNET)=([\d./]+)", output))
    assert f"PG_PORT={advised['PG_PORT']}" in invoke(second, "up", code=2)
    assert memory_share(second) == max(alone - RESERVED_MB, 0)

    operator.change_env(second.home, **advised)
    second = Cluster.load(second.home)
    invoke(second, "certs", "machines.check", "up")

    await_healthy(second)
    assert Patroni(second).leader() == "pg2"
    boot = host.sh(BOOT_ID)
    output = invoke(first, *REBOOT, stdin=f"{PASSWORD}\n", code=2)
    assert f"« {second.name} » y a son primaire, pg2" in output
    assert "invoke switchover" in output
    assert host.sh(BOOT_ID) == boot

    invoke(second, "switchover")
    for cluster in (first, second):
        await_healthy(cluster)
    invoke(first, *REBOOT, stdin=f"{PASSWORD}\n")
    tunnel.close(machine)
    assert host.sh(BOOT_ID) != boot
    for cluster in (first, second):
        await_healthy(cluster)
        assert Patroni(cluster).leader() == "pg1"
        assert connect.write(cluster, "pooled")

    # A drained cluster keeps its ports and its memory.
    invoke(second, "machines.drain", "srv1")
    (stopped,) = neighbours.find(first, machine)
    assert stopped.running == []
    assert neighbours.reserved([stopped]).memory_mb > second.settings.pg_memory_mb
    assert second.settings.pg_port in port_collisions.contested(second.topology, machine, [stopped])
