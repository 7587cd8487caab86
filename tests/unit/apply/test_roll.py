"""A roll: in which order, what stops it, what it refuses before anything is touched."""

from __future__ import annotations

import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest
from invoke.exceptions import Exit

from citadelle.apply import etcd_leader, lifecycle, recreate, reload, roll, switchover
from citadelle.apply.node_restart import Roll
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.etcd import Member as EtcdMember
from citadelle.clients.patroni import Member
from citadelle.commands import shared
from citadelle.deploy import compose, images
from citadelle.model.cluster import Cluster
from citadelle.model.credentials import CREDENTIALS
from citadelle.model.inventory import PLANES
from citadelle.model.settings import FROZEN
from citadelle.model.topology import Topology
from citadelle.observe import status
from citadelle.observe.status import Status
from tests.laboratory import CONTAINERS, ETCD, HAPROXY, PG, PGBOUNCER
from tests.unit import factory

TOPOLOGY = factory.topology()
ALL = (*ETCD, *PG, *HAPROXY, *PGBOUNCER, "backup1", "watch1")


def seen(
    leader: str = "pg1",
    chief: str = "etcd1",
    missing: Iterable[str] = (),
    topology: Topology = TOPOLOGY,
) -> Status:
    """Return a status: pg2 is the synchronous standby unless it leads; some containers missing."""
    sync = "pg2" if leader != "pg2" else "pg1"
    roles = dict.fromkeys(PG, "replica") | {leader: "leader", sync: "sync_standby"}
    return Status(
        topology,
        "ca.crt",
        [Member(n, r, "running" if r == "leader" else "streaming", 1, 0) for n, r in roles.items()],
        [EtcdMember(name, healthy=True, leader=name == chief) for name in ETCD],
        {c.name: "absent" if c.name in missing else "healthy" for c in CONTAINERS},
    )


class Scene:
    """What a roll did, and what the cluster looks like meanwhile."""

    def __init__(self) -> None:
        self.events: list[str] = []
        self.leader = "pg1"
        self.missing: list[str] = []
        # The node that does not come back.
        self.broken = ""
        # Nodes that run with settings of before.
        self.waiting: list[str] = []

    def restart(self, _roll: Roll, name: str) -> None:
        """Restart a node."""
        self.events.append(name)
        if name == self.broken:
            self.missing.append(name)

    def switch(self, *_: object) -> Any:  # noqa: ANN401  # an Outcome, of which one field matters
        """Hand over to pg2."""
        self.events.append(f"bascule de {self.leader}")
        self.leader = "pg2"
        return type("Outcome", (), {"problem": None})


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Put a fake cluster in the place of the real one."""
    found = Scene()
    monkeypatch.setattr(roll, "restart", found.restart)
    monkeypatch.setattr(roll, "BACK_SECONDS", 0)
    monkeypatch.setattr(switchover, "run", found.switch)
    monkeypatch.setattr(status, "health", lambda *_: seen(found.leader, missing=found.missing))
    patroni = {"leader": lambda _: found.leader, "pending_restart": lambda _: found.waiting}
    monkeypatch.setattr(roll, "Patroni", lambda *_: type("Patroni", (), patroni)())
    monkeypatch.setattr(lifecycle, "install", lambda *_: found.events.append("install"))
    monkeypatch.setattr(lifecycle, "install_postgres", lambda *_: None)
    monkeypatch.setattr(recreate, "remove_former", lambda *_: None)
    monkeypatch.setattr(etcd_leader, "keep_apart", lambda *_: None)
    monkeypatch.setattr(lifecycle, "settle", lambda *_: found.events.append("settle"))
    monkeypatch.setattr(
        lifecycle, "share_configuration", lambda _: found.events.append("configuration")
    )
    monkeypatch.setattr(roll.collations, "on_primary", lambda _: lambda *_: "")
    monkeypatch.setattr(reload, "pg_hba", lambda *_: [])
    monkeypatch.setattr(images, "tag", lambda *_, **__: "etiquette")
    return found


@pytest.fixture
def place(ready: Cluster, tmp_path: Path) -> Home:
    """A home whose `build/compose.env` is that of the running cluster."""
    home = Home(shutil.copytree(ready.home.path, tmp_path / "home"))
    compose.write(factory.cluster(home))
    return home


def test_everything_passes_once() -> None:
    """No node is forgotten, none comes twice."""
    assert sorted(roll.order(seen())) == sorted(ALL)


@pytest.mark.parametrize("chief", ETCD)
def test_etcd_leader_comes_last_of_its_kind(chief: str) -> None:
    """One election instead of several."""
    assert roll.order(seen(chief=chief))[: len(ETCD)][-1] == chief


@pytest.mark.parametrize(
    ("leader", "expected"), [("pg1", ["pg3", "pg2", "pg1"]), ("pg2", ["pg3", "pg1", "pg2"])]
)
def test_primary_comes_last_of_its_kind(leader: str, expected: list[str]) -> None:
    """The remote first; the synchronous standby just before: the primary goes there."""
    found = [name for name in roll.order(seen(leader)) if name in PG]

    assert found == expected


def test_primary_hands_over_before_its_turn(scene: Scene, place: Home) -> None:
    """And only then is restarted."""
    roll.run(factory.cluster(place))
    turn = scene.events.index("bascule de pg1")

    assert scene.events[turn : turn + 2] == ["bascule de pg1", "pg1"]


def test_one_node_only(scene: Scene, place: Home) -> None:
    """--node touches no other; a primary that waits for a restart is only named."""
    scene.waiting = ["pg1"]
    done = roll.run(factory.cluster(place), "haproxy2")

    assert scene.events == ["install", "configuration", "haproxy2", "settle"]
    assert done.notes == ["pg1 attend un redémarrage : « invoke roll --node pg1 »."]


def test_node_that_still_waits_for_a_restart_gets_one(scene: Scene, place: Home) -> None:
    """A smaller max_connections reaches a standby only after its primary."""
    scene.waiting = ["pg3"]
    roll.run(factory.cluster(place))

    assert scene.events[-2:] == ["pg3", "settle"]


def test_new_port_is_no_dead_cluster(
    scene: Scene, place: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Refused by its name, before anything is asked at the new port."""
    monkeypatch.setattr(status, "health", lambda *_: pytest.fail("asked"))

    with pytest.raises(CitadelleError, match="PG_PORT change pour tout le cluster"):
        roll.run(factory.cluster(place, PG_PORT="5433"))


def test_first_node_that_does_not_come_back_stops_it(scene: Scene, place: Home) -> None:
    """The others are untouched, and named."""
    scene.broken = "pg2"
    expected = r"(?s)pg2 .*nœuds pas touchés : pg1, haproxy1, haproxy2, pgbouncer1, pgbouncer2"
    with pytest.raises(CitadelleError, match=expected):
        roll.run(factory.cluster(place))

    assert scene.events[-1] == "pg2"


def test_container_of_a_new_version_is_started_first(
    scene: Scene, place: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A cluster of before has none, and is updated without a cut all the same."""

    def apply(_cluster: Cluster, names: list[str]) -> None:
        scene.events += names
        scene.missing = []

    monkeypatch.setattr(recreate, "apply", apply)
    scene.missing = ["backup1-drill"]
    roll.run(factory.cluster(place), "haproxy2")

    assert scene.events == ["install", "backup1-drill", "configuration", "haproxy2", "settle"]


def test_unhealthy_cluster_is_refused(scene: Scene, place: Home) -> None:
    """Before anything is delivered or restarted."""
    scene.missing = ["haproxy1"]
    with pytest.raises(CitadelleError, match="haproxy1 : absent"):
        roll.run(factory.cluster(place))

    assert scene.events == []


def test_unknown_node_is_refused(scene: Scene, place: Home) -> None:
    """With the names that there are."""
    with pytest.raises(CitadelleError, match=r"Nœud inconnu : pg9 .connus : etcd1"):
        roll.run(factory.cluster(place), "pg9")

    assert scene.events == []


@pytest.mark.parametrize(
    ("variable", "value"),
    [("PG_PORT", "5433"), ("SUBNET", "10.209.68.0/22"), ("GATEWAY_PORT", "8444")],
)
def test_change_of_the_whole_is_refused(
    scene: Scene, place: Home, variable: str, value: str
) -> None:
    """Old and new nodes would not find each other: that is `invoke up`'s."""
    changed = factory.cluster(place, **{variable: value})
    with pytest.raises(CitadelleError, match=r"Pas nœud par nœud.*invoke up"):
        roll.run(changed)

    assert scene.events == []


@pytest.mark.parametrize(
    ("variable", "value"), [("PGBOUNCER_POOL_SIZE", "21"), ("PATRONI_TTL", "40")]
)
def test_change_of_files_is_taken(scene: Scene, place: Home, variable: str, value: str) -> None:
    """Each node alone can take it."""
    changed = factory.cluster(place, **{variable: value})
    roll.run(changed)

    assert set(ALL) <= set(scene.events)


def test_new_image_is_taken(scene: Scene, place: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    """The ordinary reason for a roll."""
    monkeypatch.setattr(images, "tag", lambda _: "nouvelle")
    roll.run(factory.cluster(place))

    assert set(ALL) <= set(scene.events)


@pytest.mark.parametrize("plane", PLANES)
def test_new_authority_is_refused(scene: Scene, place: Home, plane: str) -> None:
    """Old and new nodes would not trust each other: what runs has an unknown one."""
    running = compose.read_env(place.compose_env) | {compose.remembered_authority(plane): "autre"}
    place.compose_env.write_text(compose.env_file(running))
    with pytest.raises(CitadelleError, match=f"AUTHORITY_{plane.upper().replace('-', '_')} "):
        roll.run(factory.cluster(place))

    assert scene.events == []


@pytest.mark.parametrize("secret", [c.secret for c in CREDENTIALS])
def test_new_password(scene: Scene, place: Home, secret: str) -> None:
    """One by which nodes prove themselves to each other waits for `up`; others are taken."""
    changed = factory.cluster(place, **{secret: "un.tout.autre.secret.0123"})
    if next(c.rolling for c in CREDENTIALS if c.secret == secret):
        roll.run(changed)
        return
    with pytest.raises(CitadelleError, match="un mot de passe interne change"):
        roll.run(changed)

    assert scene.events == []


def test_what_was_never_noted_is_no_change(scene: Scene, place: Home) -> None:
    """The cluster was brought up by a version that did not note it."""
    lines = place.compose_env.read_text().splitlines(keepends=True)
    noted = ("AUTHORITY_", "INTERNAL_SECRETS", *FROZEN)
    kept = [line for line in lines if not line.startswith(noted)]
    assert len(kept) == len(lines) - len(PLANES) - 1 - len(FROZEN)
    place.compose_env.write_text("".join(kept))
    roll.run(factory.cluster(place))

    assert set(ALL) <= set(scene.events)


def test_older_nodes_are_left_to_up(scene: Scene, place: Home) -> None:
    """Brought up by a version whose nodes do not work beside ours, which did not say so."""
    lines = place.compose_env.read_text().splitlines(keepends=True)
    place.compose_env.write_text("".join(x for x in lines if not x.startswith("GENERATION=")))
    with pytest.raises(CitadelleError, match="GENERATION change"):
        roll.run(factory.cluster(place))

    assert scene.events == []


def test_looking_leaves_the_memory_of_what_runs(
    scene: Scene, place: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`.env` has another port already: a command that only looks must not take it for applied."""
    changed = factory.cluster(place, GATEWAY_PORT="15999")
    monkeypatch.setattr(shared, "current_cluster", lambda: changed)
    monkeypatch.setattr(engine, "interactive", lambda _: 0)
    with pytest.raises(Exit):
        shared.tools_run("psql")
    with pytest.raises(CitadelleError, match="GATEWAY_PORT change"):
        roll.run(changed)

    assert scene.events == []
