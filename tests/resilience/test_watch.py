"""Test that the monitoring sees the new primary after a failover, and is read when it is slow."""

from __future__ import annotations

import threading
import time

import pytest

from citadelle.apply.components import readiness
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.lab.faults import run
from citadelle.lab.faults.fault import REBUILD_SECONDS
from citadelle.model.cluster import Cluster

pytestmark = pytest.mark.disruptive

# docs/supervision.md promises this delay, counted from the promotion.
SEEN_SECONDS = 5
NEW_SECONDS = 60
STARVED_SECONDS = 6


def test_new_primary_is_seen(arena: Cluster) -> None:
    """Prometheus shows the new primary within seconds, and no critical alert fires."""
    # Until the failover agent watches, a failover waits for the lease, and alerts rightly fire.
    run.await_health(run.instruments(arena), REBUILD_SECONDS, "")
    patroni, prometheus = Patroni(arena), Prometheus(arena)
    old, killed = patroni.leader(), time.monotonic()
    engine.cli.docker("kill", arena.topology.container(str(old)))

    found: list[str] = []

    def waiting() -> str | None:
        found.extend(name for name in [patroni.leader()] if name not in (None, old))
        return None if found else "pas encore"

    wait_until(waiting, "Nouveau primaire", NEW_SECONDS, poll=0.1)
    started = time.monotonic()
    wait_until(lambda: _not_shown(prometheus, found), "Supervision", SEEN_SECONDS, poll=0.1)
    print(f"{found[0]} vu après {time.monotonic() - started:.1f} s")
    # Restart the old primary now, since a minute without a synchronous standby is a real alert.
    engine.cli.docker("start", arena.topology.container(str(old)))
    readiness.wait_settled(arena)

    since = f"[{time.monotonic() - killed:.0f}s]"
    urgent = f'count_over_time(ALERTS{{alertstate="firing", gravite="critique"}}{since})'
    assert prometheus.query(urgent) == []


def test_slow_prometheus_is_waited_for(arena: Cluster) -> None:
    """On a busy server it gets no CPU for seconds, and commands must still read its measures."""
    prometheus = Prometheus(arena)
    container = arena.topology.container(prometheus.node)
    engine.containers.pause(container)
    resume = threading.Timer(STARVED_SECONDS, engine.containers.unpause, [container])
    resume.start()
    try:
        assert Prometheus(arena, node=prometheus.node).query("up")
    finally:
        resume.join()
    readiness.wait_settled(arena)


def _not_shown(prometheus: Prometheus, wanted: list[str]) -> str | None:
    try:
        shown = [row["instance"] for row in prometheus.query("patroni_primary == 1")]
    except CitadelleError as error:
        return str(error)
    return None if shown == wanted else f"{shown}"
