"""Detect that a node still advances in crash recovery, WAL replay, pg_rewind or a copy."""

from __future__ import annotations

import re
from contextlib import suppress

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.topology import Topology

ANSWER_SECONDS = 10
# This prints each process's CPU time in ticks (proc_pid_stat(5)), then its title.
PROCESSES = r"""
for process in /proc/[0-9]*; do
  read -r stat < "$process/stat" || continue
  set -- ${stat##*) }
  echo "$((${12} + ${13})) $(tr '\0\n' '  ' < "$process/cmdline")"
done 2> /dev/null
"""
WORK = re.compile(
    r"^(\d+) (?:\S*/)?(pg_rewind|pg_basebackup|pgbackrest(?= .* restore)|postgres --single"
    r"|postgres: \S+ startup(?= *$))",
    re.MULTILINE,
)
REPLAY = re.compile(r"^\d+ postgres: \S+ startup recovering (\w+)", re.MULTILINE)
STREAMS = re.compile(r"^\d+ postgres: \S+ walreceiver", re.MULTILINE)


def markers(topology: Topology) -> set[str]:
    """Return progress markers: a new one means progress, while a failing loop repeats its own."""
    found: set[str] = set()
    for node in topology.pg:
        with suppress(CitadelleError):
            container = topology.container(node)
            output = engine.execute(container, "sh", "-c", PROCESSES, seconds=ANSWER_SECONDS)
            found |= {f"{node} {mark}" for mark in parse_markers(output)}
    return found


def parse_markers(processes: str) -> set[str]:
    """Return one node's markers; the endless replay of a streaming replica does not count."""
    replayed = [] if STREAMS.search(processes) else REPLAY.findall(processes)
    return {*replayed, *map(" ".join, WORK.findall(processes))}
