"""Search the audit trail: pgAudit's entries and every entry's refusals, from all nodes, in order.

The logs are read from the volumes, so a stopped node, such as a former primary, is included.
So is a removed node, whose logs are in the journal of another.
"""

from __future__ import annotations

import csv
import heapq
import json
import os
import pwd
import re
import socket
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import repeat
from pathlib import Path
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import streams
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import Confined, Volume
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import timestamps
from citadelle.model.parsing.quoting import suffixed
from citadelle.model.parsing.variables import SECOND_SUFFIX
from citadelle.model.topology.roles import UID, Role
from citadelle.observe import journal, trail_kinds
from citadelle.observe.trail_kinds import KINDS, REFUSAL

# These SQLSTATEs are failed logins and insufficient privileges (PostgreSQL 17 manual, appendix A).
REFUSED = ("28", "42501")
# Entries are recognised by their source file, which no message can imitate.
SOURCE, AUDIT = "pgaudit.c", "AUDIT: "
WORDS = (f'"file_name":"{SOURCE}"', *(f'"state_code":"{code}' for code in REFUSED))
AUTHORIZED = "connection authorized: "
# The kind of event for each outcome in the journal (docker/log/entries.py).
OUTCOMES = {"denied": REFUSAL, "rejected": REFUSAL} | dict.fromkeys(
    ("attempted", "accepted"), trail_kinds.LOGIN
)
SEARCH = jobs.program_command("log/log_files.py")
# An operator's superuser session has an application_name with this prefix. The name is taken from
# the login entry, which a later SET cannot change.
OPERATOR = "exploitant:"
LOGIN = re.compile(rf"connection authorized: .* application_name={OPERATOR}(\S+)")
LOGIN_UID = Path("/proc/self/loginuid")


@dataclass(frozen=True)
class Event:
    """One audited action or refusal; ``entry`` is PostgreSQL's log entry, or the journal's."""

    node: str
    entry: dict[str, Any]
    number: str
    kind: str
    target: str
    text: str
    # The person who opened this superuser session with `invoke psql`, as account@workstation.
    operator: str = ""

    @property
    def key(self) -> tuple[object, ...]:
        """The key for duplicates: pgAudit logs an action by class and by audited table."""
        return self.node, self.entry.get("session_id"), self.number, self.target

    @property
    def moment(self) -> datetime:
        """The time of the log entry."""
        return datetime.fromisoformat(self.entry["timestamp"].replace(" UTC", "+00:00"))

    @property
    def json(self) -> str:
        """The whole log entry as JSON, with its node and its operator."""
        whose = {"node": self.node} | ({"operator": self.operator} if self.operator else {})
        return printable(json.dumps(whose | self.entry, ensure_ascii=False))

    def __str__(self) -> str:
        names = ("user", "dbname", "remote_host", "application_name")
        entry = self.entry | ({names[-1]: OPERATOR + self.operator} if self.operator else {})
        who = " ".join(str(entry.get(name, "-")) for name in names)
        # With its offset, this time means the same to `restore --to`, which reads TIME_ZONE.
        head = f"{self.moment.astimezone().isoformat(' ', 'seconds')} {self.node} {who}"
        return (
            f"{printable(head)} : {self.kind} {printable(self.target)}\n    {printable(self.text)}"
        )


def operator_application_name() -> str:
    """Return an application_name that identifies the operator, even under su or sudo."""
    name = os.environ.get("SUDO_USER", "") if os.getuid() == 0 else ""
    with suppress(OSError, KeyError, ValueError, OverflowError):  # no login, as in a service
        name = pwd.getpwuid(int(LOGIN_UID.read_text(encoding="ascii"))).pw_name
    with suppress(KeyError):
        name = name or pwd.getpwuid(os.getuid()).pw_name
    who = f"{name or os.getuid()}@{socket.gethostname().partition('.')[0]}"
    return OPERATOR + re.sub(r"\s", "_", who)


def parse_since(text: str) -> datetime:
    """Parse a start time: a duration, or a point in time in this machine's time zone."""
    with suppress(ValueError):
        return datetime.fromisoformat(text).astimezone(UTC)
    now = datetime.now(UTC).astimezone()
    for words in (f"il y a {text}", text, f"{text} 0 h"):
        with suppress(ValueError):
            return timestamps.parse(words, now)
    raise CitadelleError(f"« {text} » : attendu 30min, 24h, 7j, 2026-01-31 ou « hier 18 h ».")


def search(
    cluster: Cluster,
    start: datetime,
    user: str = "",
    nodes: Sequence[str] | None = None,
    kind: str = "",
) -> Iterator[Event]:
    """Yield the events of one role, or of all, since ``start``, in chronological order.

    ``nodes`` restricts the search to some log keepers, and ``kind`` to one kind of event. Logins
    are left out unless they are that kind.
    """
    # Include the role's second account, whose actions count as the role's own.
    second = suffixed(user, SECOND_SUFFIX)
    declared = any(role.name == second for role in cluster.settings.catalog.roles)
    names = [user, *([] if declared else [second])] if user else []
    words = [f'"user":{json.dumps(name, ensure_ascii=False)}' for name in names]
    nodes = cluster.topology.keepers if nodes is None else nodes
    logins = kind == trail_kinds.LOGIN
    own = words or ([AUTHORIZED] if logins else [*WORDS, f"application_name={OPERATOR}"])
    outcomes = [f'"access":"{name}"' for name, its in OUTCOMES.items() if its == (kind or REFUSAL)]
    previous = None
    with ExitStack() as stack:
        found = []
        for node in nodes:
            if node in cluster.pg:
                argv = reader_command(cluster, node, start, *own)
                lines = stack.enter_context(streams.command(argv))
                found.append(_events(zip(repeat(node), lines, strict=False)))
        journals = journal.volumes(cluster, nodes)
        for volume in journals:
            argv = journal.removed_command(cluster, volume, start, *own)
            found.append(_events(_split_nodes(stack.enter_context(streams.command(argv)))))
        if outcomes and journals:
            found.append(_clients(journal.search(cluster, journals, start, *(words or outcomes))))
        for act in heapq.merge(*found, key=lambda act: act.moment):
            wanted = act.kind == kind if kind else act.kind != trail_kinds.LOGIN
            if wanted and act.moment >= start and act.key != previous:
                yield act
            previous = act.key


def reader_command(cluster: Cluster, node: str, start: datetime, *words: str) -> list[str]:
    """Return the command line of a confined container that can only search a node's log."""
    volume = Volume(f"{cluster.name}_log-{node}", "/var/log/citadelle", read_only=True)
    reader = Confined(
        cluster.topology.there(compose.image(cluster, "log"), node),
        user=UID[Role.LOG],
        mounts=[volume],
        logged=False,
    )
    return reader.stream_command(*SEARCH, f"{start:%Y-%m-%dT%H:%M:%S}", *words)


def _clients(entries: Iterable[dict[str, Any]]) -> Iterator[Event]:
    """Yield the journal's logins and refusals."""
    for entry in entries:
        if kind := OUTCOMES.get(entry.get("access", "")):
            number, program = str(entry["line_num"]), entry["program"]
            yield Event(entry["container"], entry, number, kind, program, entry["message"])


def _split_nodes(lines: Iterable[bytes]) -> Iterator[tuple[str, bytes]]:
    """Yield the node and the log line of each line that docker/log/removed.py prints."""
    for line in lines:
        node, _, rest = line.partition(b" ")
        yield node.decode(), rest


def _events(lines: Iterable[tuple[str, bytes]]) -> Iterator[Event]:
    """Yield the events of some nodes' log lines. A refused user name may not be valid UTF-8."""
    operators: dict[tuple[str, str | None], str] = {}
    for node, line in lines:
        entry = json.loads(line.decode(errors="replace"))
        session = (node, entry.get("session_id"))
        # Only the cluster's own roles use the socket, so nobody else can pose as an operator.
        local = entry.get("remote_host") == "[local]"
        entering = local and entry.get("file_name") == "postinit.c"
        if entering and (login := LOGIN.search(entry["message"])):
            operators[session] = login[1]
        if act := parse_event(node, entry):
            # The login may be in an older file.
            named = str(entry.get("application_name", "")) if local else ""
            claimed = named.removeprefix(OPERATOR) if named.startswith(OPERATOR) else ""
            yield replace(act, operator=operators.get(session, claimed))


def parse_event(node: str, entry: dict[str, Any]) -> Event | None:
    """Return the event that a log entry records, or None if it is of no kind."""
    state = str(entry.get("state_code", ""))
    if state.startswith(REFUSED):
        return Event(node, entry, str(entry["line_num"]), REFUSAL, state, entry["message"])
    if entry.get("file_name") == "postinit.c" and entry["message"].startswith(AUTHORIZED):
        return Event(node, entry, "", trail_kinds.LOGIN, "postgresql", entry["message"])
    written = entry.get("file_name") == SOURCE and entry["message"].startswith(AUDIT)
    # Parallel workers repeat what their leader wrote.
    if not written or entry.get("backend_type") == "parallel worker":
        return None
    return _audited(node, entry)


def _audited(node: str, entry: dict[str, Any]) -> Event:
    """Parse pgAudit's CSV fields (its README, "Format"); a truncated entry has fewer of them."""
    fields = next(csv.reader([entry["message"].removeprefix(AUDIT)]))
    _, number, part, name, command, _, target, text, parameters = [*fields, *[""] * 9][:9]
    given = "" if parameters in ("", "<none>", "<not logged>") else f"  [{parameters}]"
    what = f"{command} {target}".strip()
    return Event(node, entry, f"{number},{part}", KINDS.get(name, name), what, text + given)
