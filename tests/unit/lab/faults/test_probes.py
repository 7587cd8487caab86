"""Tests of the write probes: their targets, how they classify answers, and how they stop."""

from __future__ import annotations

import threading
from typing import Any

import psycopg
import pytest

from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import probes
from citadelle.lab.faults.probes import Answer, Probe, ProbeTarget, Sample
from citadelle.lab.load import session
from citadelle.lab.load.session import AnswerTimeout
from citadelle.model.cluster import Cluster
from tests.laboratory import HAPROXY, PG
from tests.unit.factory import CLUSTER

ADDRESS = str(CLUSTER.topology.address("pg2", "pg"))


class Server:
    """A connection whose answer to a write is known."""

    def __init__(self, answer: tuple[str, str] | psycopg.Error, *, cut: bool = False) -> None:
        self.answer = answer
        self.cut = cut
        self.closed = False

    def execute(self, _statement: bytes) -> Server:
        """Return or raise the scripted answer; a failure closes the connection if ``cut``."""
        if isinstance(self.answer, psycopg.Error):
            self.closed = self.cut
            raise self.answer
        return self

    def fetchone(self) -> object:
        """Return the row."""
        return self.answer

    def close(self) -> None:
        """Note that it was closed."""
        self.closed = True


def probe(server: Server | psycopg.Error, monkeypatch: pytest.MonkeyPatch, **place: Any) -> Probe:  # noqa: ANN401
    """Return a probe that reaches this server, or none."""

    class Connections:
        """Stands in for psycopg's class of connections."""

        @staticmethod
        def connect(**_parameters: object) -> Server:
            """Open the connection."""
            if isinstance(server, psycopg.Error):
                raise server
            return server

    monkeypatch.setattr(session, "with_timeout", lambda _expired: Connections)
    return Probe(ProbeTarget("haproxy1", {}, **place), {ADDRESS: "pg2"})


def test_an_acknowledgement_names_the_server(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server's own address identifies it, whichever endpoint the probe used."""
    found = probe(Server((f"127.0.0.1,{ADDRESS}", "0000000A")), monkeypatch).sample()

    assert (found.outcome, found.node, found.timeline) == (Answer.ACKNOWLEDGED, "pg2", 10)


READ_ONLY = psycopg.errors.ReadOnlySqlTransaction
FAILURES = {
    "réplica": (Server(READ_ONLY("lecture seule")), Answer.REFUSED, False),
    "commit qui attend": (Server(AnswerTimeout("rien")), Answer.SILENT, True),
    "coupé": (Server(psycopg.OperationalError("coupé"), cut=True), Answer.SILENT, True),
    "arrêt": (
        Server(psycopg.errors.AdminShutdown("arrêt"), cut=True),
        Answer.SILENT,
        True,
    ),
}


@pytest.mark.parametrize(("server", "outcome", "closed"), FAILURES.values(), ids=FAILURES)
def test_failure_never_counts_as_a_write(
    server: Server, outcome: Answer, closed: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No failure counts as a write, and a connection that may still answer is closed."""
    assert probe(server, monkeypatch).sample().outcome is outcome
    assert server.closed is closed


def test_failed_connection_is_unreachable(monkeypatch: pytest.MonkeyPatch) -> None:
    """The pod may be partitioned or dead, or the load balancer may have no server."""
    found = probe(psycopg.OperationalError("refusé"), monkeypatch).sample()

    assert found.outcome is Answer.UNREACHABLE


def test_a_load_balancer_is_asked_anew(monkeypatch: pytest.MonkeyPatch) -> None:
    """A reused connection would show only where the load balancer routed it at first."""
    server = Server((ADDRESS, "00000001"))
    place = probe(server, monkeypatch, renewed=0.0)
    place.sample()
    place.sample()

    assert server.closed


def test_a_server_keeps_its_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    """The probe acts like an application's session that outlives a failover."""
    server = Server((ADDRESS, "00000001"))
    place = probe(server, monkeypatch)
    place.sample()
    place.sample()

    assert not server.closed


@pytest.fixture
def probe_targets(certified_cluster: Cluster) -> dict[str, ProbeTarget]:
    """Return the probe targets of the default cluster, by name."""
    return {place.name: place for place in probes.probe_targets(certified_cluster)}


@pytest.mark.parametrize("node", PG)
def test_each_postgresql_is_asked_itself(node: str, probe_targets: dict[str, ProbeTarget]) -> None:
    """The probe bypasses HAProxy, and still verifies the server's name."""
    found = probe_targets[node].parameters

    assert found["hostaddr"] == str(CLUSTER.topology.address(node, "pg"))
    assert (found["host"], found["sslmode"]) == (node, "verify-full")


@pytest.mark.parametrize("node", HAPROXY)
def test_each_load_balancer_is_asked(node: str, probe_targets: dict[str, ProbeTarget]) -> None:
    """With a list of hosts, libpq would hide a load balancer that does not answer."""
    found = probe_targets[node].parameters

    assert (found["host"], found["port"]) == (
        CLUSTER.topology.endpoint("rw", node).host,
        CLUSTER.topology.endpoint("rw", node).port,
    )


def test_the_watcher_stops() -> None:
    """No sample is taken once the stop event is set."""
    stop = threading.Event()
    samples: list[Sample] = []

    class Quick(Probe):
        """A probe that answers at once, and sets the stop event at its third sample."""

        def sample(self) -> Sample:
            """Return a sample."""
            if len(samples) == 2:
                stop.set()
            return Sample("pg1", 0.0, 0.0, Answer.REFUSED)

    probes.repeat(Quick(ProbeTarget("pg1", {}), {}), samples.append, stop)

    assert len(samples) == 3


def test_a_watcher_that_died_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    """A probe that has crashed may have missed a second primary."""

    class Dead(Probe):
        """A probe that raises an unexpected exception."""

        def sample(self) -> Sample:
            """Raise the exception."""
            raise ValueError("timeline illisible")

    monkeypatch.setattr(probes, "_prepare", lambda *_: None)
    monkeypatch.setattr(probes, "probe_targets", lambda *_: [ProbeTarget("pg1", {})])
    monkeypatch.setattr(probes, "Probe", Dead)
    monkeypatch.setattr(threading, "excepthook", lambda _: None)

    with (
        pytest.raises(CitadelleError, match="timeline illisible"),
        probes.probing(CLUSTER),
    ):
        pass
