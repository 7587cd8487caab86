"""Test the order of the steps of a switchover, and the state left when each one fails."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import httpx
import pytest

from citadelle.apply.state import unlogged
from citadelle.apply.switchover import candidate, switchover
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import postgres
from citadelle.clients.haproxy import Routes
from citadelle.clients.patroni import Patroni
from tests.laboratory import HAPROXY
from tests.unit import fake_poolers, fake_proxies
from tests.unit.factory import CLUSTER
from tests.unit.fake_poolers import Scene
from tests.unit.fake_proxies import MAINT, Sockets

HOME = Home(Path("nowhere"))
OLD, NEW, OTHER = "pg1", "pg2", "pg3"
# The fakes answer at once, so the time-outs can be short.
PATIENCE_SECONDS = 0.05


class Cluster(Patroni):
    """Patroni and both load balancers; the switchover happens when it is ordered."""

    def __init__(self, scene: Scene, sockets: Sockets) -> None:  # Patroni's needs a real cluster
        self.scene = scene
        self.sockets = sockets
        self.primary = OLD
        self.timeline = 4
        self.auth = ("user", "fictif")
        # This names the step that fails: "patroni", "promotion", "writes" or "reads".
        self.stuck = ""

    def leader(self) -> str | None:
        """Return the primary."""
        return self.primary or None

    def request(self, node: str, method: str, path: str, **_options: object) -> httpx.Response:
        """Answer as Patroni 4.1 does."""
        if (method, path) == ("POST", "/switchover"):
            return self._switch()
        if path == "/cluster":
            return httpx.Response(200, json={"members": self._members()})
        role = "primary" if node == self.primary else "replica"
        return httpx.Response(200, json={"role": role, "timeline": self.timeline})

    def routes(self) -> Routes:
        """Follow the primary, unless something is stuck."""
        writer = OLD if self.stuck == "writes" else self.primary
        apart = OLD if self.stuck == "reads" else self.primary
        one = {"rw": frozenset({writer}), "ro": frozenset({OLD, NEW, OTHER}) - {apart}}
        self.scene.events.append("routes")
        return dict.fromkeys(HAPROXY, one)

    def _switch(self) -> httpx.Response:
        self.scene.events.append("switchover")
        if self.stuck == "patroni":
            return httpx.Response(412, text="no good candidates have been found")
        if self.stuck != "promotion":
            self.primary, self.timeline = NEW, self.timeline + 1
        return httpx.Response(200, text="Successfully switched over")

    def _members(self) -> list[dict[str, Any]]:
        roles = {OLD: "leader", NEW: "sync_standby", OTHER: "replica"}
        state = {"state": "streaming", "timeline": self.timeline}
        return [{"name": name, "role": role, **state} for name, role in roles.items()]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """Put a fake cluster in the place of the real one."""
    scene = fake_poolers.install(monkeypatch)
    cluster = Cluster(scene, fake_proxies.install(monkeypatch))

    def sql(_topology: object, node: str, order: str, **_: object) -> str:
        scene.events.append(f"{order} {node}")
        return ""

    monkeypatch.setattr(switchover, "Patroni", lambda *_: cluster)
    monkeypatch.setattr(candidate, "Patroni", lambda *_: cluster)
    monkeypatch.setattr(switchover, "Routing", lambda *_: cluster)
    monkeypatch.setattr(postgres, "run_sql", sql)
    monkeypatch.setattr(unlogged, "at_risk", lambda *_: "")
    monkeypatch.setattr(switchover.pgbackrest, "damaged_nodes", lambda _: [])
    monkeypatch.setattr(switchover.etcd, "alarms", lambda _: [])
    monkeypatch.setattr(switchover.etcd, "read_keys", lambda _: switchover.etcd.Keys())
    monkeypatch.setattr("citadelle.apply.switchover.pause.Pause.left", lambda _: PATIENCE_SECONDS)
    monkeypatch.setattr(switchover, "NEEDED_SECONDS", PATIENCE_SECONDS)
    return cluster


def run(cluster: Cluster) -> switchover.Switchover:
    """Run a switchover, then drop the polls of the load balancers from the events."""
    try:
        return switchover.run(CLUSTER, Steps())
    finally:
        cluster.scene.events = [event for event in cluster.scene.events if event != "routes"]


def index(cluster: Cluster, event: str) -> int:
    """Return the position of the first event that starts with this text."""
    return next(n for n, found in enumerate(cluster.scene.events) if found.startswith(event))


def test_unlogged_rows_stop_a_switchover_before_any_step(cluster: Cluster, monkeypatch) -> None:
    monkeypatch.setattr(unlogged, "at_risk", lambda *_: "public.cache (base app)")

    with pytest.raises(CitadelleError, match=r"public\.cache(.|\n)*--discard-unlogged"):
        run(cluster)

    assert (cluster.primary, cluster.scene.events) == (OLD, [])


def test_unlogged_rows_written_during_the_wait_stop_it_too(cluster: Cluster, monkeypatch) -> None:
    answers = iter(["", "public.cache (base app)"])
    monkeypatch.setattr(unlogged, "at_risk", lambda *_: next(answers))

    with pytest.raises(CitadelleError, match="--discard-unlogged"):
        run(cluster)

    assert cluster.primary == OLD
    assert not any(event.startswith("PAUSE") for event in cluster.scene.events)


def test_accepted_loss_of_unlogged_rows_lets_it_go_on(cluster: Cluster, monkeypatch) -> None:
    monkeypatch.setattr(unlogged, "at_risk", lambda *_: "public.cache (base app)")

    switchover.run(CLUSTER, Steps(), discard_unlogged=True)

    assert cluster.primary == NEW


def test_slow_steps_come_before_the_pause(cluster: Cluster) -> None:
    """The slow steps come before clients are paused."""
    run(cluster)
    steps = ("arm", "CHECKPOINT", "PAUSE", "switchover", "RESUME", "disarm")

    assert [index(cluster, s) for s in steps] == sorted(index(cluster, s) for s in steps)


def test_both_nodes_run_a_checkpoint(cluster: Cluster) -> None:
    """The old and the new primary each run a CHECKPOINT."""
    run(cluster)

    assert {f"CHECKPOINT; {node}" for node in (OLD, NEW)} <= set(cluster.scene.events)


def test_result_has_the_primary_timeline_and_pauses(cluster: Cluster) -> None:
    """The result gives the new primary, its timeline and the duration of each pause."""
    found = run(cluster)

    assert (found.plan.target, found.timeline, found.problem) == (NEW, 5, None)
    assert len(found.pauses) == len(set(found.pauses)) == 6


@pytest.mark.parametrize("stuck", ["patroni", "promotion", "writes"])
def test_failure_leaves_nobody_paused(cluster: Cluster, stuck: str) -> None:
    cluster.stuck = stuck
    with pytest.raises(CitadelleError):
        run(cluster)

    assert (cluster.scene.paused, cluster.scene.events[-1]) == (set(), "disarm")


def test_slow_promotion_keeps_clients_held(cluster, monkeypatch):
    """The timers are renewed until the promotion completes."""
    cluster.stuck, renewals = "promotion", []

    def renew(_switch):
        renewals.append("switchover" in cluster.scene.events)
        if sum(renewals) == 2:
            cluster.primary, cluster.timeline = NEW, cluster.timeline + 1

    monkeypatch.setattr(fake_poolers.Switch, "renew", renew)

    assert run(cluster).timeline == 5
    assert cluster.scene.paused == set()


def test_slow_poolers_leave_no_time(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """A switchover that could not finish in time is not requested, and clients are resumed."""
    monkeypatch.setattr(switchover, "NEEDED_SECONDS", 2 * PATIENCE_SECONDS)
    with pytest.raises(CitadelleError, match="rien n'a été changé"):
        run(cluster)

    assert "switchover" not in cluster.scene.events
    assert (cluster.scene.paused, cluster.scene.events[-1]) == (set(), "disarm")


def test_refusal_of_patroni_is_told_at_once(cluster: Cluster) -> None:
    """The error quotes Patroni's answer, and names the node to look at and the next command."""
    cluster.stuck = "patroni"
    told = r"refuse la bascule de pg1 .*412 no good candidates.* de pg2 \(« invoke status »\)"
    with pytest.raises(CitadelleError, match=told):
        run(cluster)


def test_writers_go_on_only_behind_the_new_primary(cluster: Cluster) -> None:
    """The switchover fails if a load balancer keeps sending writes to the old primary."""
    cluster.stuck = "writes"
    with pytest.raises(CitadelleError, match="envoie les écritures vers pg1"):
        run(cluster)


def test_readers_wait_for_the_load_balancers(cluster: Cluster) -> None:
    """Writers resume first; late read routes only cause a warning."""
    cluster.stuck = "reads"
    problem = run(cluster).problem

    assert "des lecteurs ont pu voir une erreur" in str(problem)
    assert cluster.scene.paused == set()
    resumed = [event for event in cluster.scene.events if event.startswith("RESUME")]
    assert {*resumed[:4]} == {
        *fake_poolers.each("RESUME app"),
        *fake_poolers.each("RESUME app_session"),
    }
    assert sorted(resumed[4:]) == fake_poolers.each("RESUME app_ro")


def test_unsafe_switchover_changes_nothing(cluster: Cluster) -> None:
    """Nothing is paused or switched if a load balancer disagrees about the primary."""
    cluster.stuck = "writes"
    cluster.primary = NEW
    with pytest.raises(CitadelleError, match="Bascule refusée, rien n'a été changé"):
        run(cluster)

    assert cluster.scene.events == []


def test_closed_route_changes_nothing(cluster: Cluster) -> None:
    """The standby was left in maintenance: no write would reach it once promoted."""
    cluster.sockets.set_everywhere(f"rw/{NEW}", MAINT)
    with pytest.raises(CitadelleError, match=f"aucune écriture n'arriverait à {NEW}"):
        run(cluster)

    assert cluster.scene.events == []


def test_unread_checksum_failures_draw_a_warning(cluster, monkeypatch, capsys):
    answer = cluster.request

    def without_metrics(node, method, path, **options):
        if path == "/metrics":
            raise httpx.ReadTimeout("timed out")
        return answer(node, method, path, **options)

    monkeypatch.setattr(cluster, "request", without_metrics)

    assert run(cluster).plan.target == NEW
    assert f"pages abîmées sur {NEW} n'a pas pu être vérifiée" in capsys.readouterr().out


def test_a_silent_repository_draws_a_warning(cluster, monkeypatch, capsys):
    monkeypatch.setattr(switchover.pgbackrest, "damaged_nodes", lambda _: None)

    assert run(cluster).plan.target == NEW
    assert f"pages abîmées sur {NEW} n'a pas pu être vérifiée" in capsys.readouterr().out


def test_no_primary_changes_nothing(cluster: Cluster) -> None:
    """A failover may be in progress."""
    cluster.primary = ""
    with pytest.raises(CitadelleError, match="Aucun primaire"):
        run(cluster)

    assert cluster.scene.events == []


def test_report_shows_pauses(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    switchover.show(run(cluster))
    text = capsys.readouterr().out

    assert f"Primaire : {OLD} → {NEW}, timeline 5" in text
    assert "Temps sans réplica synchrone : " in text
    assert text.count("pgbouncer1") == 3
