"""Test a machine that runs no PostgreSQL, and so has a log keeper beside another node."""

import json

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from tests import operator
from tests.machines._cluster import BACK_SECONDS, ensure_primary, invoke, problems, write_machines

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


@pytest.fixture(scope="module")
def spare(lab, cluster):
    """The server without a node; an earlier test may have replaced a machine."""
    topology = Cluster.load(cluster.home).topology
    used = {topology.machine(node).name for node in topology.nodes}
    return next(host for name, host in lab.hosts.items() if name not in used)


@pytest.fixture(scope="module")
def hosting(cluster, spare):
    """A function that declares the given nodes on the spare server in machines.yml."""
    lines = cluster.home.machines.read_text().splitlines(keepends=True)
    others = "".join(line for line in lines if not line.startswith(f"  {spare.name}: {{"))

    def describe(*nodes):
        listed = ", ".join(f"{node}: {{}}" for node in nodes)
        place = f"ssh: {spare.name}, address: {spare.address}, datacenter: dc1"
        return write_machines(
            cluster, f"{others}  {spare.name}: {{{place}, nodes: {{{listed}}}}}\n"
        )

    return describe


def await_kept_log(cluster, node):
    """Fail to log in at a pooler, and wait until its keeper has one more refusal."""
    point = cluster.topology.endpoint("pooled", node)
    way = {"host": point.host, "port": point.port, "password": "faux"}

    def refusals():
        said = operator.invoke(cluster.home, "trace", "--kind", "refus", "--json").stdout
        found = map(json.loads, said.splitlines())
        wanted = (node, cluster.settings.app_user)
        return sum((one["node"], one.get("user")) == wanted for one in found)

    before = refusals()
    with pytest.raises(psycopg.OperationalError, match="authentication failed"):
        psycopg.connect(**connect.parameters(cluster, "pooled") | way)
    wait_until(lambda: None if refusals() > before else "aucun refus", node, BACK_SECONDS)


def test_load_balancer_alone(cluster, hosting):
    """A machine that runs only HAProxy has no pod."""
    ensure_primary(Cluster.load(cluster.home), "pg1")
    more = hosting("haproxy3")

    invoke(more, "certs", "up")

    assert problems(more) is None
    assert json.loads(operator.invoke(more.home, "plan", "--json").stdout)["actions"] == []


def test_its_logs_are_kept(hosting):
    """One log keeper serves both nodes."""
    more = hosting("haproxy3", "pgbouncer3")

    invoke(more, "certs", "up")

    assert problems(more) is None
    await_kept_log(more, "pgbouncer3")


def test_keeper_moves_when_its_node_is_removed(hosting):
    """`node.remove` alone is enough, although the new keeper needs a certificate."""
    less = hosting("pgbouncer3")

    with running(less, LoadPlan(threads=4, path="pooled", pause_seconds=0.05)) as load:
        invoke(less, "node.remove", "haproxy3", "--yes")

    print(load.result.errors)
    assert load.result.verdict.clean, load.result.problems()
    assert "pgbouncer3-log" in less.topology.container_names
    assert problems(less) is None
    await_kept_log(less, "pgbouncer3")


def test_removing_the_last_node_leaves_no_keeper_or_log_volume(spare, hosting):
    none = hosting()

    invoke(none, "node.remove", "pgbouncer3", "--yes")

    assert problems(none) is None
    assert none.name not in spare.sh(f"{spare.engine} ps --all")
    volumes = spare.sh(f"{spare.engine} volume ls --quiet").split()
    assert [name for name in volumes if "spool-" in name or "journal-" in name] == []
