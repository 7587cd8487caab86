"""Who did what in PostgreSQL: pgAudit's lines and the refusals, of every node, in order.

Read from the volumes: what a stopped node wrote, an old primary for one, counts as well.
"""

from __future__ import annotations

import csv
import heapq
import json
import os
import pwd
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import IO, Any

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import programs, streams
from citadelle.clients.confined import Confined, Volume
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import suffixed
from citadelle.model.parsing.variables import SECOND
from citadelle.model.topology.roles import UID, Role
from citadelle.observe.trail_kinds import KINDS, REFUSAL

# Not let in, or without the right to (PostgreSQL 17 manual, appendix A).
REFUSED = ("28", "42501")
# Only pgAudit's own code bears its file's name; anybody can say « AUDIT: », by RAISE LOG.
SOURCE, AUDIT = "pgaudit.c", "AUDIT: "
WORDS = (f'"file_name":"{SOURCE}"', *(f'"state_code":"{code}' for code in REFUSED))
SEARCH = programs.command("log/log_files.py")
AGO = re.compile(r"(\d{1,4})([hj])")
# How the application_name of an operator's superuser session begins; the line of its login, which
# no later SET changes.
OPERATOR = "exploitant:"
LOGIN = re.compile(rf"connection authorized: .* application_name={OPERATOR}(\S+)")
LOGIN_UID = Path("/proc/self/loginuid")


@dataclass(frozen=True)
class Act:
    """One thing that somebody did, or was refused; ``entry`` is PostgreSQL's own line."""

    node: str
    entry: dict[str, Any]
    number: str
    kind: str
    target: str
    text: str
    # Who opened this session of the superuser by `invoke psql`, as account@workstation.
    operator: str = ""

    @property
    def key(self) -> tuple[object, ...]:
        """What pgAudit's lines about one act have in common: by class, and by named table."""
        return self.node, self.entry["session_id"], self.number, self.target

    @property
    def moment(self) -> datetime:
        """When it was written."""
        return datetime.fromisoformat(self.entry["timestamp"].replace(" UTC", "+00:00"))

    @property
    def json(self) -> str:
        """PostgreSQL's whole line, and whose it is."""
        whose = {"node": self.node} | ({"operator": self.operator} if self.operator else {})
        return printable(json.dumps(whose | self.entry, ensure_ascii=False))

    def __str__(self) -> str:
        names = ("user", "dbname", "remote_host", "application_name")
        entry = self.entry | ({names[-1]: OPERATOR + self.operator} if self.operator else {})
        who = " ".join(str(entry.get(name, "-")) for name in names)
        head = f"{self.moment.astimezone():%Y-%m-%d %H:%M:%S} {self.node} {who}"
        return (
            f"{printable(head)} : {self.kind} {printable(self.target)}\n    {printable(self.text)}"
        )


def signature() -> str:
    """Return the application_name that names who runs this command, also under su or sudo."""
    name = os.environ.get("SUDO_USER", "") if os.getuid() == 0 else ""
    with suppress(OSError, KeyError, ValueError, OverflowError):  # no login, as in a service
        name = pwd.getpwuid(int(LOGIN_UID.read_text(encoding="ascii"))).pw_name
    with suppress(KeyError):
        name = name or pwd.getpwuid(os.getuid()).pw_name
    who = f"{name or os.getuid()}@{socket.gethostname().partition('.')[0]}"
    return OPERATOR + re.sub(r"\s", "_", who)


def since(text: str) -> datetime:
    """Return a moment from « 24h », « 7j », or a date in this machine's time zone."""
    if found := AGO.fullmatch(text):
        number = int(found[1])
        return datetime.now(UTC) - timedelta(**{"hours" if found[2] == "h" else "days": number})
    try:
        return datetime.fromisoformat(text).astimezone(UTC)
    except ValueError:
        raise CitadelleError(
            f"« {text} » : attendu 24h, 7j, 2026-01-31 ou 2026-01-31T08:00."
        ) from None


def search(
    cluster: Cluster, start: datetime, user: str = "", nodes: Sequence[str] | None = None
) -> Iterator[Act]:
    """Yield what a role did since then, or all of them, in the order of time.

    On some ``nodes``, or on all.
    """
    # Its second account too: what it does is the role's.
    names = (user, suffixed(user, SECOND)) if user else ()
    words = [f'"user":{json.dumps(name, ensure_ascii=False)}' for name in names]
    words = words or [*WORDS, f"application_name={OPERATOR}"]
    previous = None
    with ExitStack() as stack:
        found = [
            _acts(node, stack.enter_context(streams.command(_reader(cluster, node, start, *words))))
            for node in (cluster.pg if nodes is None else nodes)
        ]
        for act in heapq.merge(*found, key=lambda act: act.moment):
            if act.moment >= start and act.key != previous:
                yield act
            previous = act.key


def _reader(cluster: Cluster, node: str, start: datetime, *words: str) -> list[str]:
    """Return the command line of a container that reads a node's log, and can do nothing else."""
    volume = Volume(f"{cluster.name}_log-{node}", "/var/log/citadelle", read_only=True)
    reader = Confined(
        cluster.topology.there(compose.image(cluster, "log"), node),
        user=UID[Role.LOG],
        mounts=[volume],
        logged=False,
    )
    return reader.command(*SEARCH, f"{start:%Y-%m-%dT%H:%M:%S}", *words)


def _acts(node: str, stream: IO[bytes]) -> Iterator[Act]:
    """Yield the acts of a log. Who is refused may have given a name that is no UTF-8."""
    entries = (json.loads(line.decode(errors="replace")) for line in stream)
    operators: dict[str, str] = {}
    for entry in entries:
        # Only the cluster's own accounts enter by the socket: nobody else signs as an operator.
        local = entry.get("remote_host") == "[local]"
        entering = local and entry.get("file_name") == "postinit.c"
        if entering and (login := LOGIN.search(entry["message"])):
            operators[entry["session_id"]] = login[1]
        if act := act_of(node, entry):
            # The login may be in an older file.
            named = str(entry.get("application_name", "")) if local else ""
            said = named.removeprefix(OPERATOR) if named.startswith(OPERATOR) else ""
            yield replace(act, operator=operators.get(entry.get("session_id"), said))


def act_of(node: str, entry: dict[str, Any]) -> Act | None:
    """Return what a line of the log tells, if it is an act."""
    state = str(entry.get("state_code", ""))
    if state.startswith(REFUSED):
        return Act(node, entry, str(entry["line_num"]), REFUSAL, state, entry["message"])
    written = entry.get("file_name") == SOURCE and entry["message"].startswith(AUDIT)
    # Parallel workers repeat what their leader wrote.
    if not written or entry.get("backend_type") == "parallel worker":
        return None
    return _audited(node, entry)


def _audited(node: str, entry: dict[str, Any]) -> Act:
    """Read pgAudit's own fields, in CSV (its README, « Format »); a cut line has fewer."""
    fields = next(csv.reader([entry["message"].removeprefix(AUDIT)]))
    _, number, part, name, command, _, target, text, parameters = [*fields, *[""] * 9][:9]
    given = "" if parameters in ("", "<none>", "<not logged>") else f"  [{parameters}]"
    what = f"{command} {target}".strip()
    return Act(node, entry, f"{number},{part}", KINDS.get(name, name), what, text + given)
