"""Test the status of each node: its lag, and whether it could be promoted without loss."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, date, datetime
from typing import Any

import pytest
from rich.console import Console

from citadelle.backup.repository import Backup, Repository
from citadelle.clients import postgres
from citadelle.clients.etcd import Member as Etcd
from citadelle.clients.patroni import Member
from citadelle.databases import access
from citadelle.databases.access import Refusal
from citadelle.model.drift import Drift, Effect
from citadelle.model.finding import Code, Finding, Severity, joined
from citadelle.model.topology import Topology
from citadelle.observe import judgement, show
from citadelle.observe.snapshot import Status
from tests.laboratory import CONTAINERS, ETCD
from tests.unit import factory

TOPOLOGY = factory.topology()
HEALTH = {c.name: "healthy" for c in CONTAINERS}


NOW = datetime.now(UTC)
SAVED = Backup("F", "full", NOW, NOW, size=1, stored=1, first=1, last=1, error=False)


def status_with(
    *members: Member, seconds: dict[str, float] | None = None, topology: Topology = TOPOLOGY
) -> Status:
    """Return a status with these members."""
    saved = Repository((SAVED,), (), SAVED.stop)
    return Status(topology, "ca.crt", list(members), [], HEALTH, seconds=seconds or {}, saved=saved)


def replica(role: str = "sync_standby", state: str = "streaming", name: str = "pg2") -> Member:
    """Return a member that follows."""
    return Member(name, role, state, 1, 0)


def well() -> Status:
    """Return the status of a healthy cluster."""
    members = [replica("leader", "running", "pg1"), replica(), replica("replica", name="pg3")]
    etcd = [Etcd(name, healthy=True, leader=name == ETCD[0]) for name in ETCD]
    return replace(status_with(*members), etcd=etcd)


def first_member_json(status_: Status) -> dict[str, Any]:
    """Return the JSON of the first member."""
    found: dict[str, Any] = status_.as_json()["members"][0]
    return found


@pytest.mark.parametrize(
    ("role", "state", "priority", "expected"),
    [
        ("sync_standby", "streaming", "100", True),
        # Without a primary, the standby is not streaming but still has every commit.
        ("sync_standby", "running", "100", True),
        ("sync_standby", "starting", "100", False),
        ("sync_standby", "stopped", "100", False),
        ("sync_standby", "streaming", "0", False),
        ("replica", "streaming", "100", False),
        ("leader", "running", "100", False),
    ],
)
def test_promotable_without_loss(role: str, state: str, priority: str, *, expected: bool) -> None:
    """The node must be synchronous and running, with a priority above zero."""
    topology = factory.topology(pg2={"priority": int(priority)}, REMOTE_REPLICATION="secours")
    found = status_with(replica(role, state), topology=topology)

    assert first_member_json(found)["promotable_without_loss"] is expected


def test_stranger_is_not_promotable() -> None:
    """The member is not declared in machines.yml."""
    assert first_member_json(status_with(replica(name="pg9")))["promotable_without_loss"] is False


@pytest.mark.parametrize(
    ("rows", "expected"),
    [
        ("pg2|0\npg3|12.503991\n", {"pg2": 0.0, "pg3": 12.503991}),
        ("pg2|\n", {}),
        ("SET\n", {}),
        ("", {}),
    ],
)
def test_lag_is_read(rows: str, expected: dict[str, float]) -> None:
    """A NULL lag is unknown rather than zero."""
    assert postgres.parse_lag(rows) == expected


def test_lag_without_primary_is_unknown() -> None:
    assert postgres.replica_lag(TOPOLOGY, None) == {}


@pytest.mark.parametrize(("seconds", "expected"), [({"pg2": 1.25}, 1.25), ({}, None)])
def test_lag_in_json(seconds: dict[str, float], expected: float | None) -> None:
    """An unknown lag is null."""
    assert first_member_json(status_with(replica(), seconds=seconds))["lag_seconds"] == expected


@pytest.mark.parametrize(
    ("seconds", "size", "expected"),
    [
        ({"pg2": 1.25}, 16, "16 o, 1,2 s"),
        ({}, None, "? o, ? s"),
        ({}, 16777064, "16,8 Mo, ? s"),
        ({"pg2": 0.0}, 0, "0 o, 0,0 s"),
    ],
)
def test_lag_in_the_table(seconds: dict[str, float], size: int | None, expected: str) -> None:
    """The lag is shown in bytes and seconds, with a question mark when it is unknown."""
    found = status_with(Member("pg2", "sync_standby", "streaming", 1, size), seconds=seconds)

    assert expected in printed(found)


@pytest.mark.parametrize(
    ("role", "expected"), [("sync_standby", "pg2 (dc1)"), ("replica", "aucun nœud")]
)
def test_table_says_who_could_take_over(role: str, expected: str) -> None:
    found = printed(status_with(replica(role)))

    assert f"Promouvable sans perte en ce moment : {expected}." in found


def test_state_is_no_markup_and_drives_no_terminal() -> None:
    """Anyone who controls etcd can write arbitrary text into a member's state."""
    found = printed(status_with(replica(state="[/x]\x1b]52;c;")))

    assert "[/x]" in found
    assert "\x1b" not in found


@pytest.mark.parametrize(
    ("severity", "blocks", "key"),
    [
        (Severity.FAILURE, True, "problems"),
        (Severity.UNHEALTHY, False, "problems"),
        (Severity.URGENT, False, "warnings"),
        (Severity.WARNING, False, "warnings"),
        (Severity.NOTICE, False, None),
    ],
)
def test_severity_alone_decides_who_reads_a_finding(severity, blocks, key):
    finding = Finding(Code.SLOT, "vu", remedy="à faire", graded=severity)
    found = replace(well(), diagnosed=[finding])
    whole = found.as_json()

    assert bool(found.obstacles()) is blocks
    assert whole["healthy"] is (key != "problems")
    for name in ("problems", "warnings"):
        assert whole[name] == (["vu : à faire"] if name == key else [])
    assert found.report() == [finding]


@pytest.mark.parametrize(("code", "expected"), [(Code.DAMAGED, False), (Code.STALLED, True)])
def test_damaged_standby_is_not_promotable(code, expected):
    found = replace(status_with(replica()), diagnosed=[Finding(code, "", "pg2")])

    assert first_member_json(found)["promotable_without_loss"] is expected


@pytest.mark.parametrize("day", [date(2026, 12, 1), None])
def test_age_of_the_packages_is_told(day: date | None) -> None:
    """An unknown date is null in the JSON, and left out of the table."""
    found = Status(TOPOLOGY, "ca.crt", [], [], HEALTH, packages=day)

    assert found.as_json()["packages_as_of"] == (day and "2026-12-01")
    assert ("corrections de Debian jusqu'au 01/12/2026" in printed(found)) is (day is not None)


@pytest.mark.parametrize("learner", [True, False])
def test_etcd_member_without_a_vote_is_a_problem(*, learner: bool) -> None:
    """A learner looks healthy, but losing one other member would lose the quorum."""
    etcd = [Etcd("etcd1", healthy=True, leader=True), Etcd("etcd2", True, False, learner=learner)]
    found = Status(TOPOLOGY, "ca.crt", [], etcd, HEALTH, seconds={}).problems()

    assert ("etcd2 n'a pas de voix (learner)" in joined(found)) is learner


def test_states_are_told_in_french() -> None:
    """Patroni's and the engine's words are for programs: the JSON keeps them."""
    health = HEALTH | {"pg2": "unhealthy", "haproxy1": "exited"}
    members = [replica(state="creating replica", name="pg3")]
    found = Status(TOPOLOGY, "ca.crt", members, [], health)

    assert {"pg2 : malade", "haproxy1 : arrêté", "pg3 ne réplique pas (se copie)"} <= set(
        map(str, found.problems())
    )
    assert first_member_json(found)["state"] == "creating replica"


@pytest.mark.parametrize("paused", [True, False])
def test_maintenance_is_a_problem(*, paused: bool) -> None:
    """A paused Patroni promotes no standby, and nothing else would show it."""
    found = Status(TOPOLOGY, "ca.crt", [], [], HEALTH, paused=paused).problems()

    assert ("Patroni est en pause" in joined(found)) is paused


@pytest.mark.parametrize("closed", [True, False])
def test_pooler_that_takes_nobody_is_a_problem(*, closed: bool) -> None:
    """The container may be healthy while no client can connect."""
    refusals = [Finding(Code.POOLER_CLOSED, "fermé", "pgbouncer1")] if closed else []
    found = Status(TOPOLOGY, "ca.crt", [], [], HEALTH, refusals=refusals)

    assert found.has(Code.POOLER_CLOSED) is closed
    assert found.closed == (["pgbouncer1"] if closed else [])


@pytest.mark.parametrize(
    ("problem", "blocks"),
    [
        (Finding(Code.DAMAGED, "Des pages de pg2 sont abîmées", "pg2"), False),
        (Finding(Code.STARTUP_FAILURE, "La passerelle s'arrête", "pg2-gw"), False),
        (Finding(Code.DAMAGED, "pg2 a copié des pages abîmées de pg1", "pg1"), True),
        (Finding(Code.NO_PRIMARY, "pg2 seul a toutes les écritures"), True),
    ],
)
def test_wording_does_not_decide_what_blocks_an_operation(problem, blocks):
    found = Status(TOPOLOGY, "ca.crt", [], [], HEALTH, diagnosed=[problem])

    assert (problem in found.obstacles(without=["pg2"])) is blocks


@pytest.mark.parametrize(("chief", "expected"), [("etcd1", "etcd2"), ("etcd2", None)])
def test_misplaced_etcd_leader_is_told(chief: str, expected: str | None) -> None:
    """This happens after a failover, until `up` moves the leader."""
    etcd = [Etcd(name, healthy=True, leader=name == chief) for name in ETCD]
    found = Status(TOPOLOGY, "ca.crt", [replica("leader", "running", "pg1")], etcd, HEALTH)

    assert found.as_json()["better_etcd_leader"] == expected
    assert ("Leader etcd mal placé" in printed(found)) is (expected is not None)


@pytest.mark.parametrize(
    ("findings", "words"),
    [
        (access.findings({"app": Refusal("app", "read_only")}), "refuse les écritures"),
        (access.findings({"app": Refusal("app", "pooler_lookup")}), "« invoke up » le répare"),
        (judgement.stalled_imports(["dpi 2"]), "« invoke db.import 'dpi 2' »"),
        (
            judgement.closing_drift(
                [Drift("haproxy", "haproxy1", "rw", "maint", "ready", Effect.CLOSES)]
            ),
            "--revert-drift",
        ),
    ],
)
def test_closed_access_is_unhealthy_and_blocks_no_operation(findings, words):
    """One application's trouble must not keep the cluster from being maintained."""
    found = replace(well(), diagnosed=[*findings]).require().as_json()

    assert (well().healthy, found["healthy"]) == (True, False)
    assert [words in problem for problem in found["problems"]] == [True]


def printed(found: Status) -> str:
    """Return the table as a terminal of 80 columns shows it."""
    screen = Console(width=80)
    with screen.capture() as capture:
        screen.print(show.cluster(found))
    return capture.get()
