"""Provide fake PgBouncer consoles that only record the commands that they receive."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any

import pytest

from citadelle.apply.switchover import drain, pause, resume_timer
from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbouncer, pgbouncer_batch
from tests.laboratory import PGBOUNCER
from tests.unit.factory import CLUSTER

S = CLUSTER.settings
DATABASES = {S.app_database: S.haproxy_rw_port, f"{S.app_database}_ro": S.haproxy_ro_port}

SESSIONS = {"name": "app_session", "port": "5000", "paused": "0", "pool_mode": "session"}


class Rows(list[dict[str, Any]]):
    """The rows that a console returns."""

    def fetchall(self) -> list[dict[str, Any]]:
        """Return every row, as a cursor does."""
        return self


@dataclass
class Scene:
    """The state of all the fake poolers, and the commands that they received, in order."""

    events: list[str] = field(default_factory=list)
    paused: set[tuple[str, str]] = field(default_factory=set)
    # Each poll takes one item, which names the database that is opening a connection, if any.
    logins: list[str] = field(default_factory=list)
    # A busy database has a long transaction. An idle one has a connection that PAUSE closes.
    busy: set[tuple[str, str]] = field(default_factory=set)
    idle: set[tuple[str, str]] = field(default_factory=set)
    clients: list[int] = field(default_factory=list)
    stopped: str = ""
    broken: str = ""

    def console(self, _cluster: object, pooler: str) -> Console:
        """Open a console."""
        return Console(self, pooler)

    def batch_console(self, _cluster: object, pooler: str) -> closing[Console]:
        """Open the console that pauses and resumes."""
        return closing(Console(self, pooler))


@dataclass
class Console:
    """One connection to one pooler's console."""

    scene: Scene
    pooler: str

    def close(self) -> None:
        """Do nothing, since there is no real connection."""

    def execute(self, order: str | bytes) -> Rows:
        """Answer as PgBouncer does."""
        text = order.decode() if isinstance(order, bytes) else order
        verb, _, name = text.partition(" ")
        if verb == "SHOW":
            return Rows(getattr(self, f"_{name.lower()}")())
        self.scene.events.append(f"{text} {self.pooler}")
        return Rows()

    def run(self, verb: str, names: Iterable[str]) -> list[str]:
        """Pause or resume, and return the refusals."""
        if self.pooler == self.scene.broken:
            raise CitadelleError("connexion fermée")
        errors = []
        for name in names:
            if verb == "PAUSE":
                self.scene.paused.add((self.pooler, name))
            elif self._is_paused(name):
                self.scene.paused.remove((self.pooler, name))
            else:
                errors.append(f"database {name} is not paused")
                continue
            self.scene.events.append(f"{verb} {name} {self.pooler}")
        return errors

    def _databases(self) -> list[dict[str, Any]]:
        rows: list[dict[str, Any]] = [
            {"name": name, "port": str(port), "paused": str(int(self._is_paused(name)))}
            for name, port in DATABASES.items()
        ]
        rows += [{"name": "pgbouncer", "port": "6432", "paused": "0"}]
        return [*(row | {"pool_mode": None} for row in rows), SESSIONS]

    def _is_paused(self, name: str) -> bool:
        return (self.pooler, name) in self.scene.paused

    def _state(self) -> list[dict[str, Any]]:
        active = "no" if self.pooler == self.scene.stopped else "yes"
        return [{"key": "active", "value": active}, {"key": "paused", "value": "no"}]

    def _servers(self) -> list[dict[str, Any]]:
        scene = self.scene
        opening = scene.logins.pop(0) if scene.logins and self.pooler == PGBOUNCER[0] else ""
        linked = (n for p, n in scene.busy | (scene.idle - scene.paused) if p == self.pooler)
        rows = [{"database": name, "state": "active"} for name in linked]
        return rows + [{"database": opening, "state": "new"}] * bool(opening)

    def _clients(self) -> list[dict[str, Any]]:
        left = self.scene.clients.pop(0) if self.scene.clients else 0
        return [{"database": "app"}] * left + [{"database": "pgbouncer"}]


@dataclass(frozen=True)
class Switch:
    """A fake resume timer that records when it is disarmed."""

    scene: Scene

    def renew(self) -> None:
        """Accept the renewal without recording it."""

    def disarm(self, _but: object = ()) -> None:
        """Record that the timer was disarmed."""
        self.scene.events.append("disarm")


def install(monkeypatch: pytest.MonkeyPatch) -> Scene:
    """Put fake poolers and timers in the place of the real ones."""
    scene = Scene()

    def arm(_topology: object, _databases: object, _seconds: int) -> Switch:
        scene.events.append("arm")
        return Switch(scene)

    monkeypatch.setattr(pgbouncer, "console", scene.console)
    monkeypatch.setattr(pgbouncer_batch, "console", scene.batch_console)
    monkeypatch.setattr(resume_timer, "arm", arm)
    monkeypatch.setattr(resume_timer, "wait_ended", lambda _: None)
    monkeypatch.setattr(drain, "transaction_finder", lambda *_, **_k: list)
    monkeypatch.setattr(pause, "QUIET_SECONDS", 0.05)
    return scene


def each(text: str) -> list[str]:
    """Return one event per pooler."""
    return [f"{text} {pooler}" for pooler in PGBOUNCER]
