"""Run docker/log/search.py on each machine, beside its logs, and merge what it finds."""

from __future__ import annotations

import heapq
import json
import math
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

from citadelle.base.errors import CitadelleError
from citadelle.clients import streams
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Confined, Volume
from citadelle.deploy import compose, containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import LocatedName, Machine
from citadelle.model.topology.roles import UID, Role
from citadelle.observe import journal
from citadelle.observe.trail.events import Entry
from citadelle.observe.trail.gaps import Cause, Gap, Period
from citadelle.observe.trail.record import Log
from citadelle.shared.log_paths import SEARCHED

DAMAGES = {"torn": Cause.TORN, "pruned": Cause.PRUNED}
# A filter keeps the lines that hold a word of each group; an empty one reads nothing.
Filter = Sequence[Sequence[str]]


class Readers:
    """The machines that answer; ``logs`` and ``gaps`` are complete once a search has ended."""

    def __init__(self, cluster: Cluster, period: Period) -> None:
        self._cluster, self._period = cluster, period
        keepers = cluster.topology.keepers
        # These are the nodes whose logs cannot be read.
        self.unread = containers.unreachable(cluster, keepers)
        self.gaps = [Gap(Cause.SILENT, *period, subject=node) for node in self.unread]
        self.logs: list[Log] = []
        self._nodes: dict[Machine, list[str]] = {}
        answering = [node for node in keepers if node not in self.unread]
        for node in answering:
            self._nodes.setdefault(cluster.topology.machine(node), []).append(node)
        self._journals = journal.volumes(cluster, answering)
        self.without_journal = tuple(
            node for node in answering if f"{cluster.name}_journal-{node}" not in self._journals
        )

    def search(
        self, postgresql: Filter, others: Filter = (), always: str = ""
    ) -> Iterator[tuple[str, Entry]]:
        """Yield the matching entries of PostgreSQL and of the other containers, in order."""
        since, until = self._period
        filters = {"postgresql": postgresql, "journal": others, "always": always}
        # The words may identify a patient, so they are not arguments.
        request = json.dumps({"since": since, "until": until, **filters}).encode()
        self.logs = []
        with ExitStack() as stack:
            outputs = [stack.enter_context(self._output(one, request)) for one in self._nodes]
            entries = [self._entries(output) for output in outputs]
            yield from heapq.merge(*entries, key=lambda found: found[1]["timestamp"])

    @contextmanager
    def _output(self, machine: Machine, request: bytes) -> Iterator[Iterable[bytes]]:
        """Yield a machine's output. If it fails, the others are still read."""
        argv = command(self._cluster, machine, self._volumes(machine))
        try:
            with streams.command(argv, stdin=request) as stream:
                yield stream
        except CitadelleError:
            self.unread += self._nodes[machine]
            self.gaps.append(Gap(Cause.UNREADABLE, -math.inf, math.inf, (*self._nodes[machine],)))

    def _volumes(self, machine: Machine) -> list[str]:
        nodes = [node for node in self._nodes[machine] if node in self._cluster.pg]
        journals = [name for name in self._journals if name.machine == machine]
        return [*(f"{self._cluster.name}_log-{node}" for node in nodes), *journals]

    def _entries(self, output: Iterable[bytes]) -> Iterator[tuple[str, Entry]]:
        lines = iter(output)
        # A line that ends otherwise was cut by a failure, which `_output` reports.
        if (first := next(lines, b"")).endswith(b"\n"):
            self.logs += map(Log.parse, json.loads(first))
        decode = json.JSONDecoder().raw_decode
        for line in lines:
            # A refused user name may not be valid UTF-8.
            node, _, text = line.decode(errors="replace").partition(" ")
            try:
                entry = decode(text)[0]
            except ValueError:
                self.gaps.append(Gap(Cause.TORN, *self._period, (node,)))
                continue
            if node == "!":
                cause = DAMAGES[entry["cause"]]
                self.gaps.append(Gap(cause, entry["start"], entry["end"], (entry["node"],)))
            else:
                yield node, entry


def command(cluster: Cluster, machine: Machine, volumes: Iterable[str]) -> list[str]:
    """Return the command line of a confined container that can only read these volumes."""
    prefix = f"{cluster.name}_"
    mounts = [
        Volume(name, f"{SEARCHED}/{name.removeprefix(prefix)}", read_only=True, nocopy=True)
        for name in volumes
    ]
    image = LocatedName(compose.image(cluster, "log"), machine)
    reader = Confined(image, user=UID[Role.LOG], mounts=mounts, logged=False)
    return reader.stream_command("/usr/bin/python3", "-c", jobs.program_text("log/search.py"))
