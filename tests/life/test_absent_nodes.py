"""Operate a cluster without some frozen nodes, then without its preferred site.

The tests run in order, each from the state that the previous one left.
"""

import subprocess
from datetime import datetime

import pytest
import yaml

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import haproxy, postgres
from citadelle.deploy import containers
from citadelle.observe import absence
from citadelle.recovery.restore import in_place
from citadelle.recovery.restore.copies import Request
from tests import arena, operator
from tests.jobs import ELSEWHERE, Jobs

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

FROZEN = ("etcd2", "pg2", "pgbouncer1")
SITE = ("etcd1", "etcd2", "pg1", "pg2", "haproxy1", "pgbouncer1")


@pytest.fixture(scope="module")
def jobs():
    with arena.raised("absent", REMOTE_REPLICATION="asynchrone") as cluster:
        yield Jobs(cluster.home)


def docker(jobs, order, nodes):
    subprocess.run(["docker", order, *map(jobs.cluster.topology.container, nodes)], check=True)


def test_stopped_nodes_need_not_be_waited_for(jobs):
    docker(jobs, "stop", ["pg3", "etcd3"])

    jobs.restart_pooler()
    operator.change_env(jobs.home, PG_SETTINGS="work_mem=7MB")
    jobs.run("up", "--without", "pg3,etcd3")
    jobs.add_database("moved")

    assert containers.health(jobs.cluster)["pg3"] == "exited"
    jobs.run("up")


def test_restore_is_refused_while_its_repository_is_frozen(jobs):
    docker(jobs, "pause", ["backup1"])

    said = jobs.run("restore", "--to", "dernier", "--confirm", jobs.cluster.name, code=2)

    assert "invoke restart backup1" in said
    jobs.run("restart", "backup1")
    jobs.assert_rows("moved")


def test_frozen_nodes_are_left_out(jobs):
    for name in ("locked", "open"):
        jobs.add_database(name)
    docker(jobs, "pause", FROZEN)
    jobs.absent = FROZEN
    jobs.wait_members()
    jobs.declare_roles(moved={"networks": [ELSEWHERE]}, locked={"login": "non"})
    jobs.declare_roles(newcomer={"networks": [ELSEWHERE], "databases": {"open": "read-only"}})

    jobs.change_setting("--yes")
    jobs.take_password("newcomer", jobs.run("db.password", "newcomer"))
    jobs.take_password("moved_lecture", jobs.run("db.password", "moved", "--reader"))

    assert jobs.status()["absent_nodes"] == [*FROZEN]
    assert not jobs.ways_in("moved") | jobs.ways_in("locked")


def test_role_drop_puts_the_absent_replica_past_the_lag_limit(jobs):
    """HAProxy then gives it no reads until it has replayed the drop."""
    cluster = jobs.cluster

    def position():
        return int(postgres.run_sql(cluster.topology, "pg1", "SELECT pg_current_wal_lsn() - '0/0'"))

    postgres.run_sql(cluster.topology, "pg1", "CREATE ROLE leaver LOGIN")
    before = position()

    jobs.run("db.role", "leaver", "--drop", "--yes")

    assert position() - before > cluster.settings.haproxy_ro_max_lag_mb * 2**20


def test_remote_replica_can_be_made_the_second_copy(jobs):
    """Commits wait while it restarts, since it is the only replica."""
    operator.change_env(jobs.home, REMOTE_REPLICATION="secours")

    jobs.run("up", "--yes")

    assert [one["role"] for one in jobs.status()["members"]] == ["leader", "sync_standby"]


def test_primary_returns_to_its_site_after_a_restart(jobs):
    """Commits wait while it restarts, since pg3 then has no replica."""
    assert "--yes accepte cette coupure" in jobs.run("roll", "--node", "pg1", code=2)

    jobs.run("roll", "--node", "pg1", "--yes")

    assert jobs.status()["leader"] == "pg1"


@pytest.mark.parametrize("task", ["restart", "roll"])
@pytest.mark.parametrize("node", ["etcd1", "pgbouncer2"])
def test_outage_needs_consent(jobs, task, node):
    started = containers.inspected(jobs.cluster)[node].started

    assert "--yes accepte cette coupure" in jobs.run(task, "--node", node, code=2)
    assert containers.inspected(jobs.cluster)[node].started == started


def test_change_that_would_shut_them_out_is_refused(jobs):
    port = jobs.cluster.settings.etcd_peer_port
    operator.change_env(jobs.home, ETCD_PEER_PORT=str(port + 50))
    try:
        assert "ETCD_PEER_PORT ne peut pas changer" in jobs.run("up", "--yes", code=2)
    finally:
        operator.change_env(jobs.home, ETCD_PEER_PORT=str(port))


def test_returning_nodes_admit_nobody_whose_access_was_withdrawn(jobs):
    docker(jobs, "unpause", FROZEN)
    jobs.absent = ()
    routing = haproxy.Routing(jobs.cluster)

    def not_read():
        serves = "pg2" in routing.routes()["haproxy1"]["ro"]
        assert not jobs.ways_in("moved") | jobs.ways_in("locked")
        return None if serves else "pg2"

    wait_until(not_read, "Lectures", 120, poll=0)
    jobs.wait_members()
    wait_until(not_read, "Lectures", 120)
    assert not jobs.ways_in("newcomer") | jobs.ways_in("moved_lecture")
    assert {"haproxy1 ro", "pgbouncer1 pooled"} <= jobs.ways_in("open")
    assert any("pas à jour : pg2" in warning for warning in jobs.status()["warnings"])

    jobs.run("up")

    jobs.assert_level()
    assert not jobs.ways_in("moved")


def test_restore_goes_on_without_the_node_that_began_it(jobs):
    task = ("restore", "--to", jobs.delete_rows("open"), "--confirm", jobs.cluster.name)
    jobs.take_password("open", jobs.run("db.password", "open"))
    with operator.started(jobs.home, *task) as first:
        first.until("… Données rendues")
        first.process.kill()
    docker(jobs, "kill", ["pg1-restore"])
    without_pg1 = absence.excluding(jobs.cluster, ["pg1"])

    assert "inachevée" in jobs.run("up", "--without", "pg1", code=2)
    with pytest.raises(CitadelleError, match="pg1 a disparu"):
        in_place.cancel(without_pg1, Steps())
    request = Request(datetime.fromisoformat(task[2]), task[2], None)
    in_place.run(without_pg1, request, lambda _: None, Steps())

    jobs.assert_rows("open")
    assert "déjà eu lieu" in jobs.run(*task, code=2)
    jobs.run("up")
    jobs.assert_level()
    assert jobs.values("TABLE public.kept", "open") == {"1"}
    assert in_place.nodes_with_former_data(jobs.cluster) == ["pg1", "pg2", "pg3"]
    jobs.run("restore.forget", "--yes")


def test_ordinary_jobs_after_a_takeover(jobs):
    docker(jobs, "kill", SITE)
    jobs.absent = SITE
    jobs.run("dr.promote", "--confirm", "promouvoir pg3, dc1 est perdu")

    jobs.play_table("later")
    jobs.run("rotate", "--certificates")
    jobs.run("certs.renew")
    jobs.run("etcd.repair")
    assert "leases" in jobs.run("etcdctl", "--arguments", "lease list")

    assert "dr.failback" in jobs.run("restart", "--node", "pg1", "--yes", code=2)


def test_lone_primary_restarts_with_consent(jobs):
    more = jobs.cluster.settings.pg_max_connections + 10
    operator.change_env(jobs.home, PG_MAX_CONNECTIONS=str(more))

    assert "Coupure du service" in jobs.run("up", code=2)
    jobs.run("up", "--yes", "--drain", "1")

    assert jobs.values("SHOW max_connections") == {str(more)}
    jobs.assert_rows("later")


def test_cluster_is_restored_on_the_remote_site(jobs):
    jobs.restore_cluster("later")


def test_replica_is_added_and_rebuilt_on_the_remote_site(jobs):
    described = yaml.safe_load(jobs.home.machines.read_text())
    [machine] = described["machines"].values()
    machine["nodes"]["pg4"] = {"datacenter": "remote", "rack": "d", "priority": 5}
    jobs.home.machines.write_text(yaml.safe_dump(described, sort_keys=False))

    jobs.run("certs", "up", "--yes")
    jobs.run("node.rebuild", "pg4", "--yes")

    assert jobs.values("TABLE public.kept", "later") == {"1"}


def test_lost_site_was_never_started(jobs):
    found, topology = containers.inspected(jobs.cluster), jobs.cluster.topology
    lost = [found[name] for node in SITE for name in topology.services(node)]

    assert {(one.running, one.restart_policy) for one in lost} == {(False, "no")}


def test_failback_brings_the_site_level(jobs):
    jobs.absent = ()

    jobs.run(
        "dr.failback", "--confirm", "réintégrer dc1, ses écritures non répliquées sont abandonnées"
    )

    jobs.assert_level()
    assert jobs.values("TABLE public.kept", "later") == {"1"}
    assert in_place.nodes_with_former_data(jobs.cluster) == ["pg1", "pg2", "pg3"]
    assert not jobs.ways_in("moved") | jobs.ways_in("locked")
