"""Faults of storage: a full WAL disk, and replicas whose data or WAL is lost or damaged."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.clients import postgres, volumes
from citadelle.lab.faults import containers, processes
from citadelle.lab.faults.fault import REBUILD_SECONDS, Fault, FaultContext
from citadelle.machines.data_volumes import PGDATA
from citadelle.model.topology.roles import UID, Role

# Relative to the volume.
DATA = PGDATA.rpartition("/")[2]
# This is one byte less than a WAL segment (16 MiB, initdb's default). As on a full disk, writes
# into existing files go on, but no segment can be finished or created.
FULL_BYTES = 16 * 1024 * 1024 - 1
FULL_SECONDS = 10.0


def _wipe(context: FaultContext) -> None:
    containers.kill(context, context.standby)
    volumes.wipe(context.cluster, context.standby, DATA, UID[Role.PG])


def _fill(context: FaultContext) -> None:
    context.limited.add(context.primary)
    processes.limit_files(context.container(context.primary), FULL_BYTES)
    try:
        postgres.run_sql(context.cluster.topology, context.primary, "SELECT pg_switch_wal();")
    except CitadelleError:
        return
    raise CitadelleError("Le WAL a pu grandir : le disque plein n'a pas été imité.")


def free(context: FaultContext) -> None:
    """Lift the file size limit of PostgreSQL's processes, on the nodes that are running."""
    for node in sorted(context.limited):
        if containers.state(context, node).running:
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
