"""Stop every PostgreSQL and restart the cluster from one node's data, while PgBouncer pauses."""

from __future__ import annotations

import dataclasses
import time
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import partial

from citadelle.apply import startup
from citadelle.apply.components import installation, lifecycle
from citadelle.apply.nodes import join
from citadelle.apply.switchover import pause
from citadelle.apply.switchover.pause import Pause
from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, etcd, haproxy, postgres
from citadelle.clients.haproxy import Routing
from citadelle.clients.patroni import Patroni
from citadelle.databases import collations
from citadelle.deploy import compose, containers
from citadelle.machines import data_volumes
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import ENTRIES, entry
from citadelle.model.settings import MAJOR
from citadelle.observe.operations import upgrade_state
from citadelle.observe.operations.upgrade_state import TRASH, Change, Stage
from citadelle.recovery.access import enforcement
from citadelle.shared.data_paths import PGDATA

# Pooled clients are paused for this long at most; they then get errors until a primary serves.
HOLD_SECONDS = 180
# These limit the waits for HAProxy to see a primary, and for replicas to replay the last writes.
ROUTED_SECONDS, REPLAYED_SECONDS = 60, 60
# An expired lease has left etcd within this margin.
LEASE_SECONDS = 20
SET_ASIDE = shell.load(
    __file__,
    "set_aside.sh",
    print_version=data_volumes.VERSION,
    pgdata=PGDATA,
    trash=TRASH,
    create_pgdata=data_volumes.CREATE_PGDATA,
)
WRITTEN = "SELECT pg_current_wal_flush_lsn();"
LATE = """
SELECT string_agg(application_name, ', ') FROM pg_stat_replication
WHERE state = 'streaming' AND replay_lsn < '{}';
"""


@contextmanager
def pause_clients(
    cluster: Cluster, change: Change, steps: Steps, *, resumed: bool
) -> Iterator[Pause]:
    """Pause pooled clients, except when resuming: the timers have released them by then."""
    if resumed:
        yield Pause({}, time.monotonic())
        return
    with pause.paused(cluster, steps, seconds=HOLD_SECONDS) as clients:
        upgrade_state.save(cluster.home, change)
        yield clients


def stop(cluster: Cluster, steps: Steps, *, whole: bool) -> None:
    """Cut off direct clients and stop every PostgreSQL; with ``whole``, let replicas catch up."""
    with steps.step("Clients directs coupés, PostgreSQL arrêtés"):
        engine.containers.stop(*map(cluster.topology.container, cluster.haproxy))
        if whole and (leader := Patroni(cluster).leader()):
            ask = partial(postgres.run_sql, cluster.topology, leader)
            late = LATE.format(ask(WRITTEN).strip())
            wait_until(lambda: ask(late).strip() or None, "Réplicas à jour", REPLAYED_SECONDS)
        lifecycle.stop_postgres(cluster)


def serve_from(
    new: Cluster, node: str, change: Change, steps: Steps, providers: Collection[str] = ()
) -> None:
    """Start the node as primary on its data; pg_upgrade has changed these collation providers."""
    with steps.step(f"{node} : primaire, PostgreSQL {new.settings.pg_major}"):
        env.change(new.home, {MAJOR: new.settings.pg_major})
        compose.write(new)
        text = data_volumes.run_on_node(new, node, f"{new.settings.pg_bin}/pg_controldata {PGDATA}")
        etcd.forget_primary(new, text.partition("system identifier:")[2].split()[0])
    installation.install_postgres(new, steps)
    with steps.step(f"{node} : démarrage"):
        startup.start_primary(new, node)
        # HAProxy is still stopped, so no client gets in yet.
        collations.forget_versions(collations.on_primary(new), providers)
        if change.stage is Stage.UNDONE:
            enforcement.run(new, node, node, rollback=True)
        upgrade_state.save(new.home, change)
    admit_clients(new, node, steps)


def resume_writers(cluster: Cluster, held: Pause, closed: Collection[str] = ()) -> None:
    """Resume the clients that write, except those of the ``closed`` databases."""
    waiting = {entry(name, suffix) for name in closed for suffix in ENTRIES}
    # Read-only clients wait for a replica, unless the primary may serve them meanwhile.
    everybody = cluster.settings.haproxy_ro_primary == "secours"
    held.resume(lambda one: one.name not in waiting and (everybody or not one.read_only))


def admit_clients(cluster: Cluster, leader: str, steps: Steps) -> None:
    """Start HAProxy again, and wait until it routes writes to the leader."""
    with steps.step("HAProxy : écritures vers ce primaire"):
        engine.containers.start(*map(cluster.topology.container, cluster.haproxy))
        routing = Routing(cluster)
        wait_until(
            lambda: haproxy.writes_elsewhere(routing.routes(), leader),
            "HAProxy",
            ROUTED_SECONDS,
            "Voir « invoke status ».",
            poll=haproxy.POLL_SECONDS,
        )


def serve_without(old: Cluster, change: Change, held: Pause, steps: Steps) -> str:
    """Serve the old version without the node that was being upgraded; return a French summary.

    If that node is dead, its synchronous replica has every write and becomes the primary. If it is
    only unreachable from here, or another node took over, the current leader stays.
    """
    left = join.without(old, containers.unreachable(old, old.topology.nodes))
    stopped = containers.health(left)[change.kept] not in containers.RUNNING

    def missing() -> str | None:
        try:
            leader = etcd.lock_holder(left)
        except CitadelleError as error:
            return str(error)
        return "tenu" if leader == change.node or not (leader or stopped) else None

    lease = old.settings.patroni_ttl + LEASE_SECONDS
    with steps.step(f"{change.node} : fin de son bail"), ignoring(CitadelleError):
        wait_until(missing, "Bail", lease)
    if leader := etcd.lock_holder(left):
        upgrade_state.forget(old.home)
        text = f"{change.node} ne répond pas d'ici ; {leader} sert toujours, rien n'a changé."
    else:
        leader = change.kept
        with steps.step(f"{leader} : primaire, PostgreSQL {change.before}"):
            etcd.forget_primary(left)
            startup.start_primary(left, leader)
        upgrade_state.save(old.home, dataclasses.replace(change, stage=Stage.UNDONE))
        text = (
            f"{change.node} s'est tu : PostgreSQL {change.before} sert sur {leader}, rien n'est "
            "perdu. À son retour, ou une fois remplacé (« invoke up ») : « invoke upgrade --back »."
        )
    admit_clients(left, leader, steps)
    with ignoring(CitadelleError):  # the lost machine's poolers do not answer
        held.resume()
    lifecycle.start(left, *left.pg)
    return text


def reclone_replicas(cluster: Cluster, stale: str, kept: dict[str, str], steps: Steps) -> None:
    """Make every node that still has data of version ``stale`` copy the primary again.

    ``kept`` maps a node to the folder that keeps its old data; the other nodes delete theirs.
    """
    with steps.step("Réplicas : données de l'autre version écartées"):
        for node in cluster.pg:
            script = f"set -- {stale} {kept.get(node, TRASH)}\n{SET_ASIDE}"
            data_volumes.run_on_node(cluster, node, script)
        lifecycle.start(cluster, *cluster.pg)


def wait_replica(cluster: Cluster, held: Pause, steps: Steps) -> None:
    """Keep read-only clients paused until a replica serves them, or the pause times out."""
    if not held.held:
        return
    routing = Routing(cluster)
    with ignoring(CitadelleError), steps.step("Un réplica sert les lectures"):
        wait_until(lambda: haproxy.no_read_replica(routing.routes()), "Lectures", held.left())
