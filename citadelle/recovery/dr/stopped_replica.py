"""Read the WAL position of a stopped replica; without etcd, Patroni does not start PostgreSQL."""

from __future__ import annotations

import re
from datetime import UTC, datetime

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import Confined, Tmpfs, Volume
from citadelle.machines.data_volumes import DATA, PGDATA
from citadelle.model.cluster import Cluster
from citadelle.recovery.dr.data_loss import ReplicaProgress

READ_SECONDS = 1800
# Prints the last commit, then the error that pg_waldump reports at the end of the WAL.
READ_WAL_END = f"""
pg_waldump --path={PGDATA}/pg_wal --timeline="$1" --start="$2" --rmgr=Transaction 2> /tmp/end \\
  | grep -o '^[^;]* desc: COMMIT [^ ]* [^ ]* UTC' | tail -n 1
cat /tmp/end"""
LSN = r"([0-9A-F]+)/([0-9A-F]+)"


def read_data_files(cluster: Cluster, node: str) -> tuple[int, ReplicaProgress]:
    """Read a stopped replica's timeline and positions; CitadelleError if it is not a replica."""
    container = engine.containers.get(cluster.topology.container(node))
    mounts = [
        Volume(name, path, read_only=True)
        for path, name in container.volumes.items()
        if path in (DATA, "/var/lib/wal")
    ]
    reader = Confined(
        container.image_id, user="postgres", mounts=[*mounts, Tmpfs()], environment={"TZ": "UTC"}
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
    output = reader.run("sh", "-c", READ_WAL_END, "sh", str(timeline), start, seconds=READ_SECONDS)
    ends = [int(high, 16) << 32 | int(low, 16) for high, low in re.findall(LSN, replayed)]
    reached = re.findall(rf"(?:record at|length at|lsn:) {LSN}", output)
    ends += [int(high, 16) << 32 | int(low, 16) for high, low in reached]
    # The replica has every commit made before its last checkpoint began.
    moment = datetime.strptime(control["Time of latest checkpoint"], "%c").replace(tzinfo=UTC)
    if commit := re.search(r"COMMIT (\S+ \S+) UTC", output):
        moment = datetime.fromisoformat(commit[1]).replace(tzinfo=UTC)
    return timeline, ReplicaProgress(max(ends), ends[0], moment)
