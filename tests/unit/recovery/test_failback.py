"""Test what a failback verifies before it reports success."""

from __future__ import annotations

import pytest

from citadelle.apply.components import readiness
from citadelle.apply.procedures import restart_stopped
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.deploy import containers
from citadelle.observe.operations import dr_state
from citadelle.recovery.dr import abandoned, failback, fence, quorum
from tests.laboratory import NAMES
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


def test_remote_site_is_not_waited_for(monkeypatch, tmp_path):
    """The failback did not start its containers."""
    assert fail_back(monkeypatch, Home(tmp_path), "pgbouncer2-metrics").rebuilt == ()
