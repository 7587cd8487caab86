"""Provide fake outcomes, Docker and instruments for the tests of citadelle/lab/faults."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import pytest

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.lab.faults import run
from citadelle.lab.faults.failover_times import Times
from citadelle.lab.faults.fault import Check, Fault, FaultContext
from citadelle.lab.faults.outcome import EndpointStats, Outcome, ProbeStats
from citadelle.lab.faults.probes import Answer, Sample, SplitBrainDetector
from citadelle.lab.load.ledger import Verdict
from citadelle.lab.load.load_plan import LoadPlan
from citadelle.lab.load.result import ErrorClass, Gap, Result
from tests.laboratory import HAPROXY, PG
from tests.unit import factory
from tests.unit.factory import CLUSTER

QUIET = EndpointStats(lost=0, phantom=0, in_doubt=0, writes=1000, gap=0.2)
SEEN = ProbeStats(samples=500, acknowledged=300, dual=0)


def nothing(_context: FaultContext) -> None:
    """Do nothing, as the injection or the restoration of a fault."""


def fault(**changes: Any) -> Fault:  # noqa: ANN401  # fields of Fault
    """Return a fault that does nothing and whose proof passes, with ``changes`` applied."""
    texts = {"name": "essai", "title": "Essai", "what": "Rien.", "expectation": "Rien."}
    actions = {"inject": nothing, "restore": nothing, "proof": lambda _: [Check(lambda: None)]}
    return Fault(**{**texts, **actions, **changes})


def outcome(**changes: Any) -> Outcome:  # noqa: ANN401  # fields of Outcome
    """Return the outcome of a fault that the cluster survived, with ``changes`` applied."""
    usual: dict[str, Any] = {"fault": fault(), "started": "2026-11-22T00:00:00+00:00"}
    usual |= {"held_seconds": 1.0, "health_seconds": 5.0}
    usual |= {"pooled": QUIET, "direct": QUIET, "watch": SEEN}
    return Outcome(**usual | changes)


def context(home: Home = factory.NOWHERE) -> FaultContext:
    """Return a context for the factory's cluster; the image is not looked up."""
    found = FaultContext(factory.cluster(home))
    found.__dict__["image"] = "sha256:image"
    return found


def result(
    *, lost: int = 0, phantom: int = 0, gap: float = 0.2, errors: Mapping[str, int] | None = None
) -> Result:
    """Return a result of the load generator."""
    return Result(
        plan=LoadPlan(),
        started="2026-11-22T00:00:00+00:00",
        run="run",
        duration_seconds=10.0,
        writes=1000,
        reads=0,
        p50_ms=1.0,
        p99_ms=2.0,
        max_ms=3.0,
        longest_gap=Gap(1.0, gap),
        errors=tuple(
            ErrorClass("requête", name, count, "", 0.0) for name, count in (errors or {}).items()
        ),
        refusals=(),
        unsent=0,
        seconds=(),
        marks=(),
        verdict=Verdict(kept=1000, lost=lost, phantom=phantom),
    )


class Engine:
    """A fake engine that records every command and holds the state of each container."""

    def __init__(self, **states: str) -> None:
        self.states = states  # by container without the cluster's name, "-" written "_"
        self.commands: list[tuple[str, ...]] = []
        self.refused: tuple[str, ...] = ()  # a command that has one of these words fails
        self.said: dict[str, str] = {}  # what a command prints, by one of its words
        self.inputs: list[str] = []  # the standard input of the commands
        self.lines: dict[str, list[str]] = {}  # delay lines (engine's names) by owner

    def docker(self, *argv: str, stdin: bytes | None = None, **_options: Any) -> str:  # noqa: ANN401  # the engine's own
        """Record a command, and fail if it has a word of ``refused``."""
        self.commands.append(argv)
        if stdin is not None:
            self.inputs.append(stdin.decode())
        if any(word in argv for word in self.refused):
            raise CitadelleError(f"refusé : {argv[0]}")
        return next((text for word, text in self.said.items() if word in argv), "")

    def execute(self, container: str, *argv: str, **options: Any) -> str:  # noqa: ANN401
        """Record a command that is run inside a container."""
        return self.docker("exec", container, *argv, **options)

    def install(self, monkeypatch: pytest.MonkeyPatch) -> Engine:
        """Replace the real engine, and the fingerprint of the certificate authority."""
        monkeypatch.setattr(engine.cli, "docker", self.docker)
        monkeypatch.setattr(engine, "execute", self.execute)
        monkeypatch.setattr(engine, "names", self.names)
        monkeypatch.setattr(engine.containers, "get", self.get)
        monkeypatch.setattr(engine.system, "has_selinux", lambda _: False)
        monkeypatch.setattr(pki, "fingerprint", lambda _home: "ca")
        return self

    def names(self, _kind: str, **labels: str) -> list[str]:
        """Return the containers that carry a label of delay lines."""
        return self.lines.get(labels.get("line", ""), [])

    def get(self, name: str) -> engine.Container:
        """Return the state of one container; running unless told otherwise."""
        short = CLUSTER.topology.short(name).replace("-", "_")
        return engine.Container(
            name, image_id="sha256:image", status=self.states.get(short, "running")
        )

    def verbs(self) -> list[tuple[str, ...]]:
        """Return each command's verb and last argument, the cluster's name left out."""
        return [(argv[0], CLUSTER.topology.short(argv[-1])) for argv in self.commands]


class Lab:
    """Fake instruments that log their use, and report health from a list of answers."""

    def __init__(self, *health: list[str]) -> None:
        self.health = list(health)
        self.journal: list[str] = []
        self.judge = SplitBrainDetector()
        # The probe of this name, if any, never gets an answer.
        self.blind = ""
        # The probe of this name, if any, gets no answer once the cluster has recovered.
        self.blinded = ""
        self.loads = SimpleNamespace(
            mark=self._mark,
            acknowledged=({"pooler": count} for count in itertools.count(step=100)).__next__,
            unheard=lambda _since=None: [],
            pooled=SimpleNamespace(result=result()),
            direct=SimpleNamespace(result=result()),
        )

    def _mark(self, text: str) -> None:
        if text == "cluster sain":
            for probe in {*PG, *HAPROXY} - {self.blinded}:
                self.judge.add(Sample(probe, 0, 0.1, Answer.REFUSED))

    def tools(self) -> run.Instruments:
        """Return the instruments in the form that the runner takes."""
        return run.Instruments(
            self.problems, self.watching, self.loading, lambda _: Times(), lambda _: {}
        )

    def problems(self) -> list[str]:
        """Return the next health answer of the list; the last one is repeated."""
        self.journal.append("sain ?")
        return self.health.pop(0) if len(self.health) > 1 else self.health[0]

    @contextmanager
    def watching(self) -> Iterator[SplitBrainDetector]:
        """Yield a detector that already has the baseline of acknowledged writes."""
        self.journal.append("veilleur")
        self.judge = judge = SplitBrainDetector((*PG, *HAPROXY))
        for n in range(run.BASELINE_WRITES):
            judge.add(Sample("pg1", n, n + 0.1, Answer.ACKNOWLEDGED, "pg1", 1))
        for probe in {*PG, *HAPROXY} - {"pg1", self.blind}:
            judge.add(Sample(probe, 0, 0.1, Answer.REFUSED))
        if self.blind:
            judge.add(Sample(self.blind, 0, 0.1, Answer.UNREACHABLE))
        try:
            yield judge
        finally:
            self.journal.append("fin veilleur")

    @contextmanager
    def loading(self) -> Iterator[Any]:
        """Yield fake loads with fixed results."""
        self.journal.append("charges")
        try:
            yield self.loads
        finally:
            self.journal.append("fin charges")

    def seen(self, sample: Sample) -> Callable[..., None]:
        """Return an action during which a probe gets this answer."""
        return lambda *_: self.judge.add(sample)

    def note(self, word: str) -> Callable[[FaultContext], None]:
        """Return an action that only adds a word to the journal."""
        return lambda _context: self.journal.append(word)
