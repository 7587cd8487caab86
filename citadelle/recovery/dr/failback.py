"""The lost site comes back: behind the remote, then in front again, with nobody noticing.

Its etcd members were forgotten by the quorum and come back one by one, wiped, without a vote
until they have caught up. Its PostgreSQL nodes come back as replicas: Patroni rewinds them; what
they alone had written goes. Then a planned switchover, like any other.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

import httpx

from citadelle.apply import bootstrap, readiness, restart_stopped
from citadelle.apply.nodes import etcd_member
from citadelle.apply.switchover import switchover
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, wait_until
from citadelle.base.workspace import Home
from citadelle.clients.disk_volumes import store
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers, disk_checks
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.disk_layout import node_of, paths
from citadelle.observe import copying
from citadelle.observe.operations import dr_state
from citadelle.observe.operations.dr_state import Takeover
from citadelle.recovery.dr import assessment, fence, quorum

# A crash recovery, then streaming; what a rewind or a copy takes comes on top.
STREAM_SECONDS = 180
SYNCHRONOUS_SECONDS = 60
# A switchover that has no time to end leaves everything as it was.
ATTEMPTS = 3
# Patroni reads etcd, then answers: seconds on a busy machine.
ORDER_SECONDS = 25.0

Ask = Callable[[str], str]


@dataclass(frozen=True)
class Failback:
    """What was done; seconds by step. ``switchover`` is None when there was nothing to hand."""

    durations: tuple[tuple[str, float], ...]
    seconds: float
    rebuilt: tuple[str, ...]
    switchover: switchover.Switchover | None


def sentence(known: Takeover) -> str:
    """Return what must be typed: what only the lost site has goes for good."""
    return f"réintégrer {known.lost}, ses écritures non répliquées sont abandonnées"


def under_way(home: Home) -> Takeover:
    """Return the takeover to end; CitadelleError when there is none."""
    if (known := dr_state.load(home)) is None:
        raise CitadelleError("Aucune promotion de secours en cours : rien à réintégrer.")
    return known


def run(  # what was asked, by whom it is confirmed
    cluster: Cluster,
    steps: Steps,
    ask: Ask,
    *,
    rebuild: bool = False,
    before: Callable[[], None] = lambda: None,
) -> Failback:
    """Bring the lost site back and hand the leadership over to it.

    ``rebuild`` copies a node anew, its data deleted, where Patroni cannot rewind it. ``before`` is
    called before the switchover.

    Raises:
        CitadelleError: with nothing changed when it is not confirmed or the remote does not
            serve; otherwise naming the step that failed: run again, it goes on from there.
    """
    start, known = time.monotonic(), under_way(cluster.home)
    _require_back(cluster)
    recreated = known.recreated or quorum.alone(cluster, assessment.witnesses(cluster.topology)[0])
    if recreated:
        _require_primary(cluster, known)
    if ask(sentence(known)).strip() != sentence(known):
        raise CitadelleError(f"Phrase « {sentence(known)} » non confirmée : rien n'a été changé.")
    rebuilt: tuple[str, ...] = ()
    if recreated:
        _rejoin(cluster, steps, known)
    else:
        # Given up before anything that cannot be undone: the old quorum is whole.
        with steps.step(f"etcd de {known.lost} : redémarrage"):
            fence.lift(
                cluster.topology, known.policies, *assessment.lost(cluster.topology, cluster.etcd)
            )
    with steps.step(f"Nœuds de {known.lost} : démarrage"):
        fence.lift(
            cluster.topology,
            known.policies,
            *assessment.lost(cluster.topology, (*cluster.pg, *cluster.haproxy, *cluster.pgbouncer)),
        )
    if recreated:
        rebuilt = _replicate(cluster, steps, known, rebuild=rebuild)
    with steps.step("Réplicas, réplica synchrone, entrées"):
        readiness.wait_settled(cluster)
        bootstrap.resume_strict(cluster)
    before()
    done = _hand_over(cluster, steps)
    dr_state.forget(cluster.home)
    _require_healthy(cluster, steps)
    return Failback(tuple(steps.durations), time.monotonic() - start, rebuilt, done)


def _returning(topology: Topology) -> tuple[str, ...]:
    """Return the lost site's nodes that a failback starts."""
    needed = (*topology.etcd, *topology.pg, *topology.haproxy, *topology.pgbouncer)
    return assessment.lost(topology, needed)


def _require_healthy(cluster: Cluster, steps: Steps) -> None:
    """Wait for all their containers; last, so that an exporter never delays the switchover."""
    topology = cluster.topology
    names = [name for node in _returning(topology) for name in topology.services(node)]
    if late := restart_stopped.unhealthy(cluster, names, steps):
        raise CitadelleError("\n".join(["Le centre préféré a repris le primaire.", *late]))


def _require_back(cluster: Cluster) -> None:
    """Raise CitadelleError unless every lost node can come back: half a quorum is none."""
    seen, topology = containers.health(cluster), cluster.topology
    gone = (containers.UNKNOWN, "absent")
    nodes = _returning(topology)
    if away := [node for node in nodes if seen[topology.services(node)[0]] in gone]:
        raise CitadelleError(
            f"{', '.join(away)} : machine muette ou vide, rien n'a été changé. Rallumez-la et "
            "rétablissez son lien. Si elle ne revient pas, le centre renaît sur des machines "
            "neuves : docs/machines.md."
        )
    dedicated = [node for node in map(node_of, paths(topology)) if node in nodes]
    for machine in dict.fromkeys(map(topology.machine, dedicated)):
        for volume, place in disk_checks.missing(cluster, store(cluster, machine)).items():
            if node_of(volume) in nodes:
                raise CitadelleError(
                    f"Le disque {place} ({machine.name}) n'est pas monté, ou n'a plus {volume}. "
                    "Rien n'a été changé : montez-le, puis relancez. S'il est perdu, le centre "
                    "renaît sur des machines neuves : docs/machines.md."
                )


def _require_primary(cluster: Cluster, known: Takeover) -> None:
    """Raise CitadelleError unless somebody serves on the recreated quorum."""
    if Patroni(cluster).leader() is None:
        raise CitadelleError(
            f"Aucun primaire : « invoke dr.promote --node {known.node} » d'abord, qui reprend."
        )


def _rejoin(cluster: Cluster, steps: Steps, known: Takeover) -> None:
    """Bring the lost members back, one by one; one that votes already is left alone."""
    for node in assessment.lost(cluster.topology, cluster.etcd):
        with steps.step(f"{node} : effacé, de retour dans le quorum"):
            # Anew: a member that joined from a snapshot knows no earlier token.
            client = etcd_member.root(cluster, assessment.witnesses(cluster.topology))
            fence.allow(cluster.topology, known.policies, node)
            if not _votes(cluster.topology, client, node):
                etcd_member.replace(cluster, node, client)
            fence.lift(cluster.topology, known.policies, node)
            _await_member(client, node)


def _votes(topology: Topology, client: Etcd, node: str) -> bool:
    """Tell whether the member is one of the quorum's, with a vote: silent, it is waited for."""
    own = etcd_member.peer_url(topology, node)
    listed = [m for m in etcd_member.members(client) if m["peerURLs"] == [own]]
    return bool(listed) and not listed[0].get("isLearner")


def _await_member(client: Etcd, node: str) -> None:
    """Wait until a member serves: the next one may only be wiped once this one counts."""
    wait_until(
        lambda: None if client.member(node).healthy else "muet",
        node,
        etcd_member.MEMBER_SECONDS,
        f"Voir « invoke logs --node {node} ».",
    )


def _replicate(
    cluster: Cluster, steps: Steps, known: Takeover, *, rebuild: bool
) -> tuple[str, ...]:
    """Wait until the lost site's nodes stream; return those that had to be copied anew."""
    nodes = assessment.lost(cluster.topology, cluster.pg)
    with steps.step(f"{', '.join(nodes)} : pg_rewind, réplication"):
        late = _late(cluster, nodes, STREAM_SECONDS)
        if late and not rebuild:
            raise CitadelleError(
                f"{', '.join(late)} ne réplique pas après {STREAM_SECONDS} s : Patroni n'a pas pu "
                f"faire son pg_rewind (« invoke logs --node {late[0]} »).\n« invoke dr.failback "
                "--rebuild » efface ses données et les recopie du primaire."
            )
    for node in late:
        if not _unstreamed(cluster, (node,)):
            continue
        with steps.step(f"{node} : recopie complète depuis {known.node}"):
            _reinitialize(cluster, node)
            if _late(cluster, (node,), STREAM_SECONDS):
                raise CitadelleError(f"{node} : recopie échouée (« invoke logs --node {node} »).")
    return tuple(late)


def _late(cluster: Cluster, nodes: tuple[str, ...], seconds: float) -> list[str]:
    """Return those that do not stream in time, none of them if all do."""

    def missing() -> str | None:
        return ", ".join(_unstreamed(cluster, nodes)) or None

    try:
        copying.wait(cluster, missing, "Réplication", seconds, "Voir « invoke logs ».")
    except CitadelleError:
        if Patroni(cluster).leader() is None:
            raise CitadelleError("Aucun primaire ne répond : voir « invoke status ».") from None
        return _unstreamed(cluster, nodes)
    return []


def _unstreamed(cluster: Cluster, nodes: tuple[str, ...]) -> list[str]:
    """Return those that neither lead nor stream now."""
    patroni = Patroni(cluster)
    streaming = {m.name for m in patroni.members() if m.state == "streaming"}
    leader = patroni.leader()
    return [node for node in nodes if node not in streaming and node != leader]


def _reinitialize(cluster: Cluster, node: str) -> None:
    patroni = Patroni(cluster)
    options = {"body": {"force": True}, "auth": patroni.auth, "seconds": ORDER_SECONDS}
    try:
        answer = patroni.request(node, "POST", "/reinitialize", **options)
    except httpx.HTTPError as error:
        raise CitadelleError(f"{node} ne répond pas ({error}) : « invoke logs ».") from None
    if answer.is_error:
        raise CitadelleError(f"{node} refuse la recopie : {answer.status_code} {answer.text}")


def _hand_over(cluster: Cluster, steps: Steps) -> switchover.Switchover | None:
    """Give the leadership back to the preferred site, unless it is there already.

    A switchover gives up after seconds, so that clients do not wait longer: it is tried again,
    unless Patroni has ended it meanwhile.
    """
    for left in reversed(range(ATTEMPTS)):
        wait_until(lambda: _led(cluster), "Primaire", SYNCHRONOUS_SECONDS)
        leader = Patroni(cluster).leader()
        if leader is not None and not cluster.topology.is_remote(leader):
            return None
        _await_standby(cluster)
        try:
            return switchover.run(cluster, steps)
        except CitadelleError as error:
            if not left:
                raise
            console.print(f"  Bascule à refaire : {error}")
    return None


def _led(cluster: Cluster) -> str | None:
    return None if Patroni(cluster).leader() else "aucun en service"


def _await_standby(cluster: Cluster) -> None:
    """Wait until a node of the preferred site is synchronous."""
    patroni = Patroni(cluster)

    def missing() -> str | None:
        ready = [m.name for m in patroni.members() if m.role == "sync_standby"]
        if any(not cluster.topology.is_remote(node) for node in ready):
            return None
        return f"synchrones : {', '.join(ready) or 'aucun'}"

    wait_until(missing, "Réplica synchrone du centre préféré", SYNCHRONOUS_SECONDS)


def show(outcome: Failback) -> None:
    """Print how long it took, and how long pooled clients waited for the switchover."""
    if outcome.rebuilt:
        console.print(f"Recopiés entièrement : {', '.join(outcome.rebuilt)}.")
    if outcome.switchover is not None:
        switchover.show(outcome.switchover)
    console.print(f"Retour complet en {outcome.seconds:.0f} s.")
