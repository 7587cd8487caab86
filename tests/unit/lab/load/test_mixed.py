"""Test the mixed workload on the load generator, with real threads and fake connections."""

from __future__ import annotations

import time
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import psycopg
import pytest

from citadelle.base import waiting
from citadelle.lab.load import cluster_checks, mixed_workload, session
from citadelle.lab.load.mixed_databases import BATCHES, REPORTS, Databases
from citadelle.lab.load.result import ClientReport
from citadelle.model.parsing.variables import Secret
from tests.unit import factory

pytestmark = pytest.mark.ci

DATABASES = Databases(factory.CLUSTER, dict.fromkeys((BATCHES, REPORTS), Secret("x")))
PAUSE_SECONDS = 2.0  # of the "update" client, whose second round the start waits for


class Server:
    """Opens fake connections, and fails each statement of ``failing`` once."""

    def __init__(self) -> None:
        self.failing: set[str] = set()
        self.commits: set[UUID] = set()
        self.opened: list[None] = []
        self.closed: list[None] = []

    def connect(self, **parameters: object) -> SimpleNamespace:
        """Return a connection."""
        assert parameters["application_name"] == "citadelle-mixte"
        self.opened.append(None)
        return SimpleNamespace(
            execute=self.execute, notifies=lambda **_: [1], close=lambda: self.closed.append(None)
        )

    def execute(self, sql: str, values: tuple[Any, ...] | None = None) -> None:
        """Answer after a short delay."""
        time.sleep(0.005)
        if sql in self.failing:
            self.failing.remove(sql)
            raise psycopg.errors.AdminShutdown("terminating connection\nsecond line")
        if values and "commits" in sql:
            self.commits.add(values[0])


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """Replace everything that reaches a cluster, and check that no connection stays open."""
    found = Server()
    monkeypatch.setattr(waiting, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(session, "with_timeout", lambda _expired: found)
    for name in ("_create_tables", "_spread_checkpoint"):
        monkeypatch.setattr(mixed_workload, name, lambda _: None)
    monkeypatch.setattr(cluster_checks, "committed_keys", lambda _: found.commits)
    monkeypatch.setattr(cluster_checks, "archive_gaps", lambda _: [])
    monkeypatch.setattr(cluster_checks, "replication_problems", lambda _: [])
    monkeypatch.setattr(cluster_checks, "archive_problems", lambda *_: [])
    yield found
    assert found.closed == found.opened


def run() -> dict[str, ClientReport]:
    """Run the workload until every client is at work; return the report of each kind."""
    with mixed_workload.running(DATABASES) as workload:
        pass
    assert workload.report
    return {client.name: client for client in workload.report.clients}


def test_each_client_keeps_its_connection(server: Server) -> None:
    """A pause is not a wait, and a transaction that the stop cuts short is still committed."""
    found = run()

    assert len(server.opened) == len(mixed_workload.KINDS)
    assert [client.lost for client in found.values()] == [0, None, None, None, 0]
    assert (found["report"].completed, found["bulk"].completed) == (0, 1)
    assert found["update"].longest_wait_seconds < PAUSE_SECONDS


def test_client_reconnects_after_an_error(server: Server) -> None:
    """The retry delay counts as waiting time, and the client's own pause does not."""
    server.failing.add("TRUNCATE staging")
    bulk = run()["bulk"]

    assert len(server.opened) == len(mixed_workload.KINDS) + 1
    assert bulk.errors == {"requête : AdminShutdown": 1}
    assert bulk.messages == {"requête : AdminShutdown": "terminating connection"}
    assert 0.5 <= bulk.longest_wait_seconds < mixed_workload.BURST_PAUSE_SECONDS
