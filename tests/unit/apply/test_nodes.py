"""Test how nodes join or leave: when the others proceed, and what blocks a node's removal."""

from __future__ import annotations

from typing import Any

import pytest

from citadelle import pki
from citadelle.apply import executor
from citadelle.apply.nodes import join, leave
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member
from citadelle.deploy import containers
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.observe.snapshot import Status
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
    monkeypatch.setattr(leave, "Patroni", lambda *_: found)
    monkeypatch.setattr(executor, "prepare", lambda cluster, **_: found.observe(cluster))
    monkeypatch.setattr(executor, "require_rolling", Status.require)
    monkeypatch.setattr(engine, "require", lambda: None)
    for name in ("fingerprint", "ensure", "require"):
        monkeypatch.setattr(pki, name, lambda _: None)
    monkeypatch.setattr(postgres, "run_sql", lambda *_: found.followers)
    monkeypatch.setattr(preflight, "nodes_with_data", lambda _: set())
    return found


@pytest.mark.parametrize(
    ("beside", "expected"), [(("pg1-agent",), ()), ((), ("backup1",))], ids=["first", "replaced"]
)
def test_first_repository_is_an_ordinary_up(
    scene: Scene, beside: tuple[str, ...], expected: tuple[str, ...]
) -> None:
    """Its agents are absent in pods that stay; those of one that was lost are there."""
    scene.absent, scene.beside = ("backup1",), beside

    assert join.joining_nodes(factory.CLUSTER) == expected


@pytest.mark.parametrize("beside", [(), ("backup1-drill",)], ids=["", "after a new version"])
def test_new_node_joins_a_healthy_cluster(scene: Scene, beside: tuple[str, ...]) -> None:
    """No other node has lost a container; a new version's are started with it."""
    scene.absent, scene.beside = ("pg4",), beside

    assert join.joining_nodes(FOUR) == ("pg4",)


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
    """`up` then brings everything up, or repairs it, at once."""
    scene.absent = absent
    scene.roles |= roles

    assert join.joining_nodes(FOUR) == ()


def never() -> None:
    """Nobody is asked to confirm what is refused."""
    raise AssertionError


def kept(cluster: Cluster, node: str) -> str:
    """Return why a node cannot be removed."""
    with pytest.raises(CitadelleError) as refused:
        leave.remove(cluster, node, never)
    return str(refused.value)


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"roles": {"pg1": "replica", "pg4": "leader"}}, "pg4 est le primaire : « invoke switch"),
        ({"followers": "pg3\n"}, "pg4 alimente pg3"),
        ({"absent": ("pg2",)}, "Cluster pas sain"),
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
