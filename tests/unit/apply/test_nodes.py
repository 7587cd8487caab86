"""Test how nodes join or leave: when the others proceed, and what blocks a node's removal."""

from __future__ import annotations

from typing import Any

import pytest

from citadelle import pki
from citadelle.apply import executor
from citadelle.apply.nodes import join
from citadelle.apply.procedures import leave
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
    """A fake cluster of four PostgreSQL nodes, with their roles and containers."""

    def __init__(self) -> None:
        self.roles = {"pg1": "leader", "pg2": "sync_standby", "pg3": "replica", "pg4": "replica"}
        self.absent: tuple[str, ...] = ()
        # These containers are absent although their node is present.
        self.beside: tuple[str, ...] = ()
        self.followers = ""

    def containers(self, cluster: Cluster) -> dict[str, str]:
        """Return the health of each container."""
        found = dict.fromkeys(cluster.topology.container_names, "healthy")
        gone = [*self.beside]
        gone += [name for node in self.absent for name in cluster.topology.services(node)]
        return found | {name: "absent" for name in gone if name in found}

    def inspected(self, cluster: Cluster) -> dict[str, str]:
        """Return the containers that exist."""
        return {name: word for name, word in self.containers(cluster).items() if word != "absent"}

    def members(self) -> list[Member]:
        """Return Patroni's members."""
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
        """Return the cluster's status."""
        etcd = [EtcdMember(n, healthy=True, leader=n == "etcd1") for n in cluster.etcd]
        return Status(cluster.topology, "ca", self.members(), etcd, self.containers(cluster))


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Replace the real cluster with the fake one."""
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
    monkeypatch.setattr(engine.volumes, "find", lambda *_, **__: [])
    return found


@pytest.mark.parametrize(
    ("beside", "expected"), [(("pg1-agent",), ()), ((), ("backup1",))], ids=["first", "replaced"]
)
def test_first_repository_is_an_ordinary_up(
    scene: Scene, beside: tuple[str, ...], expected: tuple[str, ...]
) -> None:
    """A first repository needs new agents in existing pods; a replaced one already has them."""
    scene.absent, scene.beside = ("backup1",), beside

    assert join.joining_nodes(factory.CLUSTER) == expected


@pytest.mark.parametrize("beside", [(), ("backup1-drill",)], ids=["", "after a new version"])
def test_new_node_joins_a_healthy_cluster(scene: Scene, beside: tuple[str, ...]) -> None:
    """A container that a new version adds to another node does not prevent the join."""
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
def test_ordinary_start_has_no_joining_node(
    scene: Scene, absent: tuple[str, ...], roles: dict[str, str]
) -> None:
    """In these cases, `up` starts or repairs everything at once."""
    scene.absent = absent
    scene.roles |= roles

    assert join.joining_nodes(FOUR) == ()


def must_not_confirm() -> None:
    """Fail, because a refused removal must not ask for confirmation."""
    raise AssertionError


def removal_refusal(cluster: Cluster, node: str) -> str:
    """Return why a node cannot be removed."""
    with pytest.raises(CitadelleError) as refused:
        leave.remove(cluster, node, must_not_confirm)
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
def test_node_that_is_still_needed_is_not_removed(
    scene: Scene, changes: dict[str, Any], reason: str
) -> None:
    """The removal is refused before confirmation is asked for."""
    for name, value in changes.items():
        setattr(scene, name, scene.roles | value if name == "roles" else value)

    assert removal_refusal(factory.CLUSTER, "pg4").startswith(reason)


def test_node_still_in_the_inventory_is_not_removed(scene: Scene) -> None:
    """The node must first be removed from machines.yml."""
    assert scene.roles
    assert "retirez d'abord la ligne" in removal_refusal(FOUR, "pg4")


@pytest.mark.parametrize("name", ["pg", "tools", "pg1-gw", "../pg1"])
def test_invalid_node_name_is_refused(scene: Scene, name: str) -> None:
    """An invalid node name would end up in a volume's name."""
    assert scene.roles
    assert "n'est pas un nom de nœud" in removal_refusal(factory.CLUSTER, name)
