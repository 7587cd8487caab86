"""Test what a failback verifies before it reports success."""

from __future__ import annotations

import pytest

from citadelle.apply.components import readiness
from citadelle.apply.procedures import restart_stopped
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology, inventory
from citadelle.observe.operations import dr_state
from citadelle.recovery.dr import abandoned, failback, fence, quorum
from tests.laboratory import NAMES
from tests.several import ENTRIES, SEVERAL
from tests.unit import factory


def fail_back(monkeypatch, home, restarting):
    """Fail back to a site where all goes well, but for one container that keeps restarting."""
    dr_state.Takeover("pg3", "dc1", "2026-01-28T12:00:00+00:00", 2, "au plus 3 s").save(home)
    seen = dict.fromkeys(NAMES, "healthy") | {restarting: "restarting"}
    monkeypatch.setattr(containers, "health", lambda _cluster: seen)
    monkeypatch.setattr(restart_stopped, "HEALTHY_SECONDS", 0)
    for module, name in (
        (quorum, "has_own_quorum"),
        (abandoned, "hold_back"),
        (fence, "lift"),
        (readiness, "wait_settled"),
        (failback, "_switch_back"),
    ):
        monkeypatch.setattr(module, name, lambda *_: None)
    return failback.run(factory.cluster(home), Steps(), lambda sentence: sentence)


def test_container_that_keeps_restarting_is_told(monkeypatch, tmp_path):
    """The failback fails as `status` would, but ends the takeover so that `up` can repair."""
    home = Home(tmp_path)

    with pytest.raises(CitadelleError, match="pgbouncer1-metrics : redémarre"):
        fail_back(monkeypatch, home, "pgbouncer1-metrics")
    assert dr_state.load(home) is None


def test_keeper_that_a_later_version_adds_is_not_awaited(monkeypatch, tmp_path):
    """After a takeover by 1.1.0, a machine without PostgreSQL has no keeper; `up` is refused."""
    topology = Topology(factory.topology().settings, inventory.parse(SEVERAL + ENTRIES))
    seen = dict.fromkeys(topology.container_names, "healthy") | {"haproxy3-log": "absent"}
    started = []
    monkeypatch.setattr(containers, "health", lambda _cluster: seen)
    monkeypatch.setattr(restart_stopped, "HEALTHY_SECONDS", 0)
    monkeypatch.setattr(engine.containers, "find", lambda name: not name.endswith("3-log"))
    monkeypatch.setattr(engine.containers, "set_restart_policy", lambda *_: None)
    monkeypatch.setattr(engine.containers, "start", started.append)

    fence.lift(topology, {}, "haproxy3")
    failback._require_healthy(Cluster(topology, Home(tmp_path)), Steps())

    assert started == [topology.container("haproxy3")]


def test_remote_site_is_not_waited_for(monkeypatch, tmp_path):
    """The failback did not start its containers."""
    assert fail_back(monkeypatch, Home(tmp_path), "pgbouncer2-metrics").rebuilt == ()
