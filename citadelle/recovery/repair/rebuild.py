"""Wipe a PostgreSQL replica or an etcd member, and copy its data again from the other nodes."""

from __future__ import annotations

import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait

from citadelle.apply.components import etcd_member, lifecycle, readiness
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, etcd, pgbackrest, postgres
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni, PatroniState
from citadelle.machines import data_volumes
from citadelle.model.cluster import Cluster
from citadelle.observe import absence, node_progress, operations, translate
from citadelle.recovery.repair import etcd_repair
from citadelle.shared.data_paths import PGDATA
from citadelle.shared.etcd_keys import COPY_TIMES, HEALTH, QUARANTINE
from citadelle.shared.wal import TRIAL_COPY, WAL_GONE

STOP_SECONDS, POLL_SECONDS = 60, 5
# Delete pg_control first, so that an interrupted wipe leaves data that cannot be started.
WIPE = (
    f"{data_volumes.CREATE_PGDATA}; rm -f {PGDATA}/global/pg_control; "
    f"find {PGDATA} -mindepth 1 -delete"
)
SENT = "SELECT pg_size_pretty(max(backup_streamed)) FROM pg_stat_progress_basebackup"
STREAMING = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'"


def run(cluster: Cluster, node: str, confirmed: Callable[[], None], steps: Steps) -> None:
    """Rebuild the node; CitadelleError before the wipe unless the others have all its data."""
    lifecycle.require_known(cluster.topology, node)
    operations.check(cluster, operations.Step.REBUILD_NODE, node)
    absence.require_present(cluster.topology, node)
    cluster = absence.including(cluster, node)
    if node in cluster.etcd:
        _rebuild_member(cluster, node, confirmed, steps)
    elif node in cluster.pg:
        _rebuild_replica(cluster, node, confirmed, steps)
    else:
        raise CitadelleError(
            f"{node} n'est ni un PostgreSQL ni un membre d'etcd : « invoke restart {node} »."
        )


def _rebuild_member(
    cluster: Cluster, node: str, confirmed: Callable[[], None], steps: Steps
) -> None:
    _require_majority(cluster, node)
    confirmed()
    others = _require_majority(cluster, node)
    with steps.step(f"{node} quitte le quorum, et y revient vide"):
        client = etcd_member.root_client(cluster, others)
        if client.member(node).leader:
            client.move_leader(node, others[0])
        etcd_member.replace(cluster, node, client)
        advice = f"Voir « invoke logs --node {node} »."
        wait_until(lambda: _behind(client, node), node, etcd_member.MEMBER_SECONDS, advice)
    # The member has replayed etcd's log, where a past overflow raises NOSPACE again on all members.
    if client.member(node).alarm == "NOSPACE":
        etcd_repair.reclaim_space(cluster, _refuse_key_deletion, steps)

    def unhealthy() -> str | None:
        member = client.member(node)
        return None if member.healthy else member.problem

    wait_until(unhealthy, node, etcd_member.MEMBER_SECONDS, advice)


def _behind(client: Etcd, node: str) -> str | None:
    """Return why a member is not caught up; a write through it waits for all earlier entries."""
    try:
        client.call("/lease/grant", {"TTL": 1}, (node,))
    except CitadelleError as error:
        return None if "space exceeded" in str(error) else str(error)
    return None


def _refuse_key_deletion(_keys: list[str]) -> None:
    raise CitadelleError("etcd est plein (NOSPACE) de clés étrangères : « invoke etcd.repair ».")


def _require_majority(cluster: Cluster, node: str) -> list[str]:
    """Return the other voting members; raise CitadelleError unless they form a quorum."""
    voters = [m.name for m in Etcd(cluster).members() if m.healthy and not m.learner]
    others = [name for name in voters if name != node]
    if 2 * len(others) <= len(cluster.etcd):
        raise CitadelleError(
            f"Sans {node}, etcd n'a pas de majorité : rien n'a été touché. Relancez d'abord les "
            "autres (« invoke up ») ; leurs données perdues, « invoke etcd.repair --reset »."
        )
    return others


def _rebuild_replica(
    cluster: Cluster, node: str, confirmed: Callable[[], None], steps: Steps
) -> None:
    _require_source(cluster, node)
    operations.check(cluster, operations.Step.COPY_REPLICA, node)
    # If a copy is already in progress, wait for it instead of starting again.
    if not _is_copying(etcd.read_keys(cluster), node):
        confirmed()
        with steps.step("Lecture des données du primaire, sommes de contrôle comprises") as report:
            _verify_source(cluster, report)
        _require_source(cluster, node)  # the node may have been promoted during that long read
        with steps.step(f"{node} arrêté, ses données effacées"):
            _wipe(cluster, node)
    with steps.step(f"{node} se recopie") as report:

        def missing() -> str | None:
            patroni = Patroni(cluster)
            leader = patroni.require_leader()
            own = patroni.state(node)
            if node in postgres.run_sql(cluster.topology, leader, STREAMING).split():
                return None if own.get("replication_state") == PatroniState.STREAMING else "démarre"
            state = translate.state(own.get("state", PatroniState.STARTING))
            report(f"{state} {postgres.run_sql(cluster.topology, leader, SENT).strip()}")
            return state

        advice = f"Voir « invoke logs --node {node} »."
        node_progress.wait(cluster, missing, node, readiness.REPLICAS_SECONDS, advice)
    pgbackrest.record_rebuild(cluster.topology, node)


def _verify_source(cluster: Cluster, report: Callable[[str], None]) -> None:
    """Test the primary with a discarded base backup; CitadelleError names the failing file."""
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    argv = [*TRIAL_COPY, "--host=/run/postgresql", f"--port={cluster.settings.pg_port}"]
    argv.append(f"--username={cluster.settings.replicator_user}")
    pool = ThreadPoolExecutor(1)
    work = pool.submit(
        engine.execute, topology.container(leader), *argv, seconds=node_progress.COPY_SECONDS
    )
    pool.shutdown(wait=False)
    while not wait([work], POLL_SECONDS).done:
        report(postgres.run_sql(topology, leader, SENT).strip())
    try:
        work.result()
    except CitadelleError as error:
        if WAL_GONE.match(str(error)):
            return
        detail = " ; ".join(re.findall(r"(?:WARNING|ERROR|FATAL): +(.+)", str(error))[-3:])
        raise CitadelleError(
            f"{leader} ne se laisse pas copier ({detail or error}). Sortez un fichier étranger de "
            "ses données ; pour des pages abîmées, voir docs/depannage.md. Rien n'a été effacé."
        ) from None


def _is_copying(keys: etcd.Keys, node: str) -> bool:
    """Tell whether the node is being copied, and is not merely waiting after a failed attempt."""
    blocked = keys.json(HEALTH + node).get("repair_blocked")
    return (
        keys.json(f"members/{node}").get("state") == PatroniState.CREATING_REPLICA and not blocked
    )


def _wipe(cluster: Cluster, node: str) -> None:
    def listed() -> str | None:
        return "encore synchrone" if node in etcd.read_keys(cluster).complete else None

    topology = cluster.topology
    try:
        engine.containers.stop(topology.container(node), grace=STOP_SECONDS)
        # A failover may need its data until the primary has dropped it as a synchronous standby.
        wait_until(listed, node, STOP_SECONDS, "Rien n'a été effacé ; voir « invoke status ».")
        _require_source(cluster, node)
        data_volumes.run_on_node(cluster, node, WIPE)
        etcd.delete_keys(cluster, QUARANTINE + node, COPY_TIMES + node, HEALTH + node)
    finally:
        for name in topology.services(node):
            engine.containers.start(topology.container(name))


def _require_source(cluster: Cluster, node: str) -> None:
    """Raise CitadelleError unless another node is the primary and can be copied now."""
    patroni = Patroni(cluster)
    leader = patroni.require_leader()
    _, paused = patroni.view()
    keys = etcd.read_keys(cluster)
    busy = ", ".join(other for other in cluster.pg if other != node and _is_copying(keys, other))
    if node == leader:
        reason = f"{node} est le primaire : « invoke switchover » d'abord"
    elif keys.damaged(leader):
        reason = f"{leader} a des pages abîmées, peut-être intactes sur {node} : docs/depannage.md"
    elif keys.json(f"{HEALTH}{leader}").get("stalled"):
        reason = f"{leader} est bloqué : « invoke status »"
    elif paused:
        reason = "Patroni est en pause : « invoke patronictl --arguments resume »"
    elif busy:
        reason = f"{busy} se recopie déjà : attendez qu'il réplique (« invoke status »)"
    else:
        return
    raise CitadelleError(f"{reason}. Rien n'a été effacé.")
