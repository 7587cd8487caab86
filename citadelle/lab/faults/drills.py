"""The DR drills, as faults: lose either site, the link between them, or one node.

A drill makes its own extra checks; an unexpected primary is recorded as an incident of the run.
"""

from __future__ import annotations

from dataclasses import replace

from citadelle.apply.nodes import divergence
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import decimal
from citadelle.base.progress import Steps, console
from citadelle.base.waiting import wait_until
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import slots
from citadelle.lab.faults import containers, partitions, proofs
from citadelle.lab.faults.containers import pod
from citadelle.lab.faults.fault import REBUILD_SECONDS, Fault, FaultContext
from citadelle.lab.faults.loads import IN_FLIGHT
from citadelle.model.topology import Topology
from citadelle.observe.operations import dr_state
from citadelle.recovery.dr import assessment, failback, promote, standby, takeover_plan

# This is longer than a lease, so that whatever the loss of the site triggers has happened.
AWAY_SECONDS = 30.0
# This covers a lease, an election and a promotion, with a margin for two busy cores.
TAKEOVER_SECONDS = 60.0
BACK = "bascule de retour"


def site(topology: Topology, *, remote: bool) -> list[str]:
    """Return the containers of one site, except the pause containers."""
    nodes = [node for node in topology.nodes if topology.is_remote(node) is remote]
    return [name for node in nodes for name in (pod(node) if node in topology.pg else (node,))]


def _kill_remote(context: FaultContext) -> None:
    if not site(context.cluster.topology, remote=True):
        raise CitadelleError("Un seul centre dans .env : aucun site distant à perdre.")
    containers.kill(context, *site(context.cluster.topology, remote=True))


def _kill_node(context: FaultContext) -> None:
    """Kill the primary's pod, and require that a node of the preferred site takes over."""
    old, patroni = context.primary, Patroni(context.cluster)
    containers.kill(context, *pod(old))

    def missing() -> str | None:
        leader = patroni.leader()
        return None if leader not in (None, old) else "pas encore"

    wait_until(missing, "Nouveau primaire", context.cluster.settings.patroni_ttl + TAKEOVER_SECONDS)
    leader = patroni.leader() or "?"
    context.notes.append(f"{old} tué, {leader} promu")
    if leader not in context.cluster.pg or context.cluster.topology.is_remote(leader):
        raise CitadelleError(f"{leader} promu alors qu'un nœud du centre préféré était éligible")


def _remote_nodes(context: FaultContext) -> list[str]:
    topology = context.cluster.topology
    return [node for node in topology.nodes if topology.is_remote(node)]


def _cut_link(context: FaultContext) -> None:
    """Drop every packet between the sites, in both directions, on the remote nodes."""
    topology = context.cluster.topology
    there = [node for node in topology.nodes if not topology.is_remote(node)]
    if not _remote_nodes(context):
        raise CitadelleError("Un seul centre dans .env : aucun lien à couper.")
    for node in _remote_nodes(context):
        partitions.apply(context, node, partitions.from_nodes(topology, there))


def _kill_preferred(context: FaultContext) -> None:
    """Kill the preferred site, and run `dr.promote` with its confirmation answered."""
    node = takeover_plan.default_candidate(context.cluster.topology)
    takeover_plan.check_node(context.cluster.topology, node)
    containers.kill(context, *site(context.cluster.topology, remote=False))
    _promote(context, node, lossless=False)


def _stop_preferred(context: FaultContext) -> None:
    """Stop the preferred site so that its last commits reach the remote one, then promote it.

    A primary that shuts down first sends all its WAL to the standbys that are connected.
    """
    cluster, primary = context.cluster, context.primary
    node = takeover_plan.default_candidate(cluster.topology)
    takeover_plan.check_node(cluster.topology, node)
    slots.await_copies(cluster.topology, primary, node)
    postgres.checkpoint(cluster.topology, primary)
    preferred = site(cluster.topology, remote=False)
    containers.kill(context, *(name for name in preferred if name != primary))
    if primary in preferred:
        containers.stop(context, primary)
    control = divergence.control_data(standby.on_data(cluster, primary))
    # Without etcd, Patroni may have had time to restart it as a replica.
    is_clean = control["Database cluster state"] in ("shut down", "shut down in recovery")
    checkpoint = divergence.lsn(control["Latest checkpoint location"])
    replayed = divergence.lsn(control["Minimum recovery ending location"])
    # A stopped replica, which Patroni has left without etcd, is read from its files.
    received = assessment.read_candidate(cluster, node).received.received or 0
    if not is_clean or received <= checkpoint or received < replayed:
        raise CitadelleError(
            f"{node} n'a pas reçu tout le WAL de {primary} : personne n'est promu, et le centre "
            "préféré redémarre sans rien perdre."
        )
    _promote(context, node, lossless=True)


def _promote(context: FaultContext, node: str, *, lossless: bool) -> None:
    context.mark("dr.promote")
    done = promote.run(context.cluster, Steps(), node, lambda sentence: sentence, lossless=lossless)
    known = done.takeover
    if known.since is not None and known.until is not None:
        context.foretold = (known.since, known.until)
    context.notes.append(f"perte annoncée avant : {known.foreseen}")
    spent = ", ".join(f"{title} {decimal(seconds)} s" for title, seconds in known.steps.items())
    context.notes.append(f"promotion en {decimal(sum(known.steps.values()))} s ({spent})")
    context.mark("site distant promu")


def _fail_back(context: FaultContext) -> None:
    """Fail back if the remote site was promoted; otherwise restart what was killed."""
    if dr_state.load(context.cluster.home) is None:
        containers.revive(context)
        return
    context.mark("dr.failback")
    done = failback.run(
        context.cluster,
        Steps(),
        lambda sentence: sentence,
        discard_unlogged=True,
        before=lambda: context.mark(BACK),
    )
    context.mark("retour fini")
    rebuilt = f", recopiés : {', '.join(done.rebuilt)}" if done.rebuilt else ""
    context.notes.append(f"retour en {done.seconds:.0f} s{rebuilt}")


def show(topology: Topology, fault: Fault, runs: int) -> None:
    """Print what a drill does before it is confirmed."""
    where = {
        REMOTE.name: site(topology, remote=True),
        SITE.name: site(topology, remote=False),
    }
    console.print(f"{fault.title}. {fault.what}")
    if fault.name in where:
        console.print(f"  Conteneurs : {', '.join(where[fault.name])}")
    console.print("  1. cluster sain exigé ; charge par le pooler et en direct, veilleur")
    console.print("  2. la panne, puis la remise en état, quoi qu'il arrive")
    console.print("  3. cluster sain de nouveau ; écritures acquittées comparées au primaire")
    console.print(f"  Attendu : {fault.expectation}")
    console.print(f"  Essais : {runs}. Rapport : reports/chaos.html, reports/chaos.json")


REMOTE = Fault(
    name="site-distant-perdu",
    title="Site distant perdu",
    what="Tous ses nœuds tués (-9), absents trente secondes.",
    inject=_kill_remote,
    restore=containers.revive,
    proof=proofs.ended(lambda context: site(context.cluster.topology, remote=True)),
    expectation="Les écritures continuent dans le centre préféré.",
    hold_seconds=AWAY_SECONDS,
    max_gap_seconds=2,
    max_pooled_errors=IN_FLIGHT,
)
NODE = Fault(
    name="noeud-prefere-perdu",
    title="Un nœud du centre préféré perdu",
    what="Le pod du primaire tué (-9) jusqu'à ce qu'un autre serve.",
    inject=_kill_node,
    restore=containers.revive,
    proof=proofs.ended(proofs.primary_pod),
    expectation="L'autre nœud du centre préféré est promu, jamais le site distant.",
    max_pooled_errors=IN_FLIGHT,
    promotes=True,
)
LINK = Fault(
    name="lien-coupe",
    title="Lien entre les deux centres coupé",
    what="Tous les paquets entre les sites jetés pendant trente secondes.",
    inject=_cut_link,
    restore=partitions.heal,
    proof=proofs.filtered(_remote_nodes),
    expectation="Les écritures continuent dans le centre préféré ; le site distant rattrape.",
    hold_seconds=AWAY_SECONDS,
    max_gap_seconds=2,
    max_pooled_errors=IN_FLIGHT,
)
SITE = Fault(
    name="centre-prefere-perdu",
    title="Centre préféré perdu, puis retour",
    what="Tous ses nœuds tués (-9) ; invoke dr.promote, puis invoke dr.failback.",
    inject=_kill_preferred,
    restore=_fail_back,
    proof=proofs.ended(lambda context: site(context.cluster.topology, remote=False)),
    expectation="Le site distant sert ; la perte reste dans la limite annoncée ; un seul primaire.",
    hold_seconds=10.0,
    deadline_seconds=REBUILD_SECONDS,
    loses_nothing=False,
    quiet=(BACK,),
    promotes=True,
)
FAULTS = (REMOTE, NODE, LINK, SITE)
# Unlike `chaos.run`, a drill may be played on the servers that hold the applications' data.
SITE_DRILL = replace(
    SITE,
    what="Ses nœuds tués (-9), sauf le primaire, arrêté proprement ; dr.promote, puis dr.failback.",
    inject=_stop_preferred,
    expectation="Le site distant sert ; aucun commit n'est perdu ; un seul primaire.",
    loses_nothing=True,
)
BY_TASK = {"drill.remote": REMOTE, "drill.node": NODE, "drill.link": LINK, "drill.site": SITE_DRILL}
