"""Test that clients are paused only while the timer is armed, and resumed after any failure."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from citadelle.apply.switchover.drain import DrainOptions, DrainTimeout
from citadelle.apply.switchover.pause import paused
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import pgbouncer
from citadelle.clients.pgbouncer import AdminCommand
from tests.laboratory import PGBOUNCER
from tests.unit import fake_poolers
from tests.unit.factory import CLUSTER
from tests.unit.fake_poolers import DATABASES, Scene

HOME = Home(Path("nowhere"))
IMPATIENT = DrainOptions(DrainTimeout(0))
EVERYTHING = len(PGBOUNCER) * len(DATABASES)


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Fake poolers and timers."""
    return fake_poolers.install(monkeypatch)


def verbs(scene: Scene) -> list[str]:
    """Return what happened, without names."""
    return [event.split(" ")[0] for event in scene.events]


def test_order(scene: Scene) -> None:
    """The timers run before anyone waits, and until everyone goes on."""
    with paused(CLUSTER, Steps()):
        scene.events.append("body")

    pauses, resumes = ["PAUSE"] * EVERYTHING, ["RESUME"] * EVERYTHING
    assert verbs(scene) == ["arm", *pauses, "body", *resumes, "disarm"]


@pytest.mark.parametrize("error", [CitadelleError("refus"), KeyboardInterrupt()])
def test_body_that_fails_resumes(scene: Scene, error: BaseException) -> None:
    """A refusal of Patroni or Ctrl-C leaves nobody paused."""
    with pytest.raises(type(error)), paused(CLUSTER, Steps()):
        raise error

    assert (scene.paused, verbs(scene)[-1]) == (set(), "disarm")


def test_late_pause_resumes_all(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """One long transaction on one pooler: the others are let go too, and the message says so."""

    def give(orders: Sequence[AdminCommand], seconds: float, _idle: object) -> list[AdminCommand]:
        scene.give(orders, seconds)
        return [orders[-1]]

    monkeypatch.setattr(pgbouncer, "send_commands", give)
    expected = f"{PGBOUNCER[-1]}/app_ro .plus de 2 s.*Rien n'a été changé"
    with pytest.raises(CitadelleError, match=expected), paused(CLUSTER, Steps(), wait=IMPATIENT):
        scene.events.append("body")

    assert scene.paused == set()
    assert "body" not in scene.events


def test_order_that_never_came_is_no_problem(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """RESUME of what was not paused yet: PgBouncer says so, and that is success."""

    def nothing(
        orders: Sequence[AdminCommand], _seconds: float, _idle: object
    ) -> list[AdminCommand]:
        return list(orders)

    monkeypatch.setattr(pgbouncer, "send_commands", nothing)
    with (
        pytest.raises(CitadelleError, match="PAUSE impossible"),
        paused(CLUSTER, Steps(), wait=IMPATIENT),
    ):
        pass

    assert verbs(scene)[-1] == "disarm"


def test_failed_resume_leaves_the_timers(scene: Scene) -> None:
    """Where this command cannot resume, the timer of the container must."""
    with pytest.raises(CitadelleError, match="RESUME refusé"), paused(CLUSTER, Steps()):
        scene.broken = PGBOUNCER[0]

    assert {name for name, _ in scene.paused} == {PGBOUNCER[0]}
    assert "disarm" not in scene.events


def test_timer_that_fired_is_told(scene: Scene) -> None:
    """Clients went on too early: the operator must know that they may have seen errors."""
    with paused(CLUSTER, Steps()) as held:
        scene.paused.clear()

    assert held.problem() is not None


def test_pause_in_time_is_no_problem(scene: Scene) -> None:
    """The warning above is not always there."""
    with paused(CLUSTER, Steps()) as held:
        pass

    assert held.problem() is None
    assert len(held.durations) == EVERYTHING


def test_writers_can_go_first(scene: Scene) -> None:
    """Readers wait for the load balancers a little longer."""
    with paused(CLUSTER, Steps()) as held:
        held.resume(lambda database: not database.read_only)
        left = {name for _, name in scene.paused}

    assert left == {"app_ro"}
    assert scene.paused == set()


def test_some_databases_only(scene: Scene) -> None:
    """While a replica leaves, writers go on."""
    with paused(CLUSTER, Steps(), lambda database: database.read_only):
        held = {name for _, name in scene.paused}

    assert held == {"app_ro"}


def test_database_paused_on_purpose_is_left_alone(scene: Scene) -> None:
    """Another operator's PAUSE neither blocks this command nor is for it to end."""
    scene.paused.add((PGBOUNCER[1], "app"))
    with paused(CLUSTER, Steps()):
        assert len(scene.paused) == EVERYTHING

    assert scene.paused == {(PGBOUNCER[1], "app")}
    assert f"PAUSE app {PGBOUNCER[1]}" not in scene.events


def test_paused_lookups_stop_everything(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """No application could log in through that pooler."""
    monkeypatch.setitem(DATABASES, "postgres", CLUSTER.settings.haproxy_rw_port)
    scene.paused.add((PGBOUNCER[1], "postgres"))
    expected = f"Déjà en pause : {PGBOUNCER[1]}/postgres"
    with pytest.raises(CitadelleError, match=expected), paused(CLUSTER, Steps()):
        pass

    assert scene.events == []


def test_pooler_paused_on_purpose_stops_everything(scene: Scene) -> None:
    """PAUSE without a name does not show on the databases."""
    scene.stopped = PGBOUNCER[0]
    expected = f"Déjà en pause : {PGBOUNCER[0]}[.]"
    with pytest.raises(CitadelleError, match=expected), paused(CLUSTER, Steps()):
        pass

    assert scene.events == []


def test_pause_waits_for_logins(scene: Scene) -> None:
    """A connection being opened when PAUSE comes is a failed login for PgBouncer."""
    scene.logins = [3, 0, 0, 0]
    with paused(CLUSTER, Steps()):
        asked = len(scene.logins)

    assert asked == 0


def test_pause_does_not_wait_for_ever_for_logins(scene: Scene) -> None:
    """PostgreSQL that does not answer: nothing is paused."""
    scene.logins = [1] * 1000
    with pytest.raises(CitadelleError, match="Calme"), paused(CLUSTER, Steps()):
        pass

    assert "PAUSE" not in verbs(scene)


def test_left_never_outlives_the_timers(scene: Scene) -> None:
    """What is left for the body ends before the containers' timers do."""
    with paused(CLUSTER, Steps()) as held:
        left = held.left()

    assert 0 < left < 10
