"""A replica that has replayed all it has and opens no session: Patroni would never promote it.

It restarted during a transaction of many savepoints, whose end its lost primary will never send.
"""

from __future__ import annotations

import re
import time

from citadelle.apply import election
from citadelle.apply.election import ANSWER_SECONDS, STALLED_SECONDS, Position
from citadelle.apply.volumes import PGDATA
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_advancing, wait_until
from citadelle.clients import dcs, engine, postgres
from citadelle.model.cluster import Cluster
from citadelle.recovery import stopped_replica

ADVICE = "Voir « invoke logs » ; personne n'a été promu."
# At one segment for so long, replay has ended.
STILL_SECONDS = 8
SEGMENT = re.compile(r"startup (?:recovering|waiting for) [0-9A-F]{8}([0-9A-F]{16})")
# As docker/overrides/promotion.py; PostgreSQL itself refuses data that are not consistent.
PROMOTE = f"""
for number in $(seq "$1" "$2"); do touch "{PGDATA}/pg_wal/$(printf %08X "$number").history"; done
pg_ctl promote --no-wait --pgdata={PGDATA}"""


def is_closed(cluster: Cluster, node: str) -> bool:
    """Tell whether its PostgreSQL replays, and accepts no connection yet."""
    return "not yet accepting" in _refusal(cluster, node)


def _refusal(cluster: Cluster, node: str) -> str:
    try:
        postgres.run_sql(cluster.topology, node, "SELECT", seconds=ANSWER_SECONDS)
    except CitadelleError as error:
        return str(error)
    return ""


def position(cluster: Cluster, node: str) -> Position:
    """Return where a replica ends, open or not, once it has replayed all that it has."""
    first_seen: dict[str, float] = {}

    def replaying() -> str | None:
        if not _refusal(cluster, node):
            return None
        if not (
            found := SEGMENT.search(engine.containers.processes(cluster.topology.container(node)))
        ):
            return f"{node} démarre"
        still = time.monotonic() - first_seen.setdefault(found[1], time.monotonic())
        return None if still > STILL_SECONDS else f"{node} rejoue son WAL ({found[1]})"

    wait_advancing(replaying, "Rejeu du WAL", STALLED_SECONDS, ADVICE)
    if not is_closed(cluster, node):
        return election.positions(cluster, [node], ADVICE)[node]
    timeline, has = stopped_replica.read(cluster, node)
    return Position(timeline, has.received or 0)


def promote(cluster: Cluster, node: str) -> None:
    """Promote it if it is closed; its Patroni then takes the lock, which must be free."""
    if not is_closed(cluster, node):
        return
    lease = cluster.settings.patroni_ttl + STALLED_SECONDS
    wait_until(lambda: dcs.read(cluster).texts.get("leader"), "Fin du bail", lease, ADVICE)
    own = stopped_replica.read(cluster, node)[0]
    numbers = (own + 1, min(election.skip_timelines(cluster), own + election.MOST_SKIPPED))
    engine.execute(cluster.topology.container(node), "sh", "-ec", PROMOTE, "sh", *map(str, numbers))
