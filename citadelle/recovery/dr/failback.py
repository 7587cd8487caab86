"""Fail back: rejoin the lost site as replicas, then switch over to it.

Its etcd members were removed from the quorum, so they are wiped and rejoin one by one as learners.
Patroni rewinds its PostgreSQL nodes, once the writes that were never replicated have been copied.
An ordinary planned switchover follows.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from dataclasses import dataclass

import httpx

from citadelle.apply.components import etcd_member, readiness, reload
from citadelle.apply.degraded import missed_restore
from citadelle.apply.procedures import restart_stopped
from citadelle.apply.state import unlogged
from citadelle.apply.switchover import switchover
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.clients.etcd import Etcd
from citadelle.clients.oneoff.disk_volumes import store
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers, disk_checks
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.disk_layout import node_of, paths
from citadelle.observe import node_progress
from citadelle.observe.operations import dr_state
from citadelle.observe.operations.dr_state import Takeover
from citadelle.recovery.dr import abandoned, assessment, catch_up, fence, quorum

# This covers crash recovery and the start of streaming; a rewind or a copy extends the wait.
STREAM_SECONDS = 180
SYNCHRONOUS_SECONDS = 60
# A switchover that times out changes nothing, so it can be retried.
ATTEMPTS = 3
# Patroni reads etcd before it answers, which takes seconds on a busy machine.
REQUEST_SECONDS = 25.0

Ask = Callable[[str], str]


@dataclass(frozen=True)
class Failback:
    """The result, with seconds per step; ``switchover`` is None if none was needed."""

    durations: tuple[tuple[str, float], ...]
    seconds: float
    rebuilt: tuple[str, ...]
    switchover: switchover.Switchover | None


def confirmation_phrase(takeover: Takeover) -> str:
    """Return the confirmation phrase, which says that unreplicated writes are discarded."""
    return f"réintégrer {takeover.lost}, ses écritures non répliquées sont abandonnées"


def require_takeover(home: Home) -> Takeover:
    """Return the takeover in progress; raise CitadelleError if there is none."""
    if (takeover := dr_state.load(home)) is None:
        raise CitadelleError("Aucune promotion de secours en cours : rien à réintégrer.")
    return takeover


def run(  # noqa: PLR0913  # the command's options
    cluster: Cluster,
    steps: Steps,
    ask: Ask,
    *,
    rebuild: bool = False,
    discard_unlogged: bool = False,
    discard_writes: bool = False,
    before: Callable[[], None] = lambda: None,
) -> Failback:
    """Rejoin the lost site and switch over to it.

    With ``rebuild``, a node that Patroni cannot rewind is wiped and copied again. ``before`` is
    called just before the switchover.

    Raises:
        CitadelleError: before any change, if the operator does not confirm or the remote site has
            no primary. Later errors name the failed step, and running again resumes from it.
    """
    start = time.monotonic()
    takeover = require_takeover(cluster.home)
    _require_reachable(cluster)
    recreated = takeover.recreated or quorum.has_own_quorum(
        cluster, assessment.remote_etcd_members(cluster.topology)[0]
    )
    if recreated:
        _require_primary(cluster, takeover)
        leader = Patroni(cluster).leader()
        if leader and cluster.topology.is_remote(leader):
            unlogged.check(cluster, leader, accepted=discard_unlogged)
    if ask(confirmation_phrase(takeover)).strip() != confirmation_phrase(takeover):
        raise CitadelleError(
            f"Phrase « {confirmation_phrase(takeover)} » non confirmée : rien n'a été changé."
        )
    if recreated:
        _keep_lost_commits(cluster, steps, takeover, discard=discard_writes)
    rebuilt: tuple[str, ...] = ()
    outdated = (
        catch_up.deliver(cluster, steps, _returning_nodes(cluster.topology)) if recreated else ()
    )
    if recreated:
        _rejoin_etcd(cluster, steps, takeover, outdated)
        missed_restore.reset_returned(cluster, steps)
    else:
        # The takeover stopped before any irreversible step, so the old quorum is intact.
        with steps.step(f"etcd de {takeover.lost} : redémarrage"):
            fence.lift(
                cluster.topology,
                takeover.policies,
                *assessment.lost_site(cluster.topology, cluster.etcd),
            )
    with steps.step(f"Nœuds de {takeover.lost} : démarrage"):
        catch_up.recreate(cluster, [node for node in outdated if node not in cluster.etcd])
        fence.lift(
            cluster.topology,
            takeover.policies,
            *assessment.lost_site(
                cluster.topology, (*cluster.pg, *cluster.haproxy, *cluster.pgbouncer)
            ),
        )
    if outdated:
        # A node that came back by itself may have expired certificates, and cannot stream yet.
        with ignoring(CitadelleError):
            reload.reload_files(cluster)
    if recreated:
        rebuilt = _rejoin_postgres(cluster, steps, takeover, rebuild=rebuild)
    with steps.step("Réplicas, réplica synchrone, entrées"):
        if outdated:
            catch_up.reload_returned(cluster)
        readiness.wait_settled(cluster)
    before()
    done = _switch_back(cluster, steps, discard_unlogged)
    dr_state.forget(cluster.home)
    _require_healthy(cluster, steps)
    return Failback(tuple(steps.durations), time.monotonic() - start, rebuilt, done)


def _keep_lost_commits(
    cluster: Cluster, steps: Steps, takeover: Takeover, *, discard: bool
) -> None:
    """Copy the data that pg_rewind is about to change, then end the site's quarantine."""
    with steps.step(f"{takeover.lost} a-t-il des écritures non répliquées ?"):
        held = abandoned.hold_back(cluster)
        nodes = [] if discard else abandoned.with_lost_commits(cluster, held)
    for place in abandoned.keep(cluster, steps, takeover, nodes):
        console.print(
            f"  Les données d'avant sont dans {place}, jusqu'à « invoke disks.forget » "
            "(docs/pra.md)."
        )
    abandoned.release(cluster, held)


def _returning_nodes(topology: Topology) -> tuple[str, ...]:
    """Return the lost site's nodes that a failback starts."""
    needed = (*topology.etcd, *topology.pg, *topology.haproxy, *topology.pgbouncer)
    return assessment.lost_site(topology, needed)


def _require_healthy(cluster: Cluster, steps: Steps) -> None:
    """Wait for the returning containers; done last so that no exporter delays the switchover."""
    topology = cluster.topology
    names = [name for node in _returning_nodes(topology) for name in topology.services(node)]
    if late := restart_stopped.unhealthy(cluster, names, steps):
        raise CitadelleError("\n".join(["Le centre préféré a repris le primaire.", *late]))


def _require_reachable(cluster: Cluster) -> None:
    """Raise CitadelleError unless every lost node can return; a partial return breaks quorum."""
    seen, topology = containers.health(cluster), cluster.topology
    gone = (containers.UNKNOWN, "absent")
    nodes = _returning_nodes(topology)
    if away := [node for node in nodes if seen[topology.services(node)[0]] in gone]:
        raise CitadelleError(
            f"{', '.join(away)} : machine muette ou vide, rien n'a été changé. Rallumez-la et "
            "rétablissez son lien. Si elle ne revient pas, réinstallez le centre sur des machines "
            "neuves : docs/pra.md."
        )
    dedicated = [node for node in map(node_of, paths(topology)) if node in nodes]
    for machine in dict.fromkeys(map(topology.machine, dedicated)):
        for volume, place in disk_checks.missing(cluster, store(cluster, machine)).items():
            if node_of(volume) in nodes:
                raise CitadelleError(
                    f"Le disque {place} ({machine.name}) n'est pas monté, ou n'a plus {volume}. "
                    "Rien n'a été changé : montez-le, puis relancez. S'il est perdu, réinstallez "
                    "le centre sur des machines neuves : docs/pra.md."
                )


def _require_primary(cluster: Cluster, takeover: Takeover) -> None:
    """Raise CitadelleError unless a primary runs on the recreated quorum."""
    if Patroni(cluster).leader() is None:
        raise CitadelleError(
            f"Aucun primaire : « invoke dr.promote --node {takeover.node} » d'abord, qui reprend."
        )


def _rejoin_etcd(
    cluster: Cluster, steps: Steps, takeover: Takeover, outdated: Collection[str]
) -> None:
    """Rejoin the lost etcd members one by one; a member that already votes is not wiped."""
    for node in assessment.lost_site(cluster.topology, cluster.etcd):
        with steps.step(f"{node} : effacé, de retour dans le quorum"):
            # Log in again: a member that joined from a snapshot does not know earlier tokens.
            client = etcd_member.root_client(
                cluster, assessment.remote_etcd_members(cluster.topology)
            )
            fence.restore_policies(cluster.topology, takeover.policies, node)
            if not _votes(cluster.topology, client, node):
                catch_up.recreate(cluster, {node}.intersection(outdated))
                etcd_member.replace(cluster, node, client)
            fence.lift(cluster.topology, takeover.policies, node)
            _await_member(client, node)


def _votes(topology: Topology, client: Etcd, node: str) -> bool:
    """Tell whether the node is listed as a voting member, even if it does not answer yet."""
    own = etcd_member.peer_url(topology, node)
    listed = [m for m in etcd_member.members(client) if m["peerURLs"] == [own]]
    return bool(listed) and not listed[0].get("isLearner")


def _await_member(client: Etcd, node: str) -> None:
    """Wait until a member is healthy; only then may the next one be wiped."""
    wait_until(
        lambda: None if client.member(node).healthy else "muet",
        node,
        etcd_member.MEMBER_SECONDS,
        f"Voir « invoke logs --node {node} ».",
    )


def _rejoin_postgres(
    cluster: Cluster, steps: Steps, takeover: Takeover, *, rebuild: bool
) -> tuple[str, ...]:
    """Wait until the lost site's nodes stream; return those that had to be copied again."""
    nodes = assessment.lost_site(cluster.topology, cluster.pg)
    with steps.step(f"{', '.join(nodes)} : pg_rewind, réplication"):
        late = _wait_streaming(cluster, nodes, STREAM_SECONDS)
        if late and not rebuild:
            raise CitadelleError(
                f"{', '.join(late)} ne réplique pas après {STREAM_SECONDS} s : Patroni n'a pas pu "
                f"faire son pg_rewind (« invoke logs --node {late[0]} »).\n« invoke dr.failback "
                "--rebuild » efface ses données et les recopie du primaire."
            )
    for node in late:
        if not _not_streaming(cluster, (node,)):
            continue
        with steps.step(f"{node} : recopie complète depuis {takeover.node}"):
            _reinitialize(cluster, node)
            if _wait_streaming(cluster, (node,), STREAM_SECONDS):
                raise CitadelleError(f"{node} : recopie échouée (« invoke logs --node {node} »).")
    return tuple(late)


def _wait_streaming(cluster: Cluster, nodes: tuple[str, ...], seconds: float) -> list[str]:
    """Wait for the nodes to stream, and return those that still do not after the timeout."""

    def missing() -> str | None:
        return ", ".join(_not_streaming(cluster, nodes)) or None

    try:
        node_progress.wait(cluster, missing, "Réplication", seconds, "Voir « invoke logs ».")
    except CitadelleError:
        if Patroni(cluster).leader() is None:
            raise CitadelleError("Aucun primaire ne répond : voir « invoke status ».") from None
        return _not_streaming(cluster, nodes)
    return []


def _not_streaming(cluster: Cluster, nodes: tuple[str, ...]) -> list[str]:
    """Return the nodes that are neither the leader nor streaming."""
    patroni = Patroni(cluster)
    streaming = {m.name for m in patroni.members() if m.is_streaming}
    leader = patroni.leader()
    return [node for node in nodes if node not in streaming and node != leader]


def _reinitialize(cluster: Cluster, node: str) -> None:
    try:
        answer = Patroni(cluster).reinitialize(node, REQUEST_SECONDS)
    except httpx.HTTPError as error:
        raise CitadelleError(f"{node} ne répond pas ({error}) : « invoke logs ».") from None
    if answer.is_error:
        raise CitadelleError(f"{node} refuse la recopie : {answer.status_code} {answer.text}")


def _switch_back(
    cluster: Cluster, steps: Steps, discard_unlogged: bool
) -> switchover.Switchover | None:
    """Switch over to the preferred site, unless the leader is already there.

    A switchover gives up after a few seconds to limit the clients' wait. It is then retried, unless
    Patroni has completed it in the meantime.
    """
    for left in reversed(range(ATTEMPTS)):
        wait_until(lambda: _leader_missing(cluster), "Primaire", SYNCHRONOUS_SECONDS)
        leader = Patroni(cluster).leader()
        if leader is not None and not cluster.topology.is_remote(leader):
            return None
        _await_standby(cluster)
        try:
            return switchover.run(cluster, steps, discard_unlogged=discard_unlogged)
        except CitadelleError as error:
            if not left:
                raise
            console.print(f"  Bascule à refaire : {error}")
    return None


def _leader_missing(cluster: Cluster) -> str | None:
    return None if Patroni(cluster).leader() else "aucun en service"


def _await_standby(cluster: Cluster) -> None:
    """Wait until a node of the preferred site is synchronous."""
    patroni = Patroni(cluster)

    def missing() -> str | None:
        ready = [m.name for m in patroni.members() if m.is_sync_standby]
        if any(not cluster.topology.is_remote(node) for node in ready):
            return None
        return f"synchrones : {', '.join(ready) or 'aucun'}"

    wait_until(missing, "Réplica synchrone du centre préféré", SYNCHRONOUS_SECONDS)


def show(outcome: Failback) -> None:
    """Print the total duration, and how long pooled clients waited for the switchover."""
    if outcome.rebuilt:
        console.print(f"Recopiés entièrement : {', '.join(outcome.rebuilt)}.")
    if outcome.switchover is not None:
        switchover.show(outcome.switchover)
    console.print(f"Retour complet en {outcome.seconds:.0f} s.")
