"""Build a pgBadger report of the nodes' logs: slow queries, lock waits, errors, temporary files.

The logs hold text from applications, and pgBadger 13 copies much of it unescaped into its HTML and
scripts. It therefore gets only escaped text, runs confined, and its page may make no request.
"""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import datetime
from typing import IO, Any

from citadelle.base.errors import CitadelleError
from citadelle.base.pages import Head
from citadelle.clients import streams
from citadelle.clients.oneoff.confined import Confined, Tmpfs, labels
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import HERE
from citadelle.model.topology.roles import UID, Role
from citadelle.observe import journal, trail

# pgBadger reads these fields of a log entry: names, free texts, and values that PostgreSQL sets.
NAMES = ("user", "dbname", "application_name", "remote_host", "backend_type")
TEXTS = ("message", "detail", "hint", "context", "statement", "internal_query")
OURS = ("timestamp", "pid", "error_severity", "state_code")
# pgBadger ends a text at the first `"}` and leaves backslashes doubled, so both are escaped. The
# entities are named, because it would mistake a numeric one for a literal of the query.
IN_TEXT = str.maketrans({"}": "&rbrace;", "\\": "&bsol;"})
IN_NAME = str.maketrans({"'": "&apos;", '"': "&quot;", "\n": " ", "\r": " "})
# This matches a pie chart's data in a script. Labels can come from messages, whose quotes must stay
# unescaped because they mark the literals of a query.
PIE = re.compile(r"^(var data_\d+ = )\[ (\['.*) \];$", re.MULTILINE)
SLICE = re.compile(r"\['(.*?)', (\d+(?:\.\d+)?)\]")
# PgBouncer appends the client's port to application_name, which would split one application in
# many.
CLIENT_PORT = re.compile(r"( - \S+):\d+$")
SLOW = re.compile(r"duration: [\d.]+ ms  (?:statement|execute|plan)")
AUDITED = f'"file_name":"{trail.SOURCE}"'.encode()
OPTIONS = (
    "--format=jsonlog",
    "--extension=html",
    "--outfile=-",
    "--quiet",
    "--title=Citadelle (UTC)",
    # The SQL formatter would split the HTML entities.
    "--no-prettify",
)
# pgBadger keeps each distinct query and message in memory.
MEMORY_MB = 1024
# Scripts, styles and fonts are inline. Forms are blocked: pgBadger's would post a query plan to a
# public site.
POLICY = (
    "default-src 'none'; script-src 'unsafe-inline'; style-src 'unsafe-inline'; "
    "img-src data:; font-src data:; form-action 'none'; base-uri 'none'"
)


@dataclass
class Counts:
    """The number of log lines, and of slow queries, that were spooled so far."""

    lines: int = 0
    slow: int = 0


def read(cluster: Cluster, node: str, start: datetime, database: str = "") -> Iterator[Any]:
    """Yield a node's log entries since ``start``, for one database or all; it may be stopped."""
    reader = journal.postgresql_command(cluster, node, start)
    with streams.command(reader) as stream:
        yield from entries(stream, start, database)


def entries(lines: Iterable[bytes], start: datetime, database: str) -> Iterator[dict[str, Any]]:
    """Yield the entries to report on, without the audit trail, which holds parameter values."""
    first = f"{start:%Y-%m-%d %H:%M:%S}"
    for line in lines:
        if AUDITED in line:
            continue
        try:
            entry = json.loads(line.decode(errors="replace"))
        except ValueError:  # half a line, from a disk that was full
            continue
        if entry["timestamp"] >= first and database in ("", entry.get("dbname")):
            yield entry


def spool(found: Iterable[dict[str, Any]], file: IO[bytes], counts: Counts) -> None:
    """Write the entries, escaped, to pgBadger's input file, and count them."""
    for entry in found:
        line = json.dumps(escaped(entry), ensure_ascii=False, separators=(",", ":"))
        file.write(f"{line}\n".encode())
        counts.lines += 1
        counts.slow += bool(SLOW.match(entry.get("message", "")))


def escaped(entry: dict[str, Any]) -> dict[str, Any]:
    """Return the fields that pgBadger reads, with all client-controlled text escaped."""
    safe = {key: entry[key] for key in OURS if key in entry}
    for key in (key for key in (*NAMES, *TEXTS) if key in entry):
        text = html.escape(entry[key], quote=False).translate(IN_TEXT)
        safe[key] = CLIENT_PORT.sub(r"\1", text).translate(IN_NAME) if key in NAMES else text
    return safe


def report(cluster: Cluster, lines: IO[bytes], head: Head) -> bytes:
    """Run pgBadger on the spooled lines, on this machine and with no timeout; return its page."""
    lines.seek(0)
    alone = Confined(
        compose.tools_image(cluster, HERE),
        user=UID[Role.TOOLS],
        mounts=[Tmpfs()],
        memory_mb=MEMORY_MB,
        processes=32,
        logged=False,
        low_priority=True,
        labels=labels(cluster),
        init=True,  # as process 1, pgBadger would ignore Ctrl-C
    )
    argv = alone.stream_command("pgbadger", *OPTIONS, "-")
    try:
        with streams.command(argv, stdin=lines) as stream:
            page = stream.read().decode(errors="replace")
    except CitadelleError as error:
        raise CitadelleError(
            f"pgBadger n'a pas fini : {error} Code 137, il manque de mémoire : réduisez --since, "
            "ou donnez --base. Sinon, « invoke up » met son image à jour."
        ) from None
    return finish_page(page, head).encode()


def finish_page(page: str, head: Head) -> str:
    """Add the Content-Security-Policy and the report index's metadata to pgBadger's page."""
    before, opening, rest = page.partition("<head>")
    if not opening or "</html>" not in rest:
        raise CitadelleError("pgBadger n'a pas écrit de page entière : réduisez --since.")
    date = head.date.isoformat(timespec="seconds")
    metadata = {"title": head.title, "date": date, "kept": "", "verdict": head.verdict}
    tags = [
        '<meta charset="utf-8">',
        f'<meta http-equiv="Content-Security-Policy" content="{POLICY}">',
        *(f'<meta name="citadelle-{k}" content="{html.escape(v)}">' for k, v in metadata.items()),
    ]
    return "\n".join((before + opening, *tags, PIE.sub(_pie, rest)))


def _pie(found: re.Match[str]) -> str:
    """Rewrite a pie chart's data as JSON, so that a label cannot inject script."""
    slices = [[label, float(value)] for label, value in SLICE.findall(found[2])]
    return f"{found[1]}{json.dumps(slices)};"
