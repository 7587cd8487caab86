"""Test drains, planned and unplanned reboots and a power cut of all servers, under client load."""

import json
import subprocess
from dataclasses import replace

import pytest

from citadelle.apply.components import readiness
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import proofs, run
from citadelle.lab.faults.fault import REBUILD_SECONDS, FaultContext
from citadelle.lab.load import mixed_databases
from citadelle.lab.report import chaos_report
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code
from citadelle.observe import alerts, status
from tests import operator
from tests.busy._operations import operation
from tests.machines._cluster import BACK_SECONDS, ensure_primary, invoke, problems
from tests.machines._server import PASSWORD

SERVERS = ("srv1", "srv2", "srv3")


@pytest.fixture(scope="module")
def under_load(cluster):
    """A function that restarts the servers under the mixed workload and asserts no failure."""
    with mixed_databases.provisioned(Cluster.load(cluster.home)) as mixed:

        def play(name, work, nodes=cluster.pg):
            proof = proofs.ended(lambda _: nodes)
            fault = operation(name, lambda _: work(), proof, deadline_seconds=REBUILD_SECONDS)
            outcome = run.once(
                fault, FaultContext(mixed.cluster), run.instruments(mixed.cluster, mixed)
            )
            chaos_report.show([outcome])
            assert outcome.failures() == []
            return outcome

        yield play


def synchronous(cluster):
    """Return the standbys that commits wait for, as PostgreSQL says."""
    asked = "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'"
    return postgres.run_sql(cluster.topology, Patroni(cluster).require_leader(), asked).split()


def test_drained_machine_stays_out(lab, cluster):
    """Neither a reboot nor `up` ends the drain, during which the remote standby is synchronous."""
    ensure_primary(cluster, "pg1")
    assert "site distant" in invoke(cluster, "machines.drain", "srv1", "--plan")
    invoke(cluster, "machines.drain", "srv1")
    assert synchronous(cluster) == ["pg3"]
    assert "pg1" in alerts._amtool(cluster, cluster.topology.watch, "silence", "query")

    lab.hosts["srv1"].reboot()
    lab.hosts["srv2"].sh(f"docker stop {cluster.name}-pg2-log")
    lab.hosts["srv3"].sh(f"docker stop {cluster.name}-pg3")
    wait_until(
        lambda: None if status.health(cluster).has(Code.NO_STANDBY) else "pg3",
        "Départ",
        BACK_SECONDS,
    )
    invoke(cluster, "up")
    assert synchronous(cluster) == ["pg3"]
    invoke(cluster, "machines.drain", "srv1")
    assert "pg2-log" in lab.hosts["srv2"].sh("docker ps")
    assert lab.hosts["srv1"].sh("podman ps --quiet") == ""
    assert (
        json.loads(invoke(cluster, "status", "--json", code=1))["maintenance"]["machine"] == "srv1"
    )
    for refused in (
        ("machines.drain", "srv2"),
        ("roll",),
        ("node.rebuild", "pg1"),
        ("machines.reboot", "--yes"),
    ):
        assert "srv1 est en maintenance" in invoke(cluster, *refused, code=2)
    connect.write(cluster, "pooled")

    invoke(cluster, "machines.resume", "srv1")

    assert (synchronous(cluster), problems(cluster)) == (["pg1"], None)
    assert not Patroni(cluster).state("pg3")["tags"]["sync_priority"]


def test_unhealthy_cluster_is_not_drained(lab, cluster):
    """With etcd3 stopped, draining srv2 would lose the quorum."""
    lab.hosts["srv3"].sh(f"docker stop {cluster.name}-etcd3")
    try:
        assert "etcd3" in invoke(cluster, "machines.drain", "srv2", code=2)
    finally:
        lab.hosts["srv3"].sh(f"docker start {cluster.name}-etcd3")
    wait_until(lambda: problems(cluster), "etcd3 de retour", BACK_SECONDS)


def test_second_machine_dies_during_a_maintenance(lab, cluster):
    """Resuming the drained machine restores etcd's quorum."""
    ensure_primary(cluster, "pg1")
    invoke(cluster, "machines.drain", "srv2")
    lab.hosts["srv3"].cut_power()
    try:
        assert "sont démarrés" in invoke(cluster, "machines.resume", "srv2", code=2)
        readiness.wait_primary(cluster)
    finally:
        lab.boot("srv3")
    wait_until(lambda: problems(cluster), "srv3 de retour", BACK_SECONDS)
    invoke(cluster, "machines.resume")


def test_rolling_reboot(lab, cluster, under_load):
    """The command is killed during the first reboot and run again; each server reboots once."""

    def boots():
        return [
            (lab.hosts[name].state / "console.log").read_text().count("Welcome") for name in SERVERS
        ]

    def reboot():
        task, typed = ("machines.reboot", "--yes"), f"{PASSWORD}\n"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        variables = operator.environment(cluster.home, PYTHONUNBUFFERED="1")
        with subprocess.Popen(operator.argv(*task), env=variables, text=True, **pipes) as first:
            first.stdin.write(typed)
            first.stdin.close()
            operator.Started(first).until(" redémarre\n")
            first.kill()
        invoke(cluster, *task, stdin=typed)

    before = boots()
    outcome = under_load("machines.reboot", reboot)

    assert boots() == [count + 1 for count in before]
    assert outcome.pooled.errors == {}


def test_unannounced_reboots_shut_postgresql_down_cleanly(lab, cluster, under_load):
    """One server has Podman and the other Docker; one of them has the primary when it reboots."""
    nodes = {"srv1": "pg1", "srv2": "pg2"}

    def reboots():
        for name, node in nodes.items():
            host = lab.hosts[name]
            since = host.sh("date +%s").strip()
            host.reboot()
            tools = replace(
                run.instruments(cluster), problems=lambda: run.problems(cluster, reads=False)
            )
            run.await_health(tools, REBUILD_SECONDS, name)
            log = host.sh(f"{host.engine} logs --since {since} {cluster.name}-{node}")
            assert "cluster state: shut down" in log

    under_load("reboot", reboots, [*nodes.values()])


def test_cluster_recovers_by_itself_from_a_power_cut_of_all_servers(lab, cluster, under_load):
    def cut():
        for name in SERVERS:
            lab.hosts[name].cut_power()
        lab.boot(*SERVERS)

    under_load("coupure", cut)
