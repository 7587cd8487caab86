"""Test machines that crash, are partitioned, come back or are replaced by the fourth.

The tests run in order, after test_cluster.py, each from the state that the previous one left. The
operator's machine takes no part in what the nodes decide.
"""

from __future__ import annotations

import pytest

from citadelle import pki
from citadelle.apply.components import etcd_member
from citadelle.apply.nodes import join
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, pgbackrest
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.lab.faults.fault import unreachable_delay
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.recovery.dr import failback, promote
from tests.machines._cluster import (
    BACK_SECONDS,
    RESERVE,
    STEADY_SECONDS,
    ensure_primary,
    invoke,
    problems,
    reinstall,
    write_machines,
)
from tests.machines._laboratory import Laboratory
from tests.several import SEVERAL

# The load runs this long after a fault, so that a new primary has time to take writes.
AFTER_SECONDS = 20
# The longest write gap allowed in a single run. docs/mesures.md gives the measurements.
GAP_SECONDS = 5.0
# This is machines.yml once srv4 has taken over the nodes of the lost srv3.
REPLACED = SEVERAL.replace("srv3", "srv4").replace("198.18.0.13", "198.18.0.14")


@pytest.mark.parametrize("chief", [pytest.param("etcd3", marks=pytest.mark.variant), "etcd2"])
def test_parted_machines(lab: Laboratory, cluster: Cluster, chief: str) -> None:
    """No write is lost when the link between the primary and its standby is cut.

    There is no failover either, unless the cut also separates the primary from etcd's leader.
    """
    ensure_primary(cluster, "pg1")
    etcd_member.transfer_leadership(cluster, chief)
    one, other = lab.hosts["srv1"], lab.hosts["srv2"]
    route = ("blackhole", f"{other.address}/32")
    with running(cluster, LoadPlan(threads=4, path="pooled", pause_seconds=0.05)) as load:
        load.wait(STEADY_SECONDS)
        one.run("ip", "route", "add", *route)
        load.wait(AFTER_SECONDS)
        after = Patroni(cluster).leader()
        one.run("ip", "route", "delete", *route)

    print(f"Écart entre deux écritures : {load.result.longest_gap_seconds} s ; primaire : {after}")
    assert load.result.verdict.clean, load.result.problems()
    assert after == "pg1" or chief == "etcd2"


def test_power_cut(lab: Laboratory, cluster: Cluster) -> None:
    """When the primary's machine loses power, writes resume within seconds and none is lost.

    The etcd leader is on another machine, where every command leaves it.
    """
    ensure_primary(cluster, "pg2")
    etcd_member.transfer_leadership(cluster, "etcd1")
    wait_until(
        lambda: (
            None if status.observe(cluster).failover_candidates else "personne ne surveille pg2"
        ),
        "Un successeur",
        BACK_SECONDS,
    )
    with running(cluster, LoadPlan(threads=4, path="pooled", pause_seconds=0.05)) as load:
        load.wait(STEADY_SECONDS)
        lab.hosts["srv2"].cut_power()
        load.wait(AFTER_SECONDS)

    assert load.result.verdict.clean, load.result.problems()
    gap = load.result.longest_gap_seconds
    print(f"Écart entre deux écritures : {gap} s")
    assert gap is not None
    assert gap <= GAP_SECONDS + unreachable_delay(cluster.settings)


def test_silent_machine_is_unknown(cluster: Cluster) -> None:
    """The workstation cannot tell a dead machine from an unreachable one."""
    seen = status.observe(cluster)

    assert [*seen.silent] == ["srv2"]
    assert seen.containers["pg2"] == containers.UNKNOWN
    assert "pg2 ne répond pas" in invoke(cluster, "trace", code=1)
    invoke(cluster, "doctor")


def test_comes_back_by_itself(lab: Laboratory, cluster: Cluster) -> None:
    """The machine needs only what `machines.prepare` installed on it."""
    host = lab.hosts["srv2"]
    host.boot()

    wait_until(lambda: problems(cluster), "srv2 de retour", BACK_SECONDS)


def test_replica_joins_and_leaves(cluster: Cluster) -> None:
    more = write_machines(cluster, SEVERAL + RESERVE.format("{pg4: {priority: 80}}"))
    invoke(more, "certs", "up")
    assert problems(more) is None

    less = write_machines(cluster, SEVERAL + RESERVE.format("{}"))
    invoke(less, "node.remove", "pg4", "--yes")
    assert problems(less) is None


def test_machine_replaced(lab: Laboratory, cluster: Cluster) -> None:
    """The fourth machine takes the nodes of the dead one, and starts a new backup repository."""
    lost = lab.hosts["srv3"]
    lost.cut_power()
    replaced = write_machines(cluster, REPLACED)

    def refused() -> str | None:
        """Return why the nodes cannot join yet, since Patroni forgets a dead member slowly."""
        try:
            return None if join.joining_nodes(replaced) else "un « up » ordinaire"
        except CitadelleError as error:
            return str(error)

    pki.ensure(replaced)
    wait_until(refused, "Un cluster sain sans elle", BACK_SECONDS)
    invoke(replaced, "certs", "up")

    assert problems(replaced) is None
    assert pgbackrest.state(replaced.topology)["backups"]
    # docs/maintenance.md requires this: with its old disks, the server would return as a second
    # pg3.
    reinstall(lab, lost.name)


@pytest.fixture
def remote_alone(lab: Laboratory, cluster: Cluster) -> Cluster:
    """The cluster after the preferred datacentre has lost power and pg3 has been promoted."""
    left = write_machines(cluster, REPLACED)
    for name in ("srv1", "srv2"):
        lab.hosts[name].cut_power()
    promote.run(left, Steps(), "pg3", lambda sentence: sentence, although_alive=False)
    connect.write(left, "rw")
    return left


@pytest.mark.slow
def test_preferred_datacentre_comes_back(lab: Laboratory, remote_alone: Cluster) -> None:
    """The machines return with stale data, and `dr.failback` moves the primary back to them."""
    assert "pg3" in invoke(remote_alone, "patronictl")  # its tools usually run beside pg1
    with pytest.raises(CitadelleError, match="muette ou vide"):
        failback.run(remote_alone, Steps(), lambda sentence: sentence)
    for name in ("srv1", "srv2"):
        lab.hosts[name].boot()
    sentence = failback.confirmation_phrase(failback.require_takeover(remote_alone.home))
    invoke(remote_alone, "dr.failback", "--confirm", sentence)

    assert problems(remote_alone) is None
    assert not remote_alone.topology.is_remote(str(Patroni(remote_alone).leader()))


@pytest.mark.slow
def test_preferred_datacentre_is_rebuilt_on_new_machines(
    lab: Laboratory, remote_alone: Cluster
) -> None:
    for name in ("srv1", "srv2"):
        reinstall(lab, name)
    invoke(remote_alone, "certs", "up")
    invoke(remote_alone, "switchover")

    assert problems(remote_alone) is None
    assert not remote_alone.topology.is_remote(str(Patroni(remote_alone).leader()))
