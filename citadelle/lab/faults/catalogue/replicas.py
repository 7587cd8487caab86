"""Replicas that Patroni alone would leave stuck for ever."""

from __future__ import annotations

from citadelle.backup import backups
from citadelle.base.progress import wait_until
from citadelle.clients import postgres
from citadelle.lab.faults import containers
from citadelle.lab.faults.fault import REBUILD_SECONDS, Fault, FaultContext
from citadelle.machines import data_volumes

# This writes more segments than wal_keep_size keeps (patroni.yml), all nearly empty.
SEGMENTS = "SELECT pg_logical_emit_message(false, 'citadelle', ''), pg_switch_wal();" * 20
DROP_SLOTS = """
SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
WHERE slot_name = :'node' AND NOT active;
CHECKPOINT;
SELECT count(*) FROM pg_ls_waldir() WHERE name = :'needed';"""
# Two gigabytes of WAL.
LOAD = """
SELECT count(pg_logical_emit_message(true, 'citadelle', repeat(md5(n::text), 32768)))
FROM generate_series(1, 2048) AS n"""
LOAD_SECONDS = 900


def _lose_wal(context: FaultContext) -> None:
    def ask(sql: str) -> str:
        return postgres.run_sql(
            context.cluster.topology, primary, sql, seconds=LOAD_SECONDS
        ).strip()

    primary = context.primary
    containers.kill(context, context.standby)
    needed = ask("SELECT pg_walfile_name(pg_current_wal_lsn())")
    ask(SEGMENTS)
    if context.cluster.topology.backup:
        backups.flush(context.cluster)
    drop = f"\\set node {context.standby}\n\\set needed {needed}{DROP_SLOTS}"
    wait_until(lambda: None if ask(drop) == "0" else needed, "WAL recyclé", REBUILD_SECONDS)


def _damage(context: FaultContext) -> None:
    containers.kill(context, context.standby)
    data_volumes.run_on_node(
        context.cluster, context.standby, f"rm {data_volumes.PGDATA}/global/pg_control"
    )


def _kill_after_load(context: FaultContext) -> None:
    postgres.run_sql(context.cluster.topology, context.primary, LOAD, seconds=LOAD_SECONDS)
    containers.kill(context, *containers.pod(context.primary))


# Patroni alone would leave these replicas stuck for ever.
REPLICA_FAULTS = (
    Fault(
        name="wal-recycle",
        title="WAL d'un réplica absent recyclé",
        what="Le réplica synchrone tué, son slot supprimé ; le primaire recycle ce qui lui manque.",
        inject=_lose_wal,
        restore=containers.revive,
        expectation="Pas de bascule ; il prend ce WAL au dépôt, sans se recopier.",
        deadline_seconds=REBUILD_SECONDS,
        promotes=False,
    ),
    Fault(
        name="replica-abime",
        title="Réplica qui ne démarre plus",
        what="Le réplica synchrone tué, son fichier pg_control supprimé.",
        inject=_damage,
        restore=containers.revive,
        expectation="Pas de bascule ; il se refait seul, par une restauration delta.",
        deadline_seconds=2 * REBUILD_SECONDS,
        promotes=False,
    ),
    Fault(
        name="pod-tue-apres-chargement",
        title="Pod du primaire tué après 2 Gio de WAL",
        what="Il revient trente secondes plus tard, quand son successeur a recyclé ce WAL.",
        inject=_kill_after_load,
        restore=containers.revive,
        expectation="Il passe par pg_rewind, prend au dépôt le WAL qui manque, et suit.",
        hold_seconds=30,
        deadline_seconds=2 * REBUILD_SECONDS,
        promotes=True,
        succeeded=True,
    ),
)
