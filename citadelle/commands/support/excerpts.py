"""Keep of logs and messages only what is known to hold no secret, SQL text or row value.

Every pattern here is an allow-list: an unknown message leaves its time, its level, and the causes
that it names.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any

from citadelle.base.progress import printable
from citadelle.base.redaction import CAUSES, beginning_of, with_causes

# This is the time and level of Patroni, PgBouncer, pgBackRest and a starting PostgreSQL, or
# HAProxy's level.
STAMP = re.compile(
    r"\d{4}-\d\d-\d\d [\d:.,]+ (?:UTC \[\d+\] |P\d\d +)?"
    r"(?:INFO|LOG|WARN|WARNING|ERROR|FATAL|PANIC|CRITICAL):? +"
    r"|\[(?:NOTICE|WARNING|ALERT)\] +\(\d+\) : "
)
# After a stamp, the messages that begin so are kept whole.
DECISIONS = re.compile(
    # Patroni
    r"Lock owner: |no action\. |promoted self|demot(?:ed|ing) self|Leader key|following "
    r"|(?:switchover|manual failover|failover): |received (?:switchover|failover) request|PAUSE: "
    r"|(?:updated|failed to update|acquired|released|removed) (?:leader|session) (?:lock|key)"
    r"|starting (?:as|primary)|restart(?:ed|ing) |doing crash recovery|crash recovery in progress"
    r"|Postgresql is not running|postmaster (?:pid|is not)|Local timeline=|primary_timeline="
    r"|(?:Assigning|Updating|Enabled|Disabled) synchronous|Synchronous standby status"
    r"|running pg_rewind from pg\d+$|pg_rewind exit code|trying to bootstrap|bootstrapped from"
    r"|replica has been created|not healthy enough|Loop time exceeded|Selected new etcd server"
    r"|Error communicating with DCS|DCS is not accessible|Request failed to pg|Got response from pg"
    r"|(?:My )?wal position|waiting for (?:leader|primary)"
    # The failover agent and the monitor
    r"|succession : |moniteur : (?:primaire bloqué|réparation|(?:la )?timeline|session \d|pg\d+ n')"
    # HAProxy and PgBouncer
    r"|(?:Backup )?Server \w+/\w+ is |backend '\w+' has no server|Loading |New worker"
    r"|stats: |process up: |got SIG|(?:PAUSE|RESUME|RELOAD|RECONNECT) .*command issued",
    re.IGNORECASE,
)
# Of these messages, only this beginning is kept.
BEGINNINGS = re.compile(
    r"moniteur : (?:pas de réparation|ordre annulé|arrêt imprévu|segment [0-9A-F]{24} \w+)"
    r"|pas de pg_rewind|Error creating replica|Failed to get list of machines|copie interrompue"
    r"|(?:backup(?: \w+)?|verify|state|archives):(?: done$| due$)?"
)
# These source files of PostgreSQL report on processes, WAL, files and locks. Only `message` is
# read: the `detail` of a crash or of a deadlock quotes the statements.
SERVER_SOURCES = re.compile(
    r"(?:postmaster|miscinit|pqcomm|checkpointer|xlog|xlogrecovery|xlogarchive|timeline|pgarch"
    r"|shell_archive|walreceiver|syncrep|slot|standby|md|fd|buffile|bufmgr|bufpage|slru|varsup"
    r"|multixact|proc|deadlock|controldata_utils)\.c"
)
# Every session writes these lines, which would bury the others.
SESSION_FUNCTIONS = (
    "BackendInitialize",
    "set_authn_id",
    "PerformAuthentication",
    "log_disconnections",
)
ENTRY_FIELDS = ("timestamp", "pid", "backend_type", "error_severity", "state_code")
SOURCE_FIELDS = ("func_name", "file_name", "file_line_num")
# Between quotes, only a node or a file of the data directory is kept.
QUOTABLE = re.compile(r"pg\d+|(?:base|global|pg_[a-z]+)/[\w./]+|[0-9A-F]{24}")


def log(text: str) -> str:
    """Return the excerpt of a container's log, and the count of the lines that left nothing."""
    # `splitlines` would also cut at characters that a value may hold inside a JSON entry.
    lines = [line for line in text.split("\n") if line]
    kept = [printable(excerpt) for excerpt in map(_line, lines) if excerpt]
    return "\n".join([*kept, f"Lignes omises : {len(lines) - len(kept)} sur {len(lines)}.\n"])


def _line(line: str) -> str:
    try:
        entry = json.loads(line) if line.startswith("{") else {}
    except ValueError:  # a full disk cuts an entry short
        entry = {}
    if "error_severity" in entry:
        return _postgresql(entry)
    if "caller" in entry:  # etcd puts keys, values and tokens in other fields
        text = _fields(entry, "ts", "level", "msg", "took")
        return f"{text} {with_causes('', str(entry.get('error', '')))}".rstrip()
    stamp = beginning_of(STAMP, line)
    message = line.removeprefix(stamp)
    if stamp and DECISIONS.match(message):
        return line
    beginning = beginning_of(BEGINNINGS, message)
    is_trouble = stamp and not re.search("INFO|LOG|NOTICE", stamp)
    if beginning or is_trouble or CAUSES.search(line):
        return stamp + with_causes(beginning, message)
    return ""


def _postgresql(entry: Mapping[str, Any]) -> str:
    if entry["error_severity"] == "LOG" and entry.get("func_name") in SESSION_FUNCTIONS:
        return ""
    message = str(entry.get("message", ""))
    if not SERVER_SOURCES.fullmatch(entry.get("file_name", "")):
        beginning = ""
    elif "advisory lock" in message:  # its key is often the identifier of a row
        beginning = message.partition("[")[0]
    elif all(map(QUOTABLE.fullmatch, message.split('"')[1::2])):
        beginning = message
    else:
        beginning = message.partition('"')[0]
    text = with_causes(beginning, message)
    return f"{_fields(entry, *ENTRY_FIELDS)}: {text} ({_fields(entry, *SOURCE_FIELDS)})"


def _fields(entry: Mapping[str, Any], *names: str) -> str:
    return " ".join(str(entry[name]) for name in names if name in entry)
