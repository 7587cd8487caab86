"""Follow each queue of lock waits to its head, and find the cheapest way to release it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping

from citadelle.base.numbers import duration, quantity
from citadelle.model.finding import Code, Finding, Severity
from citadelle.observe import remedies
from citadelle.observe.doctor_advice import Facts, Row, full_pools
from citadelle.shared import thresholds

SHOWN_QUEUES = 5
# `pg_blocking_pids` gives this PID to a prepared transaction.
PREPARED = 0
# These are the sessions that wait, then those that block them. While a statement waits for one of
# these locks on a table, later writers wait behind it (manual, 13.3.1). A query's text may hold
# values, so only its verb is taken.
SESSIONS = r"""
    WITH waiting AS MATERIALIZED (
        SELECT pid, pg_blocking_pids(pid) AS blockers, locktype = 'advisory' AS is_advisory,
            extract(epoch FROM now() - coalesce(waitstart, now()))::bigint AS seconds,
            locktype = 'relation' AND mode IN ('ShareLock', 'ShareRowExclusiveLock',
                'ExclusiveLock', 'AccessExclusiveLock') AS wants_table
        FROM pg_locks WHERE NOT granted)
    SELECT pid, datname AS base, coalesce(usename::text, backend_type) AS name, state,
        blockers, is_advisory, seconds, wants_table,
        CASE WHEN wants_table THEN upper(substring(query FROM '(?i)\m((?:alter|create|drop) '
            '(?:table|index|trigger|view)|truncate|lock|vacuum|cluster|reindex|refresh)\M'))
        END AS verb
    FROM pg_stat_activity LEFT JOIN waiting USING (pid)
    WHERE blockers IS NOT NULL OR pid IN (SELECT unnest(blockers) FROM waiting)
    ORDER BY xact_start"""

# This maps a session to those that wait directly for it.
Followers = Mapping[int, Collection[int]]


def queues(sessions: Iterable[Row]) -> list[Row]:
    """Return one row for each queue, the longest first; ``pid`` is the oldest of its ``heads``.

    Cancelling its ``statements``, which have not begun, frees the ``released`` sessions.
    """
    by_pid = {row["pid"]: row for row in sessions}
    waiting = {pid: row for pid, row in by_pid.items() if row["blockers"]}
    followers: dict[int, set[int]] = defaultdict(set)
    for pid, row in waiting.items():
        for blocker in row["blockers"]:
            followers[blocker].add(pid)
    heads = [pid for pid in (PREPARED, *by_pid) if pid in followers and pid not in waiting]
    statements = {pid for pid, row in waiting.items() if row["wants_table"]}
    still_blocked = _behind(heads, followers, skipped=statements)
    heads_by_queue: dict[frozenset[int], list[int]] = defaultdict(list)
    for head in heads:
        heads_by_queue[frozenset(_behind([head], followers))].append(head)
    found = []
    for queue, own_heads in heads_by_queue.items():
        released = queue - statements - still_blocked
        cancelled = [pid for pid in queue & statements if followers.get(pid)] if released else []
        longest = max((waiting[pid] for pid in queue), key=lambda row: row["seconds"])
        head_row = by_pid.get(own_heads[0], {})
        found.append(
            {
                "pid": own_heads[0],
                "heads": own_heads,
                "name": head_row.get("name"),
                "state": head_row.get("state"),
                "base": longest["base"],
                "seconds": longest["seconds"],
                "sessions": len(queue),
                # An application may wait for an advisory lock on purpose.
                "stopped": sum(not waiting[pid]["is_advisory"] for pid in queue),
                "statements": [waiting[pid] for pid in sorted(cancelled)],
                "released": len(released),
            }
        )
    return sorted(found, key=lambda row: -row["sessions"])


def _behind(heads: Iterable[int], followers: Followers, skipped: Collection[int] = ()) -> set[int]:
    """Return the sessions that wait for these, directly or through others that are not skipped."""
    found: set[int] = set()
    unvisited = list(heads)
    while unvisited:
        for pid in followers.get(unvisited.pop(), ()):
            if pid not in found and pid not in skipped:
                found.add(pid)
                unvisited.append(pid)
    return found


def long_waits(facts: Facts) -> list[Row]:
    """Return the queues that have lasted, or because of which clients wait at a pooler."""
    full = full_pools(facts)
    seconds = thresholds.LOCK_WAIT_SECONDS.warning
    return [row for row in facts["blockers"] if row["seconds"] >= seconds or row["base"] in full]


def blockers(facts: Facts) -> Iterator[Finding]:
    """Name the head of each queue."""
    for row in long_waits(facts)[:SHOWN_QUEUES]:
        # A prepared transaction has its own rule, which says how to end it.
        if row["pid"] == PREPARED and not row["statements"]:
            continue
        is_urgent = row["stopped"] > 1 or row["base"] in full_pools(facts)
        yield Finding(
            Code.LOCK_QUEUE,
            f"Base {row['base']} : {_head(row)} retient {quantity(row['sessions'], 'session')} "
            f"par un verrou, depuis {duration(row['seconds'])}",
            row["base"],
            _reason(row),
            _remedy(row),
            graded=Severity.URGENT if is_urgent else Severity.WARNING,
        )


def _head(row: Row) -> str:
    text = f"le processus {row['pid']} ({row['name']}, {row['state']})"
    if row["pid"] == PREPARED:
        text = "une transaction préparée"
    if others := row["heads"][1:]:
        text += f", avec {quantity(len(others), 'autre transaction')},"
    return text


def _reason(row: Row) -> str:
    if not row["statements"]:
        return "Chaque session retenue garde sa connexion."
    statements = ", ".join(
        f"{one['verb'] or 'un ordre'} (processus {one['pid']}, {one['name']})"
        for one in row["statements"]
    )
    return f"En tête de la file, et pas encore commencé : {statements}. Le reste attend derrière."


def _remedy(row: Row) -> str:
    if not row["statements"]:
        return f"attendez sa fin ; pour l'annuler, {remedies.terminate(row['heads'])}"
    cancel = remedies.cancel(one["pid"] for one in row["statements"])
    remedy = (
        f"annulez ce qui est en tête, pour libérer {quantity(row['released'], 'session')}, et "
        f"relancez-le plus tard avec un lock_timeout : {cancel}"
    )
    if row["pid"] != PREPARED:
        remedy += f" ; s'il doit passer maintenant, {remedies.terminate(row['heads'])}"
    return remedy
