"""Turn a log record of PgBouncer, HAProxy, etcd or Patroni into an entry, and recognise logins.

An entry has the field names of PostgreSQL's JSON log, and ``access`` if it tells of a client:

    attempted   it asked to log in; a refusal, if any, is another entry
    accepted    it was let in
    denied      its name, its password or its request was refused
    rejected    it was turned away before that: no TLS, a foreign certificate, a quota
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime

Fields = dict[str, str]
ATTEMPTED, ACCEPTED, DENIED, REJECTED = "attempted", "accepted", "denied", "rejected"
# Characters kept. Even if each is escaped, a line stays below log_files.LONGEST.
MESSAGE_LENGTH, NAME_LENGTH = 8000, 256
# Containers have no time zone, so each program writes UTC. etcd's time is inside its JSON.
MOMENT = r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(?:[.,]\d+)?"
TIME = re.compile(rf'({MOMENT})(?: UTC|\+00:00)? |(?=\{{"level":"\w+","ts":"({MOMENT}))')

POOLER_CLIENT = re.compile(r"\[\d+\] [A-Z]+ C-0x[0-9a-f]+: ")
POOLER_ADDRESS = re.compile(r"@([\d.]+|\[[\w:.]+\]|unix(?:\(\d+\))?):(\d+) ")
POOLER_AGE = re.compile(r" \(age=\d+s\)\Z")
# The reasons of PgBouncer's client.c for ending a login.
POOLER_EVENTS = {
    DENIED: re.compile(
        r"closing because: (?:(?:SASL|password|certificate) authentication failed|login rejected"
        r"|no such user|not allowed|no authentication method is found|empty password returned"
        r"|(?:username|password) too long|no such database|client selected an invalid SASL)"
    ),
    REJECTED: re.compile(
        r"closing because: (?:SSL required|no username supplied|unsupported (?:options )?startup"
        r"|no more connections allowed|client connections exceeded|database .* is disabled)"
    ),
    ATTEMPTED: re.compile(r"login attempt: "),
}

PROXY_CLIENT = re.compile(r"(\S+):(\d+) \[[^]]+\] ")
# HAProxy's HTTP format. Between braces is the captured name, with #XX for each unusual byte.
PROXY_REQUEST = re.compile(r'(\w+)~ \S+ \S+ (\d+) [^{"]*(?:\{([^}]*)\} )?"')
PROXY_REJECTED = re.compile(
    r"\w+/\w+: SSL (?:handshake failure|client)|\S+ (?:trop_\w+/|\S+ \S+ \d+ PR )"
)


def parse(program: str, record: bytes, written: float) -> Fields:
    """Return a record's fields, its time first; ``written`` dates one that has no time."""
    text = record.lstrip(b"\0").decode(errors="replace")  # a power cut may leave zeros
    moment = datetime.fromtimestamp(written, UTC)
    if found := TIME.match(text):
        with suppress(ValueError):
            moment, text = datetime.fromisoformat(found[1] or found[2]), text[found.end() :]
    client = CLIENTS[program](text) if program in CLIENTS else {}
    return {
        "timestamp": f"{moment.isoformat(' ', 'milliseconds')[:23]} UTC",
        **{name: value[:NAME_LENGTH] for name, value in client.items() if value},
        "message": text[:MESSAGE_LENGTH],
    }


def _pgbouncer(text: str) -> Fields:
    """Read ``database/user@address:port event``, in which PgBouncer escapes nothing.

    A client can put another address in its name or in a parameter, and the line then has two
    readings. Its refusal still counts, but names nobody: the message shows both addresses.
    """
    if not (start := POOLER_CLIENT.match(text)):
        return {}
    who, *rest = POOLER_ADDRESS.split(text[start.end() :])
    kinds = (kind for kind, event in POOLER_EVENTS.items() if any(map(event.match, rest[2::3])))
    # A name can imitate a reason on the other lines of its login, but they do not end with an age.
    access = next((kind for kind in kinds if kind == ATTEMPTED or POOLER_AGE.search(text)), "")
    if len(rest[2::3]) != 1:
        return {"access": access}
    if rest[0].startswith("unix"):  # the container's own programs
        return {"access": "" if access == ATTEMPTED else access, "remote_host": "[local]"}
    database, _, user = who.partition("/")
    known = user != "(nouser)"  # else the database is the one in which passwords are looked up
    return {
        "access": access,
        "user": user.replace("\n\t", "\n") if known else "",
        "dbname": database if known and database != "(nodb)" else "",
        "remote_host": rest[0].strip("[]"),
        "remote_port": rest[1],
    }


def _haproxy(text: str) -> Fields:
    if not (client := PROXY_CLIENT.match(text)):
        return {}
    fields = {"remote_host": client[1], "remote_port": client[2]}
    if not (request := PROXY_REQUEST.match(text, client.end())):
        return {"access": REJECTED if PROXY_REJECTED.match(text, client.end()) else ""} | fields
    frontend, status, captured = request.groups("")
    name = re.sub(rb"#([0-9A-F]{2})", lambda byte: bytes([int(byte[1], 16)]), captured.encode())
    # A browser first asks without a name, to learn that it needs one.
    denied = status == "403" or (status == "401" and name)
    accepted = ACCEPTED if (frontend, status) == ("admin", "200") else ""
    return {
        "access": DENIED if denied else accepted,
        "user": name.decode(errors="replace"),
    } | fields


def _etcd(text: str) -> Fields:
    if "rejected connection" not in text and "invalid authentication" not in text:
        return {}
    try:
        said = {name: str(value) for name, value in json.loads(text).items()}
    except (ValueError, AttributeError, RecursionError):
        return {}
    if said.get("msg") == "invalid authentication was requested":
        return {"access": DENIED, "user": said.get("user", "")}
    # The other errors are connections that ended by themselves, as when a member restarts.
    if said.get("msg", "").startswith("rejected connection") and "tls: " in said.get("error", ""):
        host, _, port = said.get("remote-addr", "").rpartition(":")
        return {"access": REJECTED, "remote_host": host, "remote_port": port}
    return {}


CLIENTS: dict[str, Callable[[str], Fields]] = {
    "pgbouncer": _pgbouncer,
    "haproxy": _haproxy,
    "etcd": _etcd,
}
