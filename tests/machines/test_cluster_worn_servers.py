"""Replace two live servers under writes, as docs/maintenance.md says.

It runs after the other tests of the cluster, since it leaves its nodes on other servers.
"""

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import pgbackrest
from citadelle.clients.patroni import Patroni
from citadelle.deploy import placement
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.observe.operations import maintenance_state
from tests.machines._cluster import BACK_SECONDS, invoke, problems, reinstall
from tests.machines._layout import Layout

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "holder", [pytest.param("repository", marks=pytest.mark.variant), "primary"]
)
def test_live_server_is_replaced_without_losing_a_write_or_a_backup(lab, cluster, holder):
    layout = Layout(lab, cluster.home)
    cluster = layout.cluster
    wait_until(lambda: problems(cluster), "Un cluster sain", BACK_SECONDS)
    node = "backup1" if holder == "repository" else Patroni(cluster).require_leader()
    old, new = layout.server_of(node), layout.spare()
    labels = [row["label"] for row in pgbackrest.state(cluster.topology)["backups"]]
    movable = [
        node for node in placement.movable(cluster.topology) if layout.server_of(node) == old
    ]

    with running(cluster, LoadPlan(threads=2, path="pooled", pause_seconds=0.05)) as load:
        layout.declare(new, cluster.topology.datacenter(node))
        invoke(layout.give(new, *movable), "certs", "up")
        invoke(layout.cluster, "machines.drain", old, "--yes")
        lab.hosts[old].cut_power()
        cluster = layout.replace(old, new)
        invoke(cluster, "certs", "up")
    reinstall(lab, old)

    print(f"Écart entre deux écritures : {load.result.longest_gap_seconds} s")
    assert load.result.verdict.clean, load.result.problems()
    assert (problems(cluster), maintenance_state.read(cluster)) == (None, None)
    state = pgbackrest.state(cluster.topology)
    assert ([row["label"] for row in state["backups"]], state["gaps"]) == (labels, [])
    invoke(cluster, "backup.check", "status")
