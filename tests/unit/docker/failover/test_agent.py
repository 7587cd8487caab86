"""Test when a standby takes the leader lock of a silent primary, and when it does not."""

from __future__ import annotations

import itertools
import logging
import time

import pytest
from failover.agent import FAST_POLL_SECONDS, POLL_SECONDS, FailoverAgent
from failover.others import GONE, PROBE_PASSED, SILENT, UNREACHABLE, WAL_RECEIVED

from tests.unit.docker.failover_lab import CONFIG, PREFIX, SYNC, Etcd

MUTE, DEMOTED = UNREACHABLE, "Patroni y répond 503"
# A lease that was just renewed has this many whole seconds left.
FRESH = 18
PREFERRED = {"tags": {"failover_priority": 200}}


class Lab:
    """A standby, pg2, whose primary serves until told otherwise."""

    def __init__(self, **keys: object) -> None:
        self.etcd = Etcd(**keys)
        self.states = {"pg1": "", "pg2": ""}
        self.agent = FailoverAgent("pg2", PREFIX, self.etcd.call, self.ask)
        self.agent.turn()

    def ask(self, node: str, _path: str) -> str:
        """Return a node's current state."""
        return self.states[node]

    def suffer(self, state: str, seconds: float) -> None:
        """Put the primary in this state, and run the agent for that many simulated seconds."""
        self.states["pg1"] = state
        for _ in range(round(seconds / FAST_POLL_SECONDS)):
            self.agent.turn()

    @property
    def holder(self) -> str:
        """The node that holds the leader lock."""
        return self.etcd.value("leader")


@pytest.fixture(autouse=True)
def log(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    """Capture the agent's log."""
    caplog.set_level(logging.INFO)
    return caplog


@pytest.mark.parametrize(("state", "timeout"), [(MUTE, 2.0), (DEMOTED, 2.0), (GONE, 1.0)])
def test_standby_takes_the_lock_after_its_delay(
    log: pytest.LogCaptureFixture, state: str, timeout: float
) -> None:
    """The agent waits for its delay, halved if nothing listens, and logs its evidence."""
    lab = Lab()
    lab.suffer(state, timeout - 2 * FAST_POLL_SECONDS)
    assert lab.holder == "pg1"
    lab.suffer(state, 3 * FAST_POLL_SECONDS)

    assert lab.holder == "pg2"
    evidence = "" if state == GONE else ", bail renouvelé il y a plus de 4 s"
    assert log.messages[1:] == [
        f"succession : pg1 : {state}, {timeout:.0f},0 s{evidence} ; verrou pris",
        "succession : ne surveille personne",
    ]


def test_lock_ends_with_the_lease_of_its_own_patroni() -> None:
    """Otherwise the lock would outlive a successor that also dies."""
    lab = Lab()
    lab.suffer(GONE, 2)

    assert lab.etcd.rows["leader"]["lease"] == lab.etcd.rows["members/pg2"]["lease"]


KEYS: dict[str, dict[str, object]] = {
    "maintenance": {"config": {**CONFIG, "pause": True}},
    "désactivée": {"config": {**CONFIG, "succession_seconds": 0}},
    "cluster d'avant": {"config": {"loop_wait": 2}},
    "pas synchrone": {"sync": {**SYNC, "sync_standby": "pg3"}},
    "sans synchrone": {"sync": {**SYNC, "sync_standby": None}},
    "/sync d'un autre": {"sync": {**SYNC, "leader": "pg3"}},
    "quorum": {"sync": {**SYNC, "sync_standby": "pg2,pg3", "quorum": 1}},
    "jamais promu": {"members_pg2": {"tags": {"failover_priority": 0}}},
}


@pytest.mark.parametrize("keys", KEYS.values(), ids=KEYS)
def test_ineligible_standby_waits_for_the_lease(keys: dict[str, object]) -> None:
    """With these keys, the agent never takes the lock, however long the primary is down."""
    lab = Lab(**keys)
    lab.suffer(GONE, 30)

    assert lab.holder == "pg1"


def test_renewed_lease_is_a_sign_of_life(log: pytest.LogCaptureFixture) -> None:
    """Only the link between the two nodes is cut, which is logged once."""
    lab = Lab()
    lab.etcd.left = FRESH
    lab.suffer(MUTE, 30)

    assert lab.holder == "pg1"
    assert [m for m in log.messages if "lien coupé entre nous" in m] == log.messages[1:]


def test_primary_that_serves_again(log: pytest.LogCaptureFixture) -> None:
    """Short silences do not add up, and each one that comes near the limit is logged."""
    lab = Lab()
    for _ in range(10):
        lab.suffer(MUTE, 1.5)
        lab.suffer("", FAST_POLL_SECONDS)

    assert lab.holder == "pg1"
    assert log.messages[1:] == ["succession : muet 1,5 s ; surveille pg1"] * 10


def test_standby_freeze_does_not_count_against_the_primary(monkeypatch: pytest.MonkeyPatch) -> None:
    """A standby that was frozen for an hour must not count that time against the primary."""
    lab = Lab()
    hours = itertools.count(step=3600.0)
    monkeypatch.setattr(time, "monotonic", lambda: next(hours))
    lab.suffer(GONE, FAST_POLL_SECONDS)

    assert lab.holder == "pg1"


def test_preferred_standby_goes_first(log: pytest.LogCaptureFixture) -> None:
    """The other standby waits one more second, then takes over if the lock has not moved."""
    lab = Lab(sync={**SYNC, "sync_standby": "pg2,pg3"}, members_pg3=PREFERRED)
    lab.suffer(GONE, 1.8)
    assert lab.holder == "pg1"
    lab.suffer(GONE, 0.4)

    assert lab.holder == "pg2"
    assert "un réplica synchrone préféré passe d'abord" in log.messages[1]


def test_primary_never_seen_is_left() -> None:
    """After a power cut, the standby may be back first."""
    lab = Lab()
    lab.agent.last_seen_serving = ""
    lab.suffer(GONE, 30)

    assert lab.holder == "pg1"


def test_standby_that_left_etcd_takes_nothing() -> None:
    """Its Patroni has no lease to attach the lock to."""
    lab = Lab()
    del lab.etcd.rows["members/pg2"]
    lab.suffer(GONE, 30)

    assert lab.holder == "pg1"


def test_unfit_standby_takes_nothing(log: pytest.LogCaptureFixture) -> None:
    """Its Patroni could not promote it."""
    lab = Lab()
    lab.states["pg2"] = MUTE
    lab.suffer(GONE, 30)

    assert lab.holder == "pg1"
    assert "pg2 ne peut pas prendre sa place (sa machine ne répond pas)" in log.messages[1]


@pytest.mark.parametrize("name", ["leader", "sync"])
def test_what_changed_meanwhile_is_left(log: pytest.LogCaptureFixture, name: str) -> None:
    """The transaction fails if the key has changed since the agent last read it."""
    lab = Lab()

    def ask(node: str, _path: str) -> str:
        if node == "pg1":
            return GONE
        lab.etcd.put(name, lab.etcd.value(name))  # our own node is asked last
        return ""

    lab.agent.ask = ask
    lab.suffer(GONE, 1)

    assert lab.holder == "pg1"
    assert log.messages[1].endswith("le verrou ou /sync vient de changer")


def test_says_who_is_watched() -> None:
    """The agent publishes the name in a key that is attached to its own lease."""
    lab = Lab()

    assert lab.etcd.value("succession/pg2") == "pg1"
    assert lab.etcd.rows["succession/pg2"]["lease"] == "9"


def test_little_is_asked_at_rest() -> None:
    """While the primary is healthy, each turn makes one request to etcd."""
    lab = Lab()
    lab.etcd.paths.clear()
    pauses = [lab.agent.turn() for _ in range(5)]

    assert pauses == [POLL_SECONDS] * 5
    assert lab.etcd.paths == ["/kv/range"] * 5


def monitor_sees(monkeypatch, *paths):
    """Make these files of the node's monitor look recently touched."""
    monkeypatch.setattr("failover.agent.touched_within", lambda path, _: path in paths)


@pytest.mark.parametrize(("seen", "holder"), [([PROBE_PASSED], "pg2"), ([], "pg1")])
def test_stalled_primary_is_replaced_only_by_a_healthy_standby(monkeypatch, seen, holder):
    """A stalled primary is replaced despite its lease, if the standby's own probe passes."""
    monitor_sees(monkeypatch, *seen)
    lab = Lab(health_pg1={"stalled": "son disque n'écrit plus"})
    lab.etcd.left = FRESH
    lab.suffer("", 3)

    assert lab.holder == holder


def test_stall_that_ends_in_time(monkeypatch):
    """The agent uses the state that etcd holds when it decides."""
    monitor_sees(monkeypatch, PROBE_PASSED)
    lab = Lab(health_pg1={"stalled": "son disque n'écrit plus"})
    lab.etcd.left = FRESH
    lab.suffer("", 1)
    lab.etcd.put("health/pg1", {"stalled": ""})
    lab.suffer("", 5)

    assert lab.holder == "pg1"


def test_silent_primary_that_still_commits(monkeypatch):
    """While WAL still arrives, the lease may be late by five times the usual delay."""
    monitor_sees(monkeypatch, WAL_RECEIVED)
    lab = Lab()
    lab.suffer(MUTE, 60)
    assert lab.holder == "pg1"
    lab.etcd.left = 9
    lab.suffer(MUTE, 1)

    assert lab.holder == "pg2"


def test_agent_turned_off_during_a_failure_takes_nothing_and_can_be_turned_on_again():
    lab = Lab()
    lab.suffer(MUTE, 1)
    lab.etcd.put("config", CONFIG | {"succession_seconds": 0})
    lab.suffer(MUTE, 3)
    assert lab.holder == "pg1"

    lab.etcd.put("config", CONFIG)
    lab.suffer(MUTE, 3)
    assert lab.holder == "pg2"


def test_idle_primary_that_accepts_connections_gets_the_long_delay():
    lab = Lab()
    lab.suffer(SILENT, 9)
    assert lab.holder == "pg1"
    lab.etcd.left = 9
    lab.suffer(SILENT, 1)

    assert lab.holder == "pg2"


@pytest.mark.parametrize(("state", "seconds"), [(UNREACHABLE, 8), (DEMOTED, 2), (GONE, 1)])
def test_only_a_silent_machine_gets_its_own_delay(state, seconds):
    lab = Lab(config=CONFIG | {"silent_machine_seconds": 8})
    lab.suffer(state, seconds - 0.2)
    assert lab.holder == "pg1"
    lab.suffer(state, 0.3)

    assert lab.holder == "pg2"


def test_primary_that_resumes_with_an_error_is_kept():
    lab = Lab(config=CONFIG | {"silent_machine_seconds": 8})
    lab.suffer(UNREACHABLE, 6)
    lab.suffer(DEMOTED, 0.5)

    assert lab.holder == "pg1"


def test_preferred_standby_also_goes_first_after_the_long_delay():
    lab = Lab(sync={**SYNC, "sync_standby": "pg2,pg3"}, members_pg3=PREFERRED)
    lab.etcd.left = 9
    lab.suffer(SILENT, 10)
    assert lab.holder == "pg1"
    lab.etcd.left = 8
    lab.suffer(SILENT, 1)

    assert lab.holder == "pg2"
