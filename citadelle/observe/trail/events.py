"""Turn log entries into events: pgAudit's, and the logins and refusals of every entry."""

from __future__ import annotations

import csv
import functools
import json
import os
import pwd
import re
import socket
from collections.abc import Iterable, Iterator
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

from citadelle.base.progress import printable
from citadelle.observe import trail_kinds
from citadelle.observe.trail_kinds import KINDS, REFUSAL

Entry = dict[str, Any]
# These SQLSTATEs are failed logins and insufficient privileges (PostgreSQL 17 manual, appendix A).
REFUSED = ("28", "42501")
# Entries are recognised by their source file, which no message can imitate.
SOURCE, AUDIT = "pgaudit.c", "AUDIT: "
AUTHORIZED = "connection authorized: "
# The kind of event for each outcome in the journal (docker/log/entries.py).
OUTCOMES = {"denied": REFUSAL, "rejected": REFUSAL} | dict.fromkeys(
    ("attempted", "accepted"), trail_kinds.LOGIN
)
# An operator's superuser session has an application_name with this prefix. The name is taken from
# the login entry, which a later SET cannot change.
OPERATOR = "exploitant:"
LOGIN = re.compile(rf"connection authorized: .* application_name={OPERATOR}(\S+)")
LOGIN_UID = Path("/proc/self/loginuid")
AUDIT_FIELDS = 9
REMEMBERED_SESSIONS = 20_000


class Event(NamedTuple):
    """One audited action or refusal; ``entry`` is PostgreSQL's log entry, or the journal's."""

    node: str
    entry: Entry
    number: str
    kind: str
    target: str
    text: str
    # The table or other object that pgAudit names, quoted as in SQL.
    object_name: str = ""
    # The person who opened this superuser session with `invoke psql`, as account@workstation.
    operator: str = ""

    @property
    def moment(self) -> datetime:
        """The time of the log entry."""
        return datetime.fromisoformat(self.entry["timestamp"].replace(" UTC", "+00:00"))

    @property
    def local_time(self) -> str:
        """The time to the second, with this machine's offset, which `restore --to` accepts."""
        return local_time(self.entry["timestamp"])

    @property
    def application(self) -> str:
        """The operator, or else the name that the client gave itself, if any."""
        if self.operator:
            return OPERATOR + self.operator
        return str(self.entry.get("application_name", ""))

    @property
    def json(self) -> str:
        """The whole log entry as JSON, with its node and its operator."""
        whose = {"node": self.node} | ({"operator": self.operator} if self.operator else {})
        return printable(json.dumps(whose | self.entry, ensure_ascii=False))

    def __str__(self) -> str:
        field = self.entry.get
        client = f"{field('user', '-')} {field('dbname', '-')} {field('remote_host', '-')}"
        head = f"{self.local_time} {self.node} {client} {self.application or '-'}"
        title = printable(f"{head} : {self.kind} {self.target}")
        return f"{title}\n    {printable(self.text)}"


def local_time(timestamp: str) -> str:
    """Convert a log's timestamp to this machine's time zone, to the second."""
    return _local_second(timestamp[: len("2026-01-02 03:04:05")])


@functools.lru_cache(maxsize=1)
def _local_second(second: str) -> str:
    return datetime.fromisoformat(f"{second}+00:00").astimezone().isoformat(" ")


def operator_application_name() -> str:
    """Return an application_name that identifies the operator, even under su or sudo."""
    name = os.environ.get("SUDO_USER", "") if os.getuid() == 0 else ""
    with suppress(OSError, KeyError, ValueError, OverflowError):  # no login, as in a service
        name = pwd.getpwuid(int(LOGIN_UID.read_text(encoding="ascii"))).pw_name
    with suppress(KeyError):
        name = name or pwd.getpwuid(os.getuid()).pw_name
    who = f"{name or os.getuid()}@{socket.gethostname().partition('.')[0]}"
    return OPERATOR + re.sub(r"\s", "_", who)


def parse_events(entries: Iterable[tuple[str, Entry]]) -> Iterator[Event]:
    """Yield the events of some nodes' entries, each once and with its operator."""
    operators: dict[tuple[str, str], str] = {}
    last_actions: dict[tuple[str, str], tuple[str, str]] = {}
    for node, entry in entries:
        event = parse_event(node, entry)
        if event is None:
            continue
        session = (node, entry.get("session_id", ""))
        if entry.get("file_name") == SOURCE:
            # pgAudit logs an action both by its class and by its audited table.
            action = (event.number, event.target)
            if last_actions.get(session) == action:
                continue
            if len(last_actions) >= REMEMBERED_SESSIONS:
                last_actions.clear()
            last_actions[session] = action
        # Only the cluster's own roles use the socket, so nobody else can pose as an operator.
        if entry.get("remote_host") == "[local]":
            if event.kind == trail_kinds.LOGIN and (login := LOGIN.search(event.text)):
                operators[session] = login[1]
            # The login may be in an older file.
            named = str(entry.get("application_name", ""))
            claimed = named.removeprefix(OPERATOR) if named.startswith(OPERATOR) else ""
            if operator := operators.get(session, claimed):
                event = event._replace(operator=operator)
        yield event


def parse_event(node: str, entry: Entry) -> Event | None:
    """Return the event that a log entry records, or None if it is of no kind."""
    # A line that was too long may have been cut before its message.
    message = entry.get("message", "")
    source = entry.get("file_name")
    if source == SOURCE and message.startswith(AUDIT):
        # Parallel workers repeat what their leader wrote.
        return None if entry.get("backend_type") == "parallel worker" else _audited(node, entry)
    if kind := OUTCOMES.get(entry.get("access", "")):
        number = str(entry["line_num"])
        return Event(entry["container"], entry, number, kind, entry["program"], message)
    state = str(entry.get("state_code", ""))
    if state.startswith(REFUSED):
        return Event(node, entry, str(entry["line_num"]), REFUSAL, state, message)
    if source == "postinit.c" and message.startswith(AUTHORIZED):
        return Event(node, entry, "", trail_kinds.LOGIN, "postgresql", message)
    return None


def _audited(node: str, entry: Entry) -> Event:
    """Parse pgAudit's CSV fields (its README, "Format"); a truncated entry has fewer of them."""
    fields = next(csv.reader([entry["message"].removeprefix(AUDIT)]))
    if len(fields) != AUDIT_FIELDS:
        fields = [*fields, *[""] * AUDIT_FIELDS][:AUDIT_FIELDS]
    _, number, part, name, command, _, target, text, parameters = fields
    if parameters not in ("", "<none>", "<not logged>"):
        text += f"  [{parameters}]"
    what = f"{command} {target}".strip()
    return Event(node, entry, f"{number},{part}", KINDS.get(name, name), what, text, target)
