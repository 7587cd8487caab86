"""Faults of storage: full disks, and replicas whose data or WAL is lost or damaged."""

from __future__ import annotations

from datetime import UTC, datetime

from citadelle.backup import backups
from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import size
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.clients.oneoff import volume_files
from citadelle.lab.faults import containers, processes, proofs
from citadelle.lab.faults.fault import REBUILD_SECONDS, Check, Fault, FaultContext, overload_delay
from citadelle.machines import data_volumes
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import DATA, PGDATA

# Relative to the volume.
FOLDER = PGDATA.rpartition("/")[2]
# This is one byte less than a WAL segment (16 MiB, initdb's default). As on a full disk, writes
# into existing files go on, but no segment can be finished or created.
FULL_BYTES = 16 * 1024 * 1024 - 1
FULL_SECONDS = 10.0
FILL = shell.load(__file__, "fill_disk.sh")
# Backups and pg_rewind leave temporary files out.
FILLER = f"{PGDATA}/base/pgsql_tmp/pgsql_tmp.chaos"
# With the default delay of a failover, the target is 30 s, and the disk stays full for longer.
FULL_DATA_GAP_SECONDS, FULL_DATA_SECONDS = 22.0, 27.0
# The monitor takes a disk with less free space for full (docker/monitor/space.py).
LEAST_FREE_BYTES = 2**20
# Patroni logs this at the end of a copy, whatever its method (postgresql/bootstrap.py).
RECREATED = "replica has been created using"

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
LOAD_BYTES = 2**31
LOAD_SECONDS = 900
CURRENT_SEGMENT = "SELECT pg_walfile_name(pg_current_wal_lsn())"
KEPT = "SELECT count(*) FROM pg_ls_waldir() WHERE name = '{}'"


def _wipe(context: FaultContext) -> None:
    containers.kill(context, context.standby)
    volume_files.wipe(context.cluster, context.standby, FOLDER, UID[Role.PG])


def _recreated(context: FaultContext) -> list[Check]:
    """Require that the standby had to be copied again.

    Reading its volume during the fault would keep it down, and commits waiting, for longer.
    """
    node, since = context.standby, datetime.now(UTC).isoformat()

    def missing() -> str | None:
        if RECREATED in engine.logs(context.container(node), since):
            return None
        return f"{node} n'a pas eu à refaire ses données"

    return [Check(missing)]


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
    shared = {device(node, DATA) for node in others}
    shared.add(device(context.primary, "/etc/citadelle"))
    if device(context.primary, DATA) in shared:
        raise CitadelleError(
            f"Rien n'a été provoqué : les données de {context.primary} n'ont pas un système de "
            "fichiers à elles seules. Déclarez-en un dans machines.yml (docs/serveurs.md)."
        )
    if not context.cluster.settings.succession_seconds:
        raise CitadelleError(
            "Rien n'a été provoqué : avec SUCCESSION_SECONDS=0, un primaire plein n'est pas "
            "remplacé. Changez cette valeur, puis lancez « invoke up »."
        )


def _fill_data(context: FaultContext) -> None:
    context.limited.add(context.primary)
    engine.execute(context.container(context.primary), "sh", "-c", FILL, "sh", FILLER)


def _full(context: FaultContext) -> list[Check]:
    """Require that the primary's data disk has no free space."""
    node = context.primary

    def missing() -> str | None:
        left = int(engine.execute(context.container(node), "sh", "-c", data_volumes.FREE))
        return None if left < LEAST_FREE_BYTES else f"il reste {size(left)} sur le disque de {node}"

    return [Check(missing, during=True)]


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
        proof=_recreated,
        expectation="Les commits attendent que Patroni renonce à lui ; il se recopie seul.",
        deadline_seconds=REBUILD_SECONDS,
    ),
    Fault(
        name="disque-wal-plein",
        title="Plus de place pour le WAL du primaire",
        what="Taille des fichiers bornée (RLIMIT_FSIZE) : aucun segment de WAL de plus.",
        inject=_fill,
        restore=free,
        proof=proofs.postgres_restarted,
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
    proof=_full,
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
    needed = ask(CURRENT_SEGMENT)
    ask(SEGMENTS)
    if context.cluster.topology.backup:
        backups.flush(context.cluster)
    drop = f"\\set node {context.standby}\n\\set needed {needed}{DROP_SLOTS}"
    wait_until(lambda: None if ask(drop) == "0" else needed, "WAL recyclé", REBUILD_SECONDS)


def _recycled(context: FaultContext) -> list[Check]:
    """Require that the primary no longer has the segment that it was writing before the fault."""
    topology, node = context.cluster.topology, context.primary
    segment = postgres.run_sql(topology, node, CURRENT_SEGMENT).strip()

    def missing() -> str | None:
        kept = int(postgres.run_sql(topology, node, KEPT.format(segment)))
        return f"{node} a encore le segment {segment}" if kept else None

    return [Check(missing)]


def _damage(context: FaultContext) -> None:
    containers.kill(context, context.standby)
    data_volumes.run_on_node(context.cluster, context.standby, f"rm {PGDATA}/global/pg_control")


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
        proof=proofs.all_of(proofs.ended(proofs.standby), _recycled),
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
        proof=_recreated,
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
        proof=proofs.all_of(proofs.wal_written(LOAD_BYTES), proofs.ended(proofs.primary_pod)),
        expectation="Il passe par pg_rewind, prend au dépôt le WAL qui manque, et suit.",
        hold_seconds=30,
        deadline_seconds=2 * REBUILD_SECONDS,
        promotes=True,
        succeeded=True,
    ),
)
