"""Share a pooler's server connections between its databases according to demand.

PgBouncer bounds each pool, never their sum. This sets the one size of all pools, default_pool_size,
to the largest that keeps the sum within what they share (max-min fairness). A RELOAD puts back the
size that is safe for all at once. Session entries share theirs likewise, by max_db_connections.
"""

from __future__ import annotations

import configparser
import json
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from pgbouncer.console import CONFIGURATION, GAP_SECONDS, SESSION_SECONDS, connect, quoted

PERIOD_SECONDS = 0.2
# server_idle_timeout is that of pgbouncer.ini, or short while idle pools keep clients waiting.
IDLE_SECONDS, SHORT_SECONDS = 600, 1
RECONNECT_SECONDS = 5
# A session entry may open this many connections even when the others hold all the shared ones.
SESSION_FLOOR = 2
SIDES = ("primary", "replicas")
HELD = ("sv_active", "sv_idle", "sv_used", "sv_tested", "sv_login")


@dataclass(frozen=True)
class Pool:
    """One role in one database: its connections to PostgreSQL, and its clients without one."""

    database: str
    held: int
    waiting: int


def level(pools: Sequence[Pool], floor: int, ceiling: int, shared: int) -> int:
    """Return the largest pool size that fits; a pool's first connection is not counted."""
    for size in range(ceiling, floor, -1):
        if sum(max(min(one.held + one.waiting, size) - 1, 0) for one in pools) < shared:
            return size
    return floor


def session_level(sides: Sequence[Sequence[Pool]], ceiling: int, shared: int) -> int:
    """Return how many connections a session entry may have; none is taken back from a client."""
    held: Counter[str] = Counter()
    wanted: Counter[str] = Counter()
    for side in sides:
        for pool in side:
            held[pool.database] += pool.held
            wanted[pool.database] += pool.held + pool.waiting
    entries = [{pool.database for pool in side} for side in sides]

    def taken_by(entry: str, size: int) -> int:
        return max(held[entry], min(wanted[entry], size))

    def taken(size: int) -> int:
        return max(sum(taken_by(entry, size) for entry in side) for side in entries)

    # An entry that becomes active before the next check must only take free connections.
    free = shared - taken(0)
    unmet = [wanted[entry] for entry in wanted if wanted[entry] > held[entry]]
    asked = max([free, *unmet])
    for size in range(min(ceiling, asked), SESSION_FLOOR, -1):
        if taken(size) <= shared:
            return size
    return min(SESSION_FLOOR, ceiling)


def orders(
    sides: Sequence[Sequence[Pool]], floor: int, ceiling: int, shared: int, *, short: bool = False
) -> list[str]:
    """Return the console commands; the primary's pools and the replicas' are counted apart."""
    pools = [one for side in sides for one in side]
    fair = min(level(side, floor, ceiling, shared) for side in sides)
    # The size is capped at current demand, because all pools may wake before the next check.
    size = max(floor, min(fair, max((one.held + one.waiting for one in pools), default=0)))
    short |= fair < ceiling and any(one.waiting and one.held >= fair for one in pools)
    # A pool whose connections are never idle can only shrink by closing them all.
    over = {one.database for one in pools if one.waiting and one.held > fair + max(2, fair // 4)}
    return [
        f"SET default_pool_size = {size}",
        f"SET server_idle_timeout = {SHORT_SECONDS if short else IDLE_SECONDS}",
        *(f"RECONNECT {quoted(name)}" for name in sorted(over)),
    ]


def _share(file: configparser.RawConfigParser, written: float) -> None:
    """Resize the pools until the configuration changes or the console session times out."""
    section, sessions = file["pools"], file["sessions"]
    room = [int(sessions[key]) for key in ("ceiling", "shared")]
    session_sides = [set(json.loads(sessions[key])) for key in SIDES]
    sizes = [int(section[key]) for key in ("floor", "ceiling", "shared")]
    sides = [set(json.loads(section[key])) for key in SIDES]
    reconnected: dict[str, float] = {}
    with connect(section["port"]) as console:
        end = time.monotonic() + SESSION_SECONDS
        while (now := time.monotonic()) < end and CONFIGURATION.stat().st_ctime == written:
            pools = [
                Pool(row["database"], sum(int(row[key]) for key in HELD), int(row["cl_waiting"]))
                for row in console.ask("SHOW POOLS")
            ]
            by_side = [[p for p in pools if p.database in s] for s in session_sides]
            most = session_level(by_side, *room)
            console.ask(f"SET max_db_connections = {most}")
            short = any(p.waiting and room[0] > p.held >= most for side in by_side for p in side)
            by_side = [[p for p in pools if p.database in s] for s in sides]
            for order in orders(by_side, *sizes, short=short):
                if order.startswith("RECONNECT"):
                    if now < reconnected.get(order, 0) + RECONNECT_SECONDS:
                        continue
                    reconnected[order] = now
                console.ask(order)
            time.sleep(PERIOD_SECONDS)


def main() -> None:
    """Resize the pools for ever, whenever there are several databases."""
    while True:
        with suppress(OSError):  # PgBouncer starts, or files are being delivered
            written, file = CONFIGURATION.stat().st_ctime, configparser.RawConfigParser()
            file.read_string(CONFIGURATION.read_text(encoding="utf-8"))
            if len(json.loads(file["sessions"]["primary"])) > 1:
                _share(file, written)
        time.sleep(GAP_SECONDS)


if __name__ == "__main__":
    main()
