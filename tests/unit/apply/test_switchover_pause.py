"""Test that clients are paused only while the timer is armed, and resumed after any failure."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Iterable
from pathlib import Path

import pytest

from citadelle.apply.switchover import drain, pause
from citadelle.apply.switchover.drain import DrainOptions, DrainTimeout
from citadelle.apply.switchover.pause import paused
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import pgbouncer
from tests.laboratory import PGBOUNCER
from tests.unit import fake_poolers
from tests.unit.factory import CLUSTER
from tests.unit.fake_poolers import DATABASES, Console, Scene

HOME = Home(Path("nowhere"))
IMPATIENT = DrainOptions(DrainTimeout(0))
LONG = drain.Transaction("pg1", 1, "0", "app", "app_owner", drain.LONG_SECONDS, "")
EVERYTHING = len(PGBOUNCER) * len(DATABASES)


@pytest.fixture
def scene(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Install fake poolers and timers."""
    return fake_poolers.install(monkeypatch)


def verbs(scene: Scene) -> list[str]:
    """Return the verb of each event."""
    return [event.split(" ")[0] for event in scene.events]


def test_timers_are_armed_during_the_whole_pause(scene: Scene) -> None:
    """The timers are armed before the first PAUSE and disarmed after the last RESUME."""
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


def test_late_pause_resumes_all(scene: Scene) -> None:
    """One long transaction cancels the pause on every pooler, and the error names its database."""
    scene.busy.add((PGBOUNCER[-1], "app_ro"))
    expected = f"{PGBOUNCER[-1]}/app_ro .plus de 2 s.*Rien n'a été changé"
    with pytest.raises(CitadelleError, match=expected), paused(CLUSTER, Steps(), wait=IMPATIENT):
        scene.events.append("body")

    assert scene.paused == set()
    assert "body" not in scene.events


def test_order_that_never_came_is_no_problem(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """PgBouncer refuses to resume a database that is not paused, which counts as success."""
    run = Console.run

    def refuse(console: Console, verb: str, names: Iterable[str]) -> list[str]:
        return ["no such database: app"] if verb == "PAUSE" else run(console, verb, names)

    monkeypatch.setattr(Console, "run", refuse)
    with (
        pytest.raises(CitadelleError, match="PAUSE impossible"),
        paused(CLUSTER, Steps(), wait=IMPATIENT),
    ):
        pass

    assert verbs(scene)[-1] == "disarm"


def test_failed_resume_leaves_the_timers(scene: Scene) -> None:
    """If the command cannot resume a pooler, the timer in its container must do it."""
    with pytest.raises(CitadelleError, match="RESUME refusé"), paused(CLUSTER, Steps()):
        scene.broken = PGBOUNCER[0]

    assert {name for name, _ in scene.paused} == {PGBOUNCER[0]}
    assert "disarm" not in scene.events


def test_timer_that_fired_is_told(scene: Scene) -> None:
    """The operator must know that clients were resumed early and may have seen errors."""
    with paused(CLUSTER, Steps()) as held:
        scene.paused.clear()

    assert held.problem() is not None


def test_pause_in_time_is_no_problem(scene: Scene) -> None:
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


def test_only_selected_databases_are_paused(scene: Scene) -> None:
    """Writers are not paused while a replica is removed."""
    with paused(CLUSTER, Steps(), lambda database: database.read_only):
        held = {name for _, name in scene.paused}

    assert held == {"app_ro"}


def test_database_paused_on_purpose_is_left_alone(scene: Scene) -> None:
    """Another operator's PAUSE does not block this command, which does not resume it either."""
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


def test_pause_waits_for_logins(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """PgBouncer fails the login of a connection that is being opened when PAUSE arrives."""
    monkeypatch.setattr(pause, "QUIET_SECONDS", 5)
    scene.logins = ["app", "app", ""]
    with paused(CLUSTER, Steps()):
        asked = len(scene.logins)

    assert asked == 0


def test_pause_does_not_wait_for_ever_for_logins(scene: Scene) -> None:
    """If PostgreSQL never completes a login, the command fails without pausing anything."""
    scene.logins = ["app"] * 1000
    with pytest.raises(CitadelleError, match="Calme"), paused(CLUSTER, Steps()):
        pass

    assert "PAUSE" not in verbs(scene)


def test_database_that_opens_a_connection_is_paused_afterwards(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The login starts just after the check that none was in progress."""
    monkeypatch.setattr(pause, "QUIET_SECONDS", 5)
    scene.logins = ["", "", "app", "app"]
    with paused(CLUSTER, Steps()):
        sent = [event.split()[1] for event in scene.events if event.endswith(PGBOUNCER[0])]

    assert sent == ["app_ro", "app"]


def test_logins_in_turn_do_not_prevent_the_pause(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Among many busy databases, one is always opening a connection."""
    monkeypatch.setattr(pause, "QUIET_SECONDS", 0.5)
    scene.logins = ["app", "app_ro"] * 1000
    with paused(CLUSTER, Steps()):
        assert len(scene.paused) == EVERYTHING


def test_databases_in_use_wait_for_no_other(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """A database that is in use is paused last and resumed first."""
    for number in range(500):
        monkeypatch.setitem(DATABASES, f"base{number}", CLUSTER.settings.haproxy_rw_port)
    scene.idle.add((PGBOUNCER[0], "base250"))
    with paused(CLUSTER, Steps()):
        assert len(scene.paused) == len(PGBOUNCER) * len(DATABASES)
        assert scene.events[-1] == f"PAUSE base250 {PGBOUNCER[0]}"
        scene.events.clear()

    assert next(e for e in scene.events if PGBOUNCER[0] in e) == f"RESUME base250 {PGBOUNCER[0]}"
    assert scene.paused == set()


@pytest.mark.usefixtures("default_signals")
def test_interrupted_pause_is_resumed(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even after two Ctrl-C, RESUME must not overtake a PAUSE that is in flight."""
    run = Console.run

    def slow(console: Console, verb: str, names: Iterable[str]) -> list[str]:
        for _ in range(2 if (verb, console.pooler) == ("PAUSE", PGBOUNCER[0]) else 0):
            time.sleep(0.1)
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
            time.sleep(0.1)
        return run(console, verb, names)

    monkeypatch.setattr(Console, "run", slow)
    with pytest.raises(KeyboardInterrupt), paused(CLUSTER, Steps()):
        pass

    assert f"RESUME app {PGBOUNCER[0]}" in scene.events
    assert scene.paused == set()


def test_slow_resume_renews_the_timers(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise the timers would fire first, and the operator would get a false warning."""
    run, renewed = Console.run, threading.Event()

    def slow(console: Console, verb: str, names: Iterable[str]) -> list[str]:
        renewed.wait(5)
        return run(console, verb, names)

    with paused(CLUSTER, Steps()) as held:
        monkeypatch.setattr(Console, "run", slow)
        monkeypatch.setattr(fake_poolers.Switch, "renew", lambda _: renewed.set())
        held.deadline = time.monotonic() + 1

    assert renewed.is_set()
    assert scene.paused == set()


def test_time_left_ends_before_the_timers_fire(scene: Scene) -> None:
    """The time allowed for the work during a pause ends before the timers fire."""
    with paused(CLUSTER, Steps()) as held:
        left = held.left()

    assert 0 < left < 10


@pytest.mark.parametrize(("listings", "checkpoints"), [([], 1), ([[], [LONG]], 2)])
def test_slow_listing_alone_does_not_repeat_the_checkpoint(
    scene, monkeypatch, listings, checkpoints
):
    """Each listing outlasts the checkpoint's validity, as with a replica that does not answer."""
    answers = iter(listings)

    def checkpoint():
        scene.events.append("checkpoint")
        assert scene.events.count("checkpoint") <= checkpoints

    monkeypatch.setattr(drain, "STALE_SECONDS", 0)
    monkeypatch.setattr(drain, "CALM_SECONDS", 0)
    monkeypatch.setattr(pgbouncer, "transactions", lambda _: {})
    monkeypatch.setattr(drain, "transaction_finder", lambda *_, **_k: lambda: next(answers, []))
    with paused(CLUSTER, Steps(), wait=DrainOptions(prepare=checkpoint)):
        assert scene.events.count("checkpoint") == checkpoints
