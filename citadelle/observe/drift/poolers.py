"""Find what was changed through the console of a PgBouncer: PAUSE, DISABLE and SET."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass

from citadelle.base import shell
from citadelle.base.progress import printable
from citadelle.clients import engine, pgbouncer
from citadelle.model.drift import Drift, Effect
from citadelle.model.parsing.quoting import console_word
from citadelle.model.topology import Topology
from citadelle.shared.pooler import SOCKET_DIRECTORY

SEPARATOR = "\x1e"
READ = shell.load(
    __file__,
    "read_pooler.sh",
    separator=SEPARATOR,
    socket_directory=SOCKET_DIRECTORY,
    console=pgbouncer.CONSOLE,
)
READ_SECONDS = 10
# docker/pgbouncer/pools.py sets these according to demand, and cpu.py the last one.
SELF_TUNED = (
    "default_pool_size",
    "max_db_connections",
    "server_idle_timeout",
    "max_user_connections",
)
# These decide who may log in, what is encrypted or logged, and what a client leaves behind.
SECURITY = re.compile(r"auth_|admin_users|stats_users|(client|server)_tls|server_reset|log[_f]")

Row = dict[str, str]


@dataclass(frozen=True)
class Pooler:
    """The runtime state of one PgBouncer; ``held`` means that a command is pausing its clients."""

    name: str
    held: bool
    written: Mapping[str, str]
    settings: list[Row]
    databases: list[Row]
    active: bool

    @property
    def paused(self) -> list[str]:
        """The databases whose clients wait for a RESUME."""
        return [row["name"] for row in self.databases if row["paused"] == "1" or not self.active]

    def drift(self) -> Iterator[Drift]:
        """Yield what differs from the state in which this PgBouncer starts."""
        for row in self.databases:
            if row["disabled"] == "1":
                yield self._closed(row["name"], "désactivée (DISABLE)", "ENABLE")
        if self.held:  # that command also changes some timeouts
            return
        if not self.active:
            values = ("toutes les bases", "en pause (PAUSE)", "ouvertes")
            yield Drift("pgbouncer", self.name, *values, Effect.CLOSES, undo="RESUME")
        for row in self.databases:
            if row["paused"] == "1":
                yield self._closed(row["name"], "en pause (PAUSE)", "RESUME")
        yield from self._settings()

    def _closed(self, entry: str, found: str, command: str) -> Drift:
        values = (printable(f"base {entry}"), found, "ouverte", Effect.CLOSES)
        return Drift("pgbouncer", self.name, *values, undo=f"{command} {console_word(entry)}")

    def _settings(self) -> Iterator[Drift]:
        for row in self.settings:
            key, found = row["key"], row["value"]
            declared = self.written.get(key, row["default"] or found)
            if row["changeable"] == "yes" and key not in SELF_TUNED and not _same(found, declared):
                effect = Effect.WIDENS if SECURITY.match(key) else Effect.NONE
                values = (f"réglage {key}", printable(found) or "(vide)", declared or "(vide)")
                yield Drift("pgbouncer", self.name, *values, effect, undo="RELOAD")


def _same(found: str, declared: str) -> bool:
    with suppress(ValueError):
        return float(found) == float(declared)
    return found == declared


def read(topology: Topology, name: str) -> Pooler:
    """Return a pooler's runtime state; raise CitadelleError if it does not answer."""
    arguments = ("sh", str(topology.settings.pgbouncer_port), pgbouncer.PAUSE_TOKEN)
    container = topology.container(name)
    return parse(
        name, engine.execute(container, "sh", "-c", READ, *arguments, seconds=READ_SECONDS)
    )


def parse(name: str, output: str) -> Pooler:
    """Parse the output of :data:`READ`."""
    armed, files, *tables = output.split(SEPARATOR)
    settings, databases, state = ([*csv.DictReader(io.StringIO(table))] for table in tables)
    return Pooler(
        name,
        bool(armed),
        dict(re.findall(r"(?m)^(\w+) *= *(.*?) *$", files)),
        settings,
        [row for row in databases if row["name"] != pgbouncer.CONSOLE],
        {"key": "active", "value": "yes"} in state,
    )


def undo(topology: Topology, one: Drift) -> None:
    """Send the command that undoes a drift; the caller reads the state again."""
    pgbouncer.send_locally(topology, one.name, one.undo)
