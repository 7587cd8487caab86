"""Faults of storage: full disks, and replicas whose data or WAL is lost or damaged."""

from __future__ import annotations

from citadelle.backup import backups
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.oneoff import volume_files
from citadelle.lab.faults import containers, processes
from citadelle.lab.faults.fault import REBUILD_SECONDS, Fault, FaultContext, overload_delay
from citadelle.machines import data_volumes
from citadelle.machines.data_volumes import PGDATA
from citadelle.model.topology.roles import UID, Role

# Relative to the volume.
DATA = PGDATA.rpartition("/")[2]
# This is one byte less than a WAL segment (16 MiB, initdb's default). As on a full disk, writes
# into existing files go on, but no segment can be finished or created.
FULL_BYTES = 16 * 1024 * 1024 - 1
FULL_SECONDS = 10.0
FILL = shell.load(__file__, "fill_disk.sh")
# Backups and pg_rewind leave temporary files out.
FILLER = f"{PGDATA}/base/pgsql_tmp/pgsql_tmp.chaos"
# With the default delay of a failover, the target is 30 s, and the disk stays full for longer.
FULL_DATA_GAP_SECONDS, FULL_DATA_SECONDS = 22.0, 27.0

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


def _wipe(context: FaultContext) -> None:
    containers.kill(context, context.standby)
    volume_files.wipe(context.cluster, context.standby, DATA, UID[Role.PG])


def _fill(context: FaultContext) -> None:
    context.limited.add(context.primary)
    processes.limit_files(context.container(context.primary), FULL_BYTES)
    try:
        postgres.run_sql(context.cluster.topology, context.primary, "SELECT pg_switch_wal();")
    except CitadelleError:
        return
    raise CitadelleError("Le WAL a pu grandir : le disque plein n'a pas été imité.")


def _require_own_disk(context: FaultContext) -> None:
    """Refuse to fill a file system that another node or the container engine also uses."""

    def device(node: str, path: str) -> str:
        return engine.execute(context.container(node), "stat", "--format=%d", path)

    others = [node for node in context.cluster.pg if node != context.primary]
    shared = {device(node, data_volumes.DATA) for node in others}
    shared.add(device(context.primary, "/etc/citadelle"))
    if device(context.primary, data_volumes.DATA) in shared:
        raise CitadelleError(
            f"Rien n'a été provoqué : les données de {context.primary} n'ont pas un système de "
            "fichiers à elles seules. Déclarez-en un dans machines.yml (docs/disques.md)."
        )
    if not context.cluster.settings.succession_seconds:
        raise CitadelleError(
            "Rien n'a été provoqué : avec SUCCESSION_SECONDS=0, un primaire plein n'est pas "
            "remplacé. Changez cette valeur, puis lancez « invoke up »."
        )


def _fill_data(context: FaultContext) -> None:
    context.limited.add(context.primary)
    engine.execute(context.container(context.primary), "sh", "-c", FILL, "sh", FILLER)


def free(context: FaultContext) -> None:
    """Give the running nodes their disk space back, and lift their file size limit."""
    for node in sorted(context.limited):
        if containers.state(context, node).running:
            engine.execute(context.container(node), "rm", "--force", FILLER)
            processes.limit_files(context.container(node), None)


FAULTS = (
    Fault(
        name="replica-efface",
        title="Données du réplica synchrone effacées",
        what="Le réplica synchrone tué, ses données effacées ; il est relancé vide.",
        inject=_wipe,
        restore=containers.revive,
        expectation="Les commits attendent que Patroni renonce à lui ; il se recopie seul.",
        deadline_seconds=REBUILD_SECONDS,
    ),
    Fault(
        name="disque-wal-plein",
        title="Plus de place pour le WAL du primaire",
        what="Taille des fichiers bornée (RLIMIT_FSIZE) : aucun segment de WAL de plus.",
        inject=_fill,
        restore=free,
        expectation="PostgreSQL s'arrête (PANIC) plutôt que de perdre ; le réplica est promu.",
        hold_seconds=FULL_SECONDS,
    ),
)
FULL_DATA = Fault(
    name="disque-donnees-plein",
    title="Disque de données du primaire plein",
    what="Son disque dédié est rempli. Cette panne n'est jouée que si --fault la nomme.",
    inject=_fill_data,
    restore=free,
    expectation="Son moniteur le dit bloqué ; le réplica synchrone lui succède.",
    hold_seconds=FULL_DATA_SECONDS,
    max_gap_seconds=FULL_DATA_GAP_SECONDS,
    promotes=True,
    delay=overload_delay,
    require=_require_own_disk,
)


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
