"""Tell when the queue of NOTIFY is filling up, and which session keeps it from being emptied.

No view lists the sessions that listen. PostgreSQL logs the slowest once the queue is half full.
Until then, it is among those that have been unable to read since the oldest file was written.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from citadelle.base.progress import printable
from citadelle.clients import postgres
from citadelle.model.finding import Code, Finding, grade
from citadelle.model.topology import Topology
from citadelle.observe import remedies
from citadelle.shared.thresholds import NOTIFY_QUEUE_PERCENT

# The queue is on the data disk and holds 8 GB by default, so 128 MB are reported too.
USED_PAGES = 16_384
LOG_TAIL_BYTES = 2**21
SHOWN_SESSIONS = 5
# This selects one row if the queue is filling up. A file's time is known to the second.
QUERY = f"""
WITH suspect AS (
    SELECT pid, datname, usename, application_name, state, xact_start FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
        AND (wait_event = 'ClientWrite' OR state = 'idle in transaction (aborted)'
        OR xact_start < (SELECT min(modification) + interval '1 s'
            FROM pg_ls_dir('pg_notify') AS file, pg_stat_file('pg_notify/' || file, true)))
), logged AS (
    SELECT substring(line FROM '"detail":"The server process with PID ([0-9]+) ')::int AS pid
    FROM pg_current_logfile('jsonlog') AS file, pg_stat_file(file, true),
        string_to_table(encode(pg_read_binary_file(file, greatest(size - {LOG_TAIL_BYTES}, 0),
            {LOG_TAIL_BYTES}, true), 'escape'), chr(10)) AS line
    WHERE line LIKE '%"func_name":"asyncQueueFillWarning"%'
)
SELECT used, coalesce(
    (SELECT jsonb_agg(s) FROM suspect s WHERE pid IN (SELECT pid FROM logged)),
    (SELECT jsonb_agg(s ORDER BY xact_start) FROM suspect s), '[]') AS sessions
FROM pg_notification_queue_usage() AS used
WHERE 100 * used > {NOTIFY_QUEUE_PERCENT.warning}
    OR used * current_setting('max_notify_queue_pages')::int > {USED_PAGES}
"""  # noqa: S608  # constants


def judge(row: Mapping[str, Any]) -> Finding:
    """Return the finding for the row of QUERY."""
    return Finding(
        Code.NOTIFY_QUEUE,
        _describe(row),
        reason="Quand elle est pleine, toute transaction qui notifie échoue, "
        "dans toutes les bases.",
        remedy=_remedy(row),
        graded=grade(100 * row["used"], NOTIFY_QUEUE_PERCENT),
    )


def _describe(row: Mapping[str, Any]) -> str:
    text = f"La file de NOTIFY est pleine à {100 * row['used']:.0f} %"
    sessions = [
        f"le processus {one['pid']} (base {one['datname']}, rôle {one['usename']}, application "
        f"{one['application_name'] or 'sans nom'}, {one['state']})"
        for one in row["sessions"]
    ]
    if len(sessions) > SHOWN_SESSIONS:
        sessions[SHOWN_SESSIONS:] = ["un autre"]
    return f"{text}, retenue par {' ou '.join(sessions)}" if sessions else text


def _remedy(row: Mapping[str, Any]) -> str:
    """Return the remedy in French; a session is only to be ended if no other is suspected."""
    if len(row["sessions"]) == 1:
        ending = remedies.terminate([row["sessions"][0]["pid"]])
        return f"faites-lui finir sa transaction et lire ses notifications ; sinon, {ending}"
    return (
        "la session qui a lancé LISTEN doit finir sa transaction et lire ses notifications ; "
        "PostgreSQL ne la désigne qu'à partir de 50 %"
    )


def warnings(topology: Topology, node: str) -> list[str]:
    """Return a warning in French if a node's queue is filling up."""
    output = postgres.run_sql(topology, node, f"SELECT to_jsonb(q) FROM ({QUERY}) q;")  # noqa: S608  # ours
    rows = map(json.loads, filter(None, output.split("\n")))
    return [printable(f"{judge(row)}.") for row in rows]
