"""pg_upgrade on the data of a PostgreSQL that does not run, in a container that reaches nothing."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import Confined, Mount, Tmpfs, Volume, labels
from citadelle.databases import collations, state
from citadelle.machines import data_volumes
from citadelle.machines.data_volumes import DATA, PGDATA
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal
from citadelle.model.settings import tuning
from citadelle.model.topology.disk_layout import WAL
from citadelle.model.topology.machine import LocatedName
from citadelle.recovery.restore.copies import PRIVATE
from citadelle.recovery.upgrade.relaunch import LEFT

# It links the files of tables, whatever their size, and writes the catalogues anew.
SECONDS = 3600
# Replication slots at least.
SLOTS = 50
# The new version's data while they are made.
NEXT = f"{DATA}/version-suivante"

# $1: the version wanted. Undoes what was cut short, or ends it; says « oui » when it was done. The
# old files are whole until the new version runs: pg_upgrade only renames one of them.
PREPARE = f"""
if [ ! -e {PGDATA} ]; then mv {NEXT} {PGDATA}; fi
control={PGDATA}/global/pg_control
if [ -e $control.old ]; then mv $control.old $control; fi
rm -rf {NEXT} {LEFT}
if [ "$(cat {PGDATA}/PG_VERSION)" = "$1" ]; then echo oui; exit; fi
mkdir -m 750 {NEXT}
chown --reference={PGDATA} {NEXT}
"""
# $1 and $2: the versions, $3: the superuser. No password: nobody else is in this container. Modules
# that PostgreSQL takes at its start only are named, as are slots, which may be logical.
# $4 to $7: slots, prepared transactions, locks and connections. The last three as the cluster has
# them: Patroni starts with no less than the control file says. $8: the modules. TimescaleDB
# runs no job meanwhile; pg_cron needs no loading under pg_upgrade, and so runs none.
UPGRADE = f"""
cd /tmp
echo 'local all all trust' > hba
printf '%s\\n' "hba_file = '/tmp/hba'" "shared_preload_libraries = '$8'" \\
  'timescaledb.max_background_workers = 0' \\
  'wal_level = logical' "max_replication_slots = $4" "max_prepared_transactions = $5" \\
  "max_locks_per_transaction = $6" "max_connections = $7" > server.conf
old=/usr/lib/postgresql/$1/bin new=/usr/lib/postgresql/$2/bin
$new/initdb --pgdata={NEXT} --username="$3" --encoding=UTF8 --locale=C.UTF-8 --data-checksums \\
  --allow-group-access --auth=peer > log 2>&1 &&
$new/pg_upgrade --link --jobs=2 --username="$3" --socketdir=/tmp \\
  --old-bindir=$old --old-datadir={PGDATA} --old-options='-c config_file=/tmp/server.conf' \\
  --new-bindir=$new --new-datadir={NEXT} --new-options='-c config_file=/tmp/server.conf' \\
  > log 2>&1 || {{
    grep -v ' ok$' log | tail -n 4
    find {NEXT}/pg_upgrade_output.d -name '*.txt' -exec head -n 4 {{}} +
    exit 1
  }}
"""
TAKE = f"if [ -e {NEXT} ]; then mv {PGDATA} {LEFT}; mv {NEXT} {PGDATA}; rm -rf {LEFT}; fi"
TRIGGER = "SELECT true FROM pg_event_trigger WHERE evtname = 'citadelle_audit';"
# Without its digest, a database is set up again by the `up` that ends the change, or undoes it.
STALE = "UPDATE citadelle.declared SET spec = spec - 'sql' WHERE (kind, name) = ({}, {});"


def drop_triggers(ask: collations.Ask) -> None:
    """Drop the trigger of traced tables; they stay traced.

    pg_upgrade would create it without its function, which is in pg_catalog (base.sql.j2).
    """
    for name in collations.databases(ask):
        if ask(TRIGGER, name).strip():
            ask(STALE.format(literal(state.DATABASE), literal(name)), "postgres")
            ask("DROP EVENT TRIGGER citadelle_audit;", name)


@dataclass(frozen=True)
class Files:
    """The data on a volume; ``image`` has the programs of both versions."""

    cluster: Cluster
    image: str
    volume: str
    # How to mount their WAL, if it has a disk: the former version starts once more.
    wal: Sequence[str] = ()

    def upgrade(self, before: str, after: str) -> None:
        """Make the next version's beside them, unless they are its own already; then `take` them.

        Raises:
            CitadelleError: with pg_upgrade's reason; `undo` makes them what they were.
        """
        if self._prepared(after):
            return
        mounts: list[Mount] = [Volume(self.volume, DATA), *(Volume(one, WAL) for one in self.wal)]
        mounts += [Tmpfs(place, options="mode=1777") for place in PRIVATE]
        container = Confined(
            self.image,
            user="postgres",
            name=self._name,
            labels=labels(self.cluster),
            mounts=mounts,
            shm_mb=256,
        )
        s = self.cluster.settings
        slots = max(tuning.count(s, "max_replication_slots"), SLOTS)
        counts = (
            tuning.count(s, n) for n in ("max_prepared_transactions", "max_locks_per_transaction")
        )
        room = (slots, *counts, s.pg_max_connections)
        modules = ("pg_stat_statements", "pgaudit", *({"timescaledb"} & {*s.preloaded}))
        words = ("upgrade", before, after, s.postgres_user, *map(str, room), ",".join(modules))
        try:
            container.run("sh", "-euc", UPGRADE, *words, seconds=SECONDS)
        finally:
            self._end()

    def take(self) -> None:
        """Put what `upgrade` made in their place."""
        data_volumes.run(self.image, self.volume, TAKE)

    def undo(self, before: str) -> bool:
        """Make them what they were before an `upgrade` that failed; False once they were taken."""
        return self._prepared(before)

    def _end(self) -> None:
        """An interrupted one goes on by itself, on the same files: end it."""
        with suppress(CitadelleError):  # there is none; if it is there still, its name is taken
            engine.containers.remove(self._name)

    def _prepared(self, version: str) -> bool:
        """End what was cut short; tell whether they are of this version already."""
        self._end()
        return bool(
            data_volumes.run(self.image, self.volume, f"set -- {version}\n{PREPARE}").strip()
        )

    @property
    def _name(self) -> LocatedName:
        return LocatedName(f"{self.volume}-pg_upgrade", engine.where(self.image))
