"""Test the process that copies HAProxy's log to its file (docker/log/capture)."""

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import processes
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.log_paths import SPOOL
from tests.target import HAPROXY

pytestmark = [pytest.mark.ci, pytest.mark.disposable(reason="They stop processes of HAProxy.")]

COPIER = "^perl -e"
SESSIONS = 20


@pytest.mark.parametrize(("balancer", "service"), [(HAPROXY[0], "rw")])
def test_stalled_log_stops_no_session_and_loses_no_line(topology, balancer, open_session):
    """A stopped process stands for one whose write waits for the disk."""
    container = topology.container(balancer)

    spool = f"{SPOOL}/output"

    def new_lines():
        return len(engine.execute(container, "tail", "-c", f"+{size + 1}", spool).splitlines())

    processes.each(container, COPIER, "kill", "-STOP")
    try:
        size = int(engine.execute(container, "stat", "-c", "%s", spool))
        for _ in range(SESSIONS):
            with open_session(connect_timeout="2") as session:
                assert session.execute("SELECT 1").fetchone() == (1,)
        assert new_lines() == 0
    finally:
        processes.each(container, COPIER, "kill", "-CONT")

    wait_until(lambda: None if new_lines() >= SESSIONS else "lignes", container, 10)


def test_gateway_restarts_when_its_worker_dies(cluster, topology):
    """The master waits for its children before it exits, so the copier must not be one."""
    replica = next(node for node in reversed(cluster.pg) if node != Patroni(cluster).leader())
    container = topology.container(f"{replica}-gw")
    started = engine.containers.get(container).started

    processes.crash_haproxy(container, str(UID[Role.GATEWAY]))

    def not_back():
        state = engine.containers.get(container)
        return None if state.started > started and state.health == "healthy" else state.status

    wait_until(not_back, container, 60)
