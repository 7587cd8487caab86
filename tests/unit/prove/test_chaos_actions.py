"""What faults send to the engine, and that each may be undone twice."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from citadelle import pki
from citadelle.apply import etcd_member
from citadelle.base.errors import CitadelleError
from citadelle.clients import confined, namespace
from citadelle.model.cluster import Cluster
from citadelle.prove.chaos import containers, cuts, faults_etcd, faults_storage, mend, processes
from citadelle.prove.wan import line
from tests.laboratory import ETCD, PG
from tests.unit import chaos_lab
from tests.unit.factory import CLUSTER

ORDER = containers.order(CLUSTER.topology)
FIRST, PEER, THIRD = (etcd_member.peer_url(CLUSTER.topology, node) for node in ETCD)


def use(monkeypatch: pytest.MonkeyPatch, engine: chaos_lab.Engine) -> chaos_lab.Engine:
    """Give every module that acts on the cluster this engine."""
    for module in (confined, containers, etcd_member, line, namespace, processes):
        monkeypatch.setattr(module, "engine", engine)
    monkeypatch.setattr(pki, "fingerprint", lambda _home: "ca")
    return engine


@pytest.fixture
def engine(monkeypatch: pytest.MonkeyPatch) -> chaos_lab.Engine:
    """Return an engine whose containers all run."""
    return use(monkeypatch, chaos_lab.Engine())


@pytest.mark.parametrize(
    ("state", "verb"),
    [({"Paused": True}, "unpause"), ({"Running": False, "Status": "exited"}, "start")],
    ids=["figé", "mort"],
)
def test_revive(monkeypatch: pytest.MonkeyPatch, state: dict[str, Any], verb: str) -> None:
    """A frozen container is woken, a dead one started."""
    engine = use(monkeypatch, chaos_lab.Engine(pg1=state))
    field = chaos_lab.field()
    field.touched = {"pg1"}
    containers.revive(field)

    assert engine.verbs() == [(verb, "pg1")]


def test_what_runs_is_left_alone(engine: chaos_lab.Engine) -> None:
    """A restore may run twice, and after the engine's own restart."""
    field = chaos_lab.field()
    field.touched = set(ORDER)
    containers.revive(field)

    assert engine.commands == []


def test_only_what_was_touched(monkeypatch: pytest.MonkeyPatch) -> None:
    """What an operator stopped on purpose stays stopped."""
    engine = use(monkeypatch, chaos_lab.Engine(pg1={"Running": False}, pg2={"Running": False}))
    field = chaos_lab.field()
    field.touched = {"pg2"}
    containers.revive(field)

    assert engine.verbs() == [("start", "pg2")]


def test_touched_before_it_is_killed(engine: chaos_lab.Engine) -> None:
    """The engine may have killed one of two before it failed."""
    engine.refused = ("kill",)
    field = chaos_lab.field()
    with pytest.raises(CitadelleError):
        containers.kill(field, *containers.pod("pg1"))

    assert field.touched == {"pg1", "pg1-gw"}


@pytest.mark.parametrize(
    ("stat", "verbs"),
    [
        ("1 (patroni) T 0", ["exec", "kill", "restart"]),
        ("1 (patroni (x)) S 0", ["exec", "exec"]),
    ],
    ids=["init arrêté", "démon seul"],
)
def test_thaw(engine: chaos_lab.Engine, stat: str, verbs: list[str]) -> None:
    """A stopped init comes back by a restart: only that gives its health checks back."""
    engine.said = {"/proc/1/stat": stat}
    field = chaos_lab.field()
    field.touched = field.frozen = {"pg1"}
    containers.revive(field)

    assert [argv[0] for argv in engine.commands] == verbs


def test_gateways_wake_before_postgresql() -> None:
    """A woken zombie then meets at once the clients that were sent to it."""
    assert all(ORDER.index(f"{node}-gw") < ORDER.index(node) for node in PG)


@pytest.mark.parametrize("node", ETCD)
def test_no_network_holder_is_touched(node: str) -> None:
    """A pod's namespace, its addresses and its cuts live in its holder."""
    assert node in ORDER
    assert not any(name.endswith("-net") for name in ORDER)


class Quorum:
    """etcd's answers to the requests of a rejoin."""

    calls: list[tuple[str, dict[str, object]]]
    asked: list[tuple[str, ...]]
    learners = 0

    def __init__(self, cluster: Cluster, nodes: Sequence[str]) -> None:
        self.token, self.topology = "", cluster.topology
        self.asked.append(tuple(nodes))

    def login(self, user: str, _password: str) -> None:
        """Note who asks."""
        self.calls.append(("login", {"user": user}))

    def call(self, path: str, body: dict[str, object], _nodes=()) -> dict[str, object]:
        """Know etcd1 and the lost etcd2."""
        self.calls.append((path, body))
        known = [{"ID": "11", "peerURLs": [FIRST]}, {"ID": "22", "peerURLs": [PEER]}]
        return {"members": known, "member": {"ID": "23"}}

    def counter(self, _node: str, _name: str) -> int:
        """Say whether the member only learns."""
        return self.learners


@pytest.fixture
def quorum(monkeypatch: pytest.MonkeyPatch) -> type[Quorum]:
    """Give the rejoin this quorum."""
    monkeypatch.setattr(Quorum, "calls", [], raising=False)
    monkeypatch.setattr(Quorum, "asked", [], raising=False)
    monkeypatch.setattr(etcd_member, "Etcd", Quorum)
    monkeypatch.setattr(faults_etcd, "Etcd", Quorum)
    return Quorum


def lost(node: str) -> Any:  # noqa: ANN401  # a Field
    """Return a field on which one member lost its data."""
    field = chaos_lab.field()
    field.wiped = {node}
    return field


def test_rejoin_forgets_then_expects(engine: chaos_lab.Engine, quorum: type[Quorum]) -> None:
    """As root; the old identity goes first, and the new one votes once it has caught up."""
    faults_etcd.rejoin(lost("etcd2"))

    assert [call for call in quorum.calls if call[0] != "/cluster/member/list"] == [
        ("login", {"user": "root"}),
        ("/cluster/member/remove", {"ID": "22"}),
        ("/cluster/member/add", {"peerURLs": [PEER], "isLearner": True}),
        ("/cluster/member/promote", {"ID": "23"}),
    ]


def test_rejoin_starts_once_as_existing(engine: chaos_lab.Engine, quorum: type[Quorum]) -> None:
    """Stopped, cleared of a failed start's remains, started; the delivered word comes back."""
    faults_etcd.rejoin(lost("etcd2"))
    last = [(argv[0], argv[-1]) for argv in engine.commands]
    name = CLUSTER.topology.container("etcd2")

    assert last[1:] == [
        ("stop", name),
        ("run", etcd_member.DATA),
        ("run", f"etcd1={FIRST},etcd2={PEER}"),
        ("start", name),
        ("run", f"etcd1={FIRST},etcd2={PEER},etcd3={THIRD}"),
    ]
    assert [argv[-2] for argv in engine.commands if "etcd1=" in argv[-1]] == ["existing", "new"]


def test_rejoin_starts_the_network_first(engine: chaos_lab.Engine, quorum: type[Quorum]) -> None:
    """A lost site's is down too, and Docker starts nothing in the network of what does not run."""
    faults_etcd.rejoin(lost("etcd2"))
    started = [argv[1:] for argv in engine.commands if argv[0] == "start"]

    assert started == [tuple(map(CLUSTER.topology.container, ("etcd2-net", "etcd2")))]


def test_a_member_with_data_is_not_replaced(engine: chaos_lab.Engine, quorum: type[Quorum]) -> None:
    """A second restore, or a crash between two steps, does not make it forget again."""
    engine.said = {etcd_member.WAL: "0000000000000000-0000000000000000.wal"}
    faults_etcd.rejoin(lost("etcd2"))

    assert quorum.calls == []


def test_a_learner_with_data_is_taken_in_anew(
    engine: chaos_lab.Engine, quorum: type[Quorum], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A return that stopped before the vote: the member serves, and counts in no majority."""
    monkeypatch.setattr(quorum, "learners", 1)
    engine.said = {etcd_member.WAL: "0000000000000000-0000000000000000.wal"}
    faults_etcd.rejoin(lost("etcd2"))

    assert quorum.calls[-1] == ("/cluster/member/promote", {"ID": "23"})


@pytest.mark.parametrize("node", ETCD)
def test_members_are_asked_of_the_others(
    engine: chaos_lab.Engine, quorum: type[Quorum], node: str
) -> None:
    """A learner answers « rpc not supported for learner » (seen with etcd1, the first asked)."""
    faults_etcd.rejoin(lost(node))

    assert quorum.asked == [tuple(other for other in ETCD if other != node)]


def test_no_password_on_a_command_line(engine: chaos_lab.Engine, quorum: type[Quorum]) -> None:
    """Root's password is only in the body of a request."""
    faults_etcd.rejoin(lost("etcd2"))
    secret = CLUSTER.settings.etcd_root_password.reveal()

    assert not any(secret in word for argv in engine.commands for word in argv)


def test_full_disk_needs_a_postgresql(engine: chaos_lab.Engine) -> None:
    """Limiting nobody would prove nothing: the script is told that one must be reached."""
    processes.limit_files("c-pg1", faults_storage.FULL_BYTES)
    processes.limit_files("c-pg1", None)
    needed = [argv[argv.index(processes.POSTGRES) + 1] for argv in engine.commands]

    assert needed == ["", "1"]


def test_everything_is_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a crash nobody knows what was touched."""
    seen: dict[str, set[str]] = {"cut": set(), "touched": set(), "wiped": set(), "limited": set()}
    repairs = (
        (cuts, "heal"),
        (containers, "revive"),
        (faults_etcd, "rejoin"),
        (faults_storage, "free"),
    )
    for (module, undo), kind in zip(repairs, seen, strict=True):
        monkeypatch.setattr(module, undo, lambda f, k=kind: seen[k].update(getattr(f, k)))
    monkeypatch.setattr(mend.faults_stalls, "unblock", lambda _: None)

    assert mend.everything(CLUSTER) == []
    assert seen["touched"] == set(ORDER)
    assert seen["cut"] > {*ETCD, *PG}
    assert (seen["wiped"], seen["limited"]) == (set(ETCD), set(PG))


def test_mending_goes_on_past_a_failure(
    monkeypatch: pytest.MonkeyPatch, quorum: type[Quorum]
) -> None:
    """One container that is gone does not keep the others down."""
    stopped = {name.replace("-", "_"): {"Running": False} for name in ORDER}
    engine = use(monkeypatch, chaos_lab.Engine(**stopped))
    engine.refused = (CLUSTER.topology.container("etcd1"),)
    engine.said = {etcd_member.WAL: "0.wal", "qdisc": "[]"}
    problems = mend.everything(CLUSTER)

    assert problems
    assert {name for verb, name in engine.verbs() if verb == "start"} == set(ORDER)
