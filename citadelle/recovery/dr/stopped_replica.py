"""How far a replica is whose PostgreSQL does not run: without etcd, Patroni does not start it."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import Confined, Tmpfs, Volume
from citadelle.machines.data_volumes import DATA, PGDATA
from citadelle.model.cluster import Cluster
from citadelle.recovery.dr.data_loss import Received

READ_SECONDS = 1800
# Its last commit, and the error with which pg_waldump meets the end of the WAL.
WAL = f"""
pg_waldump --path={PGDATA}/pg_wal --timeline="$1" --start="$2" --rmgr=Transaction 2> /tmp/end \\
  | grep -o '^[^;]* desc: COMMIT [^ ]* [^ ]* UTC' | tail -n 1
cat /tmp/end"""
LSN = r"([0-9A-F]+)/([0-9A-F]+)"


def read(cluster: Cluster, node: str) -> tuple[int, Received]:
    """Return its timeline and what its files hold; CitadelleError unless they are a replica's."""
    held = engine.containers.get(cluster.topology.container(node))
    mounts = [
        Volume(name, place, read_only=True)
        for place, name in held.volumes.items()
        if place in (DATA, "/var/lib/wal")
    ]
    reader = Confined(
        held.image_id, user="postgres", mounts=[*mounts, Tmpfs()], environment={"TZ": "UTC"}
    )
    rows = (line.partition(":") for line in reader.run("pg_controldata", PGDATA).splitlines())
    control = {name: value.strip() for name, _, value in rows}
    state = control.get("Database cluster state")
    if state not in ("shut down in recovery", "in archive recovery"):
        raise CitadelleError(f"ses données ne sont pas celles d'un réplica ({state})")
    if control["Backup start location"] != "0/0":
        raise CitadelleError("sa copie du primaire n'était pas finie")
    first = int(control["Latest checkpoint's TimeLineID"])
    timeline = max(first, int(control["Min recovery ending loc's timeline"]))
    replayed = control["Minimum recovery ending location"]
    start = control["Latest checkpoint's REDO location"] if timeline == first else replayed
    said = reader.run("sh", "-c", WAL, "sh", str(timeline), start, seconds=READ_SECONDS)
    ends = [int(high, 16) << 32 | int(low, 16) for high, low in re.findall(LSN, replayed)]
    reached = re.findall(rf"(?:record at|length at|lsn:) {LSN}", said)
    ends += [int(high, 16) << 32 | int(low, 16) for high, low in reached]
    # It has every commit that came before its last checkpoint began.
    moment = datetime.strptime(control["Time of latest checkpoint"], "%c").replace(tzinfo=UTC)
    if commit := re.search(r"COMMIT (\S+ \S+) UTC", said):
        moment = datetime.fromisoformat(commit[1]).replace(tzinfo=UTC)
    return timeline, Received(max(ends), ends[0], moment)
