"""Test which stopped containers `start` starts, and how it reports those that fail to start."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from citadelle import pki
from citadelle.apply.procedures import restart_stopped
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import containers
from tests.laboratory import NAMES
from tests.unit import factory

TOPOLOGY = factory.topology()


def container(status_: str, error: str = "", *, policy: str = "unless-stopped") -> engine.Container:
    """Return what the engine shows of a container."""
    return engine.Container("", "5f", status=status_, error=error, restart_policy=policy)


REFUSAL = "cannot join network of a non running container: 5f"
RUNNING, STOPPED, FAILED = container("running"), container("exited"), container("exited", REFUSAL)
LOST = container("exited", REFUSAL, policy="no")


class Engine:
    """The engine's containers; it refuses to start those in ``broken``."""

    def __init__(self, *broken: str, **states: engine.Container) -> None:
        names = {name.replace("_", "-"): state for name, state in states.items()}
        self.states = dict.fromkeys(NAMES, RUNNING) | names
        self.broken = broken
        self.started: list[str] = []
        self.after = RUNNING

    def names(self, _kind: str, **_labels: str) -> list[str]:
        """Replace ``engine.names``."""
        return [TOPOLOGY.container(name) for name in self.states]

    def find(self, *names: str) -> list[engine.Container]:
        """Replace ``engine.containers.find``."""
        return [replace(self.states[TOPOLOGY.short(n)], name=n) for n in names]

    def execute(self, _container: str, *_check: str, seconds: float) -> str:
        """Replace ``engine.execute`` with a health check that fails."""
        raise CitadelleError(f"pas en {seconds} s")

    def start(self, container: str) -> None:
        """Replace ``engine.containers.start``."""
        name = TOPOLOGY.short(container)
        if name in self.broken:
            raise CitadelleError("port is already allocated")
        self.started.append(name)
        self.states[name] = self.after


def run(monkeypatch: pytest.MonkeyPatch, home: Home, fake: Engine) -> list[str]:
    """Run `start` on these containers, and return those that it leaves stopped."""
    for name in ("find", "start"):
        monkeypatch.setattr(engine.containers, name, getattr(fake, name))
    for name in ("names", "execute"):
        monkeypatch.setattr(engine, name, getattr(fake, name))
    monkeypatch.setattr(pki, "fingerprint", lambda _home: "ca")
    monkeypatch.setattr(restart_stopped, "HEALTHY_SECONDS", 0)
    return restart_stopped.start(factory.cluster(home), Steps())


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """Return an empty home."""
    return Home(tmp_path)


def test_network_holders_start_first(monkeypatch: pytest.MonkeyPatch, home: Home) -> None:
    """A container can only start after the one that holds its network namespace."""
    fake = Engine(pg1=FAILED, pg1_net=FAILED, pgbouncer1=FAILED, pgbouncer1_net=FAILED)

    assert run(monkeypatch, home, fake) == []
    assert fake.started == ["pg1-net", "pg1", "pgbouncer1-net", "pgbouncer1"]


def test_exporter_of_a_late_pooler_is_waited_for(
    monkeypatch: pytest.MonkeyPatch, home: Home
) -> None:
    """It exits without its pooler, and the engine waits up to a minute to start it again."""
    restarting = container("restarting")
    fake = Engine(pgbouncer1=FAILED, pgbouncer1_metrics=restarting, pgbouncer2_metrics=restarting)

    with pytest.raises(CitadelleError, match="pgbouncer1-metrics : redémarre") as error:
        run(monkeypatch, home, fake)
    assert "pgbouncer2" not in str(error.value)


def test_container_that_never_ran_is_started(monkeypatch: pytest.MonkeyPatch, home: Home) -> None:
    """Power was lost while `up` replaced the container, and the engine then failed to start it."""
    fake = Engine(pg3_gw=container("created", REFUSAL))

    assert run(monkeypatch, home, fake) == []
    assert fake.started == ["pg3-gw"]


def test_stopped_by_somebody_stays(monkeypatch: pytest.MonkeyPatch, home: Home) -> None:
    """Such a container is only reported, since its machine may be under repair."""
    fake = Engine(pg2=STOPPED, haproxy2=container("created"), pg3_gw=FAILED)
    del fake.states["pgbouncer2"]

    assert run(monkeypatch, home, fake) == ["pg2", "haproxy2", "pgbouncer2"]
    assert fake.started == ["pg3-gw"]


def test_lost_site_stays_stopped(monkeypatch: pytest.MonkeyPatch, home: Home) -> None:
    """A container whose restart is disabled stays stopped, even after a failed start."""
    fake = Engine(pg1=LOST, pg3_gw=FAILED)

    assert run(monkeypatch, home, fake) == []
    assert fake.started == ["pg3-gw"]


def test_silent_machine_is_told(monkeypatch: pytest.MonkeyPatch, home: Home) -> None:
    """The command must fail, since the machine's containers may still be stopped."""
    fake = Engine(pg3_gw=FAILED)
    found = {TOPOLOGY.short(c.name): c for c in fake.find(*fake.names(""))}
    monkeypatch.setattr(containers, "observe", lambda _: (found, {"srv2": "srv2 ne répond pas"}))

    with pytest.raises(CitadelleError, match="srv2 ne répond pas : rien n'y a été relancé"):
        run(monkeypatch, home, fake)
    assert fake.started == ["pg3-gw"]


def test_running_cluster_needs_no_restart(
    monkeypatch: pytest.MonkeyPatch, home: Home, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(monkeypatch, home, Engine()) == []
    assert "Rien à relancer" in capsys.readouterr().out


def test_one_that_does_not_start_holds_no_other(
    monkeypatch: pytest.MonkeyPatch, home: Home
) -> None:
    """The error gives the engine's reason, and names the containers that are not healthy."""
    fake = Engine("haproxy1", haproxy1=FAILED, pg3_gw=FAILED)
    fake.after = replace(RUNNING, health="unhealthy", health_check=("verifie",))

    with pytest.raises(CitadelleError) as told:
        run(monkeypatch, home, fake)
    assert fake.started == ["pg3-gw"]
    assert "haproxy1 ne part pas : port is already allocated" in str(told.value)
    assert "pg3-gw : malade" in str(told.value)


def test_missing_cluster_is_an_error(monkeypatch: pytest.MonkeyPatch, home: Home) -> None:
    fake = Engine()
    fake.states = {}

    with pytest.raises(CitadelleError, match="invoke up"):
        run(monkeypatch, home, fake)
