"""Test machines that crash, are partitioned, come back or are replaced by the fourth.

The tests run in order, after test_cluster.py, each from the state that the previous one left. The
operator's machine takes no part in what the nodes decide.
"""

from __future__ import annotations

import pytest

from citadelle import pki
from citadelle.apply.nodes import etcd_member, join
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, wait_until
from citadelle.clients import connect, pgbackrest
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.run import running
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.recovery.dr import failback, promote
from tests.machines._cluster import (
    BACK_SECONDS,
    RESERVE,
    STEADY_SECONDS,
    described,
    invoke,
    primary,
    problems,
    reinstall,
)
from tests.machines._laboratory import Laboratory
from tests.several import SEVERAL

# After a fault, until a new primary writes.
AFTER_SECONDS = 20
# Of one try; docs/pannes.md has what was measured.
GAP_SECONDS = 5.0
# Once srv4 has the nodes of srv3, which died.
REPLACED = SEVERAL.replace("srv3", "srv4").replace("198.18.0.13", "198.18.0.14")


@pytest.mark.parametrize("chief", [pytest.param("etcd3", marks=pytest.mark.variant), "etcd2"])
def test_parted_machines(lab: Laboratory, cluster: Cluster, chief: str) -> None:
    """Only the link between primary and standby is cut: nothing is lost.

    Nobody takes over either, unless the primary's machine also loses etcd's leader that way.
    """
    primary(cluster, "pg1")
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
    """The primary's machine: nothing acknowledged is lost, and writes go on within seconds.

    With etcd's leader elsewhere, where every command leaves it.
    """
    primary(cluster, "pg2")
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
    assert gap <= GAP_SECONDS


def test_silent_machine_is_unknown(cluster: Cluster) -> None:
    """Not dead: nobody can tell from here."""
    seen = status.observe(cluster)

    assert [*seen.silent] == ["srv2"]
    assert seen.containers["pg2"] == containers.UNKNOWN
    assert "pg2 ne répond pas" in invoke(cluster, "trace", code=1)
    invoke(cluster, "doctor")


def test_comes_back_by_itself(lab: Laboratory, cluster: Cluster) -> None:
    """With what `machines.prepare` has left there."""
    host = lab.hosts["srv2"]
    host.boot()

    wait_until(lambda: problems(cluster), "srv2 de retour", BACK_SECONDS)


def test_replica_joins_and_leaves(cluster: Cluster) -> None:
    """One line more, then one less."""
    more = described(cluster, SEVERAL + RESERVE.format("{pg4: {priority: 80}}"))
    invoke(more, "certs", "up")
    assert problems(more) is None

    less = described(cluster, SEVERAL + RESERVE.format("{}"))
    invoke(less, "node.remove", "pg4", "--yes")
    assert problems(less) is None


def test_machine_replaced(lab: Laboratory, cluster: Cluster) -> None:
    """One that died, by the fourth, which has its nodes: backups begin anew there."""
    lost = lab.hosts["srv3"]
    lost.cut_power()
    replaced = described(cluster, REPLACED)

    def refused() -> str | None:
        """Patroni takes a while to forget who died."""
        try:
            return None if join.joining_nodes(replaced) else "un « up » ordinaire"
        except CitadelleError as error:
            return str(error)

    pki.ensure(replaced)
    wait_until(refused, "Un cluster sain sans elle", BACK_SECONDS)
    invoke(replaced, "certs", "up")

    assert problems(replaced) is None
    assert pgbackrest.state(replaced.topology)["backups"]
    # As docs/machines.md wants it: with its disks, it would come back as another pg3.
    reinstall(lab, lost.name)


@pytest.fixture
def remote_alone(lab: Laboratory, cluster: Cluster) -> Cluster:
    """The preferred datacentre's machines die; the remote one is told to take over."""
    left = described(cluster, REPLACED)
    for name in ("srv1", "srv2"):
        lab.hosts[name].cut_power()
    promote.run(left, Steps(), "pg3", lambda sentence: sentence, although_alive=False)
    connect.write(left, "rw")
    return left


@pytest.mark.slow
def test_preferred_datacentre_comes_back(lab: Laboratory, remote_alone: Cluster) -> None:
    """What its machines have kept is behind; the primary is theirs again."""
    assert "pg3" in invoke(remote_alone, "patronictl")  # without pg1, beside which its tools run
    with pytest.raises(CitadelleError, match="muette ou vide"):
        failback.run(remote_alone, Steps(), lambda sentence: sentence)
    for name in ("srv1", "srv2"):
        lab.hosts[name].boot()
    sentence = failback.confirmation_phrase(failback.require_takeover(remote_alone.home))
    invoke(remote_alone, "dr.failback", "--confirm", sentence)

    assert problems(remote_alone) is None
    assert not remote_alone.topology.is_remote(str(Patroni(remote_alone).leader()))


@pytest.mark.slow
def test_preferred_datacentre_burns(lab: Laboratory, remote_alone: Cluster) -> None:
    """What was lost is born again on new machines."""
    for name in ("srv1", "srv2"):
        reinstall(lab, name)
    invoke(remote_alone, "certs", "up")
    invoke(remote_alone, "switchover")

    assert problems(remote_alone) is None
    assert not remote_alone.topology.is_remote(str(Patroni(remote_alone).leader()))
