"""Run pg_upgrade on stopped data in an isolated container, with the SQL needed before and after."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import plain
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, Mount, Tmpfs, Volume, labels
from citadelle.databases import collations, every_database, state
from citadelle.databases.every_database import RunSql
from citadelle.databases.extensions import update_sql
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import literal
from citadelle.model.settings import preload, tuning
from citadelle.model.topology.inventory import LocatedName
from citadelle.observe.operations.upgrade_state import TRASH
from citadelle.recovery.restore.copies import TMPFS_PATHS
from citadelle.shared.data_paths import DATA, PGDATA, WAL_DISK

# pg_upgrade hard-links the table files, whatever their size, and only rewrites the catalogs.
SECONDS = 3600
# This is the minimum of max_replication_slots during the upgrade.
SLOTS = 50
# The new version's data directory is built here.
NEXT = f"{DATA}/version-suivante"

PREPARE = shell.load(__file__, "prepare_data.sh", pgdata=PGDATA, next=NEXT, trash=TRASH)
UPGRADE = shell.load(__file__, "pg_upgrade.sh", next=NEXT, pgdata=PGDATA)
TAKE = f"if [ -e {NEXT} ]; then mv {PGDATA} {TRASH}; mv {NEXT} {PGDATA}; rm -rf {TRASH}; fi"
TRIGGER = "SELECT true FROM pg_event_trigger WHERE evtname = 'citadelle_audit';"
# Removing its digest makes the `up` that ends or undoes the upgrade set the database up again.
STALE = "UPDATE citadelle.declared SET spec = spec - 'sql' WHERE (kind, name) = ({}, {});"

# Only a superuser's extensions are updated; an application updates those that it created.
EXTENSIONS = """
SELECT e.oid FROM pg_catalog.pg_extension e
JOIN pg_catalog.pg_available_extensions a ON a.name = e.extname
JOIN pg_catalog.pg_roles r ON r.oid = e.extowner
WHERE r.rolsuper AND e.extversion <> a.default_version;
"""
# A session keeps about 12 kB for each table that it has opened, so it analyzes only one batch. A
# partition is analyzed with its parent.
BATCHES = """
SELECT array_agg(oid) FROM (SELECT oid, row_number() OVER () / 1000 AS batch FROM pg_class
  WHERE relkind IN ('r', 'm', 'p') AND relpersistence <> 't' AND NOT relispartition) AS tables
GROUP BY batch;
"""
ANALYZE = r"""
SELECT 'ANALYZE (SKIP_LOCKED) ' || string_agg(oid::regclass::text, ', ') FROM pg_class
WHERE oid = ANY ({}) \gexec
"""


def drop_triggers(ask: RunSql) -> None:
    """Drop the audit event trigger of every database; audited tables stay audited.

    pg_upgrade would recreate it without its function, which is in pg_catalog (base.sql.j2).

    Raises:
        CitadelleError: before any change, for a database on which pg_upgrade would fail.
    """
    found = every_database.read(ask, TRIGGER)
    if found.unread:
        refusal = "pg_upgrade doit entrer dans chaque base. Rien n'a été touché."
        raise CitadelleError("\n".join([refusal, *map(str, found.unread)]))
    for name, trigger in found.outputs.items():
        if trigger.strip():
            ask(STALE.format(literal(state.DATABASE), literal(name)), "postgres")
            ask("DROP EVENT TRIGGER citadelle_audit;", name)


@dataclass(frozen=True)
class DataDirectory:
    """A data directory on a volume; ``image`` has the binaries of both versions."""

    cluster: Cluster
    image: str
    volume: str
    # The WAL volume, if it has its own disk; pg_upgrade starts the old version once more.
    wal: Sequence[str] = ()

    def upgrade(self, before: str, after: str) -> None:
        """Build the upgraded directory beside this one, unless already upgraded; `take` follows.

        Raises:
            CitadelleError: with pg_upgrade's reason; `undo` then restores the directory.
        """
        if self._prepare(after):
            return
        mounts: list[Mount] = [
            Volume(self.volume, DATA),
            *(Volume(one, WAL_DISK) for one in self.wal),
        ]
        mounts += [Tmpfs(path, options="mode=1777") for path in TMPFS_PATHS]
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
        counts = (tuning.count(s, name) for name in ("max_prepared_transactions", tuning.LOCKS))
        limits = (slots, *counts, s.pg_max_connections)
        modules = dict.fromkeys(("pg_stat_statements", *preload.on_copies(s)))
        arguments = (
            "upgrade",
            before,
            after,
            s.postgres_user,
            *map(str, limits),
            ",".join(modules),
        )
        try:
            container.run("sh", "-euc", UPGRADE, *arguments, seconds=SECONDS)
        finally:
            self._remove_container()

    def take(self) -> None:
        """Replace the data directory with the one that `upgrade` built."""
        data_volumes.run(self.image, self.volume, TAKE)

    def undo(self, before: str) -> bool:
        """Undo a failed `upgrade`; return False if `take` has already replaced the directory."""
        return self._prepare(before)

    def _remove_container(self) -> None:
        """Remove the container of an interrupted run, which would keep working on the files."""
        with ignoring(CitadelleError):  # if one survives, its name blocks the next run
            engine.containers.remove(self._name)

    def _prepare(self, version: str) -> bool:
        """Clean up an interrupted run; tell whether the data already have this version."""
        self._remove_container()
        return bool(
            data_volumes.run(self.image, self.volume, f"set -- {version}\n{PREPARE}").strip()
        )

    @property
    def _name(self) -> LocatedName:
        return LocatedName(f"{self.volume}-pg_upgrade", engine.where(self.image))


def update_and_analyze(ask: RunSql, report: Callable[[str], None] = lambda _: None) -> list[str]:
    """After an upgrade, update extensions and refresh statistics; return the failures in French."""
    found = every_database.read(ask, EXTENSIONS)
    failures = [str(one) for one in found.unread]
    for name, outdated in found.outputs.items():
        extensions = (update_sql(int(number)) for number in outdated.split())
        failures += collations.try_statements(ask, name, extensions)
    tables = every_database.read(ask, BATCHES, found.outputs)
    failures += map(str, tables.unread)
    for name, output in tables.outputs.items():
        batches = output.split()
        for number, oids in enumerate(batches, start=1):
            report(plain(f"{name} : lot {number} sur {len(batches)}"))
            # ANALYZE also calls index functions, and may fail. Autovacuum covers what is skipped.
            failures += collations.try_statements(ask, name, [ANALYZE.format(literal(oids))])
    return failures
