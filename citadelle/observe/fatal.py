"""Find in a container's log the fatal error that keeps it from starting, and suggest a remedy."""

from __future__ import annotations

import json
import re
import textwrap
from collections.abc import Iterator, Mapping
from contextlib import suppress

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import engine
from citadelle.model.topology import Topology

LOG_LINES, ERROR_WIDTH = 400, 240
# Two minutes of log are enough for a running container: PostgreSQL is restarted every few seconds.
RECENT_LOG = "2m"
# The alternatives match etcd; Patroni, PgBouncer, and PostgreSQL before its log is open; HAProxy;
# pgBackRest; PostgreSQL's tools; and Python.
FATAL_LINE = re.compile(
    r"(?:^panic: |\b(?:FATAL|PANIC|CRITICAL)\b:? +|^\[ALERT\][^:]*: |\bP00 +ERROR: |pg_\w+: error: "
    r"|^(?:OS|Permission|Memory|FileNotFound)Error: )(.+)"
)
# These errors only result from another error, a start, a stop or the loss of the primary.
SECONDARY_ERRORS = re.compile(
    "the database system is|administrator command|Fatal errors found|postmaster exit"
    "|Error\\(s\\) found|Connection refused|No route to host|timed out|timeout|EOF detected"
    "|closed the connection|closed unexpectedly|end-of-streaming"
)
REMEDIES = (
    ("No space left|quota exceeded", "faites de la place sur son disque"),
    ("Read-only file system|Input/output error", "vérifiez son disque"),
    ("Permission denied", "corrigez les droits de ce fichier, puis « invoke restart {node} »"),
    ("certificate|x509", "« invoke certs up »"),
    ("out of memory|allocate memory|shared memory", "donnez-lui de la mémoire (« invoke tune »)"),
    ("already in use", "libérez ce port, ou changez-le dans .env, puis « invoke up »"),
    ("configuration|parameter|parsing|config :", "corrigez .env, puis « invoke up »"),
)
DAMAGED = re.compile(
    r"corrupt|invalid|checksum|crc|mismatch|\bwal|snap|page|database|checkpoint|out of range"
    r"|could not read|removed|bootstrapped|bolt|backend",
    re.IGNORECASE,
)


def last_error(log: str) -> str:
    """Return the last fatal error of a log, or an empty string."""
    errors = (_fatal_error(line) for line in reversed(log.splitlines()))
    found = next((error for error in errors if error and not SECONDARY_ERRORS.search(error)), "")
    return printable(textwrap.shorten(found, ERROR_WIDTH, placeholder="…"))


def _fatal_error(line: str) -> str:
    try:
        row = json.loads(line)
    except ValueError:
        return found[1] if (found := FATAL_LINE.search(line)) else ""
    if not isinstance(row, dict):
        return ""
    if row.get("level") in ("fatal", "panic"):
        return ": ".join(str(row[name]) for name in ("msg", "error") if name in row)
    # Ignore FATAL errors of client backends, because a client controls part of their text.
    own = row.get("backend_type") in ("startup", "postmaster", "walreceiver", "checkpointer")
    severity = row.get("error_severity")
    return str(row.get("message")) if severity == "PANIC" or (own and severity == "FATAL") else ""


def remedy_for(error: str, node: str, *, has_data: bool) -> str:
    """Return the advice for a fatal error, in French."""
    for pattern, text in REMEDIES:
        if re.search(pattern, error, re.IGNORECASE):
            return text.format(node=node)
    if has_data and DAMAGED.search(error):
        return f"« invoke node.rebuild {node} » le recopie des autres"
    return f"« invoke logs --node {node} »"


def startup_failures(
    topology: Topology, states: Mapping[str, str], inspected: Mapping[str, engine.Container]
) -> Iterator[str]:
    """Yield, for each container that fails by itself, its error and the remedy."""
    for container in topology.containers:
        name, node = container.name, container.node
        if states[name] == "healthy" or name not in inspected:
            continue
        state = inspected[name]
        if state.oom_killed and not state.running:
            yield f"{name} a été tué faute de mémoire : « invoke tune », puis « invoke up »"
        # This leaves out containers that were stopped, killed or paused.
        elif state.status in ("running", "restarting") or state.exit_code in (1, 2):
            since = state.started.isoformat() if state.status == "exited" else RECENT_LOG
            if error := _logged_error(topology, name, since):
                advice = remedy_for(error, node, has_data=name in (*topology.pg, *topology.etcd))
                yield f"{name} ne démarre pas ({error}) : {advice}"


def _logged_error(topology: Topology, name: str, since: str) -> str:
    for writer in (f"{name}-log", name) if name in topology.pg else (name,):
        with suppress(CitadelleError):
            if error := last_error(engine.logs(topology.container(writer), since, LOG_LINES)):
                return error
    return ""
