"""Nodes that join or leave: when the others go on, and what keeps a node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from citadelle import pki
from citadelle.apply import etcd_leader, etcd_member, lifecycle, nodes, recreate, roll
from citadelle.backup import backups
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member
from citadelle.deploy import containers
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.observe import journal, status
from citadelle.observe.status import Status
from tests.unit import factory

NEW = {"datacenter": "dc1", "priority": 80}
FOUR = factory.cluster(pg4=NEW)


class Scene:
    """A cluster of four PostgreSQL: its members, and what runs."""

    def __init__(self) -> None:
        self.roles = {"pg1": "leader", "pg2": "sync_standby", "pg3": "replica", "pg4": "replica"}
        self.absent: tuple[str, ...] = ()
        # Single containers that are absent.
        self.beside: tuple[str, ...] = ()
        self.followers = ""
        # A change that `roll` leaves to `up`.
        self.wide = False

    def containers(self, cluster: Cluster) -> dict[str, str]:
        """Return the health of each container."""
        found = dict.fromkeys(cluster.topology.container_names, "healthy")
        gone = [*self.beside]
        gone += [name for node in self.absent for name in cluster.topology.services(node)]
        return found | {name: "absent" for name in gone if name in found}

    def inspected(self, cluster: Cluster) -> dict[str, str]:
        """Return what exists."""
        return {name: word for name, word in self.containers(cluster).items() if word != "absent"}

    def members(self) -> list[Member]:
        """Return what Patroni knows."""
        states = {"leader": "running"}
        return [
            Member(name, role, states.get(role, "streaming"), 1, 0)
            for name, role in self.roles.items()
            if name not in self.absent
        ]

    def leader(self) -> str:
        """Return the primary."""
        return next(name for name, role in self.roles.items() if role == "leader")

    def require(
        self, cluster: Cluster, but: Sequence[str] = (), *, complete: bool = True
    ) -> Status:
        """Refuse a cluster that is not healthy, or a change for all machines at once."""
        seen = self.observe(cluster)
        if self.wide or {*seen.problems(() if complete else seen.new_containers)} - {*but}:
            raise CitadelleError("pas nœud par nœud")
        return seen

    def observe(self, cluster: Cluster) -> Status:
        """Return the state of what is described."""
        etcd = [EtcdMember(n, healthy=True, leader=n == "etcd1") for n in cluster.etcd]
        return Status(cluster.topology, "ca", self.members(), etcd, self.containers(cluster))


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Put it in the place of a real one."""
    found = Scene()
    monkeypatch.setattr(containers, "health", found.containers)
    monkeypatch.setattr(status, "observe", found.observe)
    monkeypatch.setattr(status, "health", found.observe)
    monkeypatch.setattr(containers, "inspected", found.inspected)
    monkeypatch.setattr(nodes, "Patroni", lambda *_: found)
    monkeypatch.setattr(roll, "require", found.require)
    monkeypatch.setattr(engine, "require", lambda: None)
    monkeypatch.setattr(pki, "require", lambda _: None)
    monkeypatch.setattr(journal, "refuse", lambda *_: None)
    monkeypatch.setattr(postgres, "run_sql", lambda *_: found.followers)
    monkeypatch.setattr(preflight, "with_data", lambda _: set())
    return found


@pytest.fixture
def done(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What was done, in order: compose's services, and the names of the other steps."""
    found: list[str] = []
    assert scene.roles
    steps = ("install", "install_postgres", "read_rules", "wait_replicas", "wait_healthy", "settle")
    for name in steps:
        monkeypatch.setattr(lifecycle, name, lambda *_, name=name: found.append(name))
    monkeypatch.setattr(engine, "docker", lambda *argv, **_: found.append(argv[-1]))
    monkeypatch.setattr(nodes.election, "release_empty", lambda _: None)
    monkeypatch.setattr(etcd_member, "root", lambda *_: None)
    monkeypatch.setattr(etcd_member, "replace", lambda _, node, __: found.append(f"quorum {node}"))
    monkeypatch.setattr(recreate, "outdated", lambda _: {"haproxy2", "pg1-gw"})
    monkeypatch.setattr(roll, "renew", lambda _, node: found.append(f"roll {node}"))
    monkeypatch.setattr(etcd_leader, "keep_apart", lambda *_: None)
    monkeypatch.setattr(backups, "open_repository", lambda *_: None)
    monkeypatch.setattr(backups, "ensure_first", lambda *_: None)
    monkeypatch.setattr(etcd_member, "lead_within", lambda _: found.append("lead within"))
    monkeypatch.setattr(etcd_member, "leave", lambda _, node: found.append(f"leave {node}"))
    monkeypatch.setattr(engine, "names", lambda *_, **__: [])
    monkeypatch.setattr(pki, "fingerprint", lambda _: "")
    monkeypatch.setattr(nodes, "wait_until", lambda *_: None)
    return found


@pytest.mark.parametrize(
    ("beside", "expected"), [(("pg1-agent",), ()), ((), ("backup1",))], ids=["first", "replaced"]
)
def test_first_repository_is_an_ordinary_up(
    scene: Scene, beside: tuple[str, ...], expected: tuple[str, ...]
) -> None:
    """Its agents are absent in pods that stay; those of one that was lost are there."""
    scene.absent, scene.beside = ("backup1",), beside

    assert nodes.joining(factory.CLUSTER) == expected


def test_copy_starts_once_the_others_know(done: list[str]) -> None:
    """Then those that must be replaced are, and no other machine."""
    nodes.add(FOUR, ["pg4"])

    assert done == [
        *("install", "pg4-metrics", "install_postgres", "read_rules", "pg4", "wait_replicas"),
        *("wait_healthy", "roll haproxy2", "roll pg1", "settle", "read_rules"),
    ]


def test_member_of_etcd_enters_the_quorum_before_it_starts(done: list[str]) -> None:
    """One that starts by itself would be turned away."""
    nodes.add(factory.cluster(etcd4={"datacenter": "dc1"}, etcd5={"datacenter": "dc1"}), ["etcd5"])

    assert done[:4] == ["install", "etcd5", "quorum etcd5", "install_postgres"]


@pytest.mark.parametrize("beside", [(), ("backup1-drill",)], ids=["", "after a new version"])
def test_new_node_joins_a_healthy_cluster(scene: Scene, beside: tuple[str, ...]) -> None:
    """No other node has lost a container; a new version's are started with it."""
    scene.absent, scene.beside = ("pg4",), beside

    assert nodes.joining(FOUR) == ("pg4",)


@pytest.mark.parametrize(
    ("absent", "roles"),
    [
        ((), {}),
        (FOUR.topology.nodes, {}),
        (("pg4",), {"pg2": "replica"}),
    ],
    ids=["nothing is new", "everything is", "no synchronous standby"],
)
def test_ordinary_start(scene: Scene, absent: tuple[str, ...], roles: dict[str, str]) -> None:
    """`up` then brings everything up, or mends it, at once."""
    scene.absent = absent
    scene.roles |= roles

    assert nodes.joining(FOUR) == ()


def test_change_for_all_is_no_matter_of_one_node(scene: Scene) -> None:
    """Another port, say: an old and a new node would not get on."""
    scene.absent, scene.wide = ("pg4",), True

    assert nodes.joining(FOUR) == ()


@pytest.mark.parametrize("others", [[], ["etcd4"]])
def test_member_of_etcd_leaves_before_the_others_are_told(
    done: list[str], monkeypatch: pytest.MonkeyPatch, others: list[str]
) -> None:
    """Restarting one of them could make it the leader; the last one to leave has them told."""
    monkeypatch.setattr(preflight, "strays", lambda _: others)

    nodes.remove(factory.CLUSTER, "etcd5", lambda: done.append("confirmed"))

    before = ["lead within", "confirmed", "install", "install_postgres", "leave etcd5"]
    assert done[: len(before)] == before
    told = ["roll haproxy2", "roll pg1", "settle", "read_rules"]
    assert [step for step in done if step in told] == ([] if others else told)


def test_others_forget_a_replica_before_it_goes(done: list[str]) -> None:
    """The balancers send it nobody any more when it stops."""
    nodes.remove(factory.CLUSTER, "pg4", lambda: None)

    assert done.index("settle") < done.index(FOUR.topology.container("pg4"))


def never() -> None:
    """Nobody is asked to confirm what is refused."""
    raise AssertionError


def kept(cluster: Cluster, node: str) -> str:
    """Return why a node cannot be removed."""
    with pytest.raises(CitadelleError) as refused:
        nodes.remove(cluster, node, never)
    return str(refused.value)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"roles": {"pg1": "replica", "pg4": "leader"}}, "pg4 est le primaire : « invoke switch"),
        ({"followers": "pg3\n"}, "pg4 alimente pg3"),
        ({"absent": ("pg2",)}, "pas nœud par nœud"),
        ({"absent": ("pg4",)}, "pg4 n'a ni conteneur ni données"),
    ],
)
def test_node_that_something_leans_on_stays(
    scene: Scene, changes: dict[str, Any], reason: str
) -> None:
    """Said before anything is touched."""
    for name, value in changes.items():
        setattr(scene, name, scene.roles | value if name == "roles" else value)

    assert kept(factory.CLUSTER, "pg4").startswith(reason)


def test_described_node_stays(scene: Scene) -> None:
    """machines.yml says first what the cluster is to be."""
    assert scene.roles
    assert "retirez d'abord la ligne" in kept(FOUR, "pg4")


@pytest.mark.parametrize("name", ["pg", "tools", "pg1-gw", "../pg1"])
def test_name_of_nothing(scene: Scene, name: str) -> None:
    """It would be part of a volume's name."""
    assert scene.roles
    assert "n'est pas un nom de nœud" in kept(factory.CLUSTER, name)
