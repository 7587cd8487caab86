"""Plan a site promotion: its steps, what blocks it, and the phrase that confirms it."""

from __future__ import annotations

from dataclasses import dataclass

from rich.table import Table

from citadelle.base import progress
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console
from citadelle.clients.patroni import PatroniRole
from citadelle.databases import slots
from citadelle.model.finding import Finding
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import kind_of
from citadelle.observe import translate
from citadelle.recovery.dr import assessment, quorum
from citadelle.recovery.dr.assessment import Assessment, LostNode
from citadelle.recovery.dr.data_loss import UNKNOWN, format_time

# This option overrides the refusals listed in `PromotionPlan.living`.
OVERRIDE = "--although-alive"
STEPS = (
    "arrêter ce qui tourne encore dans {lost}, et ne plus le laisser redémarrer",
    "refaire le quorum d'etcd de {member} seul, et mettre les PostgreSQL de {lost} en quarantaine",
    "faire rejouer à {node} le WAL archivé qui lui manque, si le dépôt répond",
    "vérifier que {lost} n'est pas revenu entre-temps",
    "promouvoir {node} par Patroni, une fois éteint le bail de l'ancien primaire",
    "écrire une ligne par le HAProxy et le PgBouncer du site distant",
)


@dataclass(frozen=True)
class PromotionPlan:
    """``blockers`` always forbid the promotion, ``living`` unless overridden; in French."""

    topology: Topology
    node: str
    assessment: Assessment
    blockers: list[str]
    living: list[str]

    @property
    def lost(self) -> str:
        """The datacentre that is given up."""
        return self.topology.preferred_datacenter

    @property
    def sentence(self) -> str:
        """The confirmation phrase, which names each risk that the operator accepts."""
        words = [f"promouvoir {self.node}", f"{self.lost} est perdu"]
        words += [] if self.assessment.bound.known else ["perte inconnue"]
        words += [f"bien que {self.lost} réponde"] if self.living else []
        return ", ".join(words)


def plan(topology: Topology, node: str, seen: Assessment) -> PromotionPlan:
    """Build the promotion plan from an assessment."""
    alive = living(seen.lost, seen.quorum, seen.unpromoted)
    return PromotionPlan(topology, node, seen, _blockers(seen), alive)


def default_candidate(topology: Topology) -> str:
    """Return the first PostgreSQL node outside the preferred datacentre, or "" if none is."""
    return next((name for name in topology.pg if topology.is_remote(name)), "")


def check_node(topology: Topology, node: str) -> None:
    """Raise CitadelleError if the topology alone rules out promoting this node."""
    lost = topology.preferred_datacenter
    remotes = ", ".join(name for name in topology.pg if topology.is_remote(name)) or "aucun"
    if node not in topology.pg:
        raise CitadelleError(f"« {node} » n'est pas un PostgreSQL (hors de {lost} : {remotes}).")
    if not topology.is_remote(node):
        raise CitadelleError(
            f"{node} est dans {lost}, le centre dont dr.promote suppose la perte (ailleurs : "
            f"{remotes}).\nPour changer de primaire : « invoke switchover --to {node} »."
        )
    if topology.priority(node) == 0:
        raise CitadelleError(
            f"priority de {node} : 0, Patroni ne le promeut jamais. Changez-la dans machines.yml."
        )
    if len(last := assessment.remote_etcd_members(topology)) != 1:
        raise CitadelleError(
            f"{len(last)} membres d'etcd hors de {lost} : dr.promote refait le quorum d'un seul.\n"
            "S'ils ont la majorité, la perte du centre n'en demande pas tant."
        )


def living(
    nodes: tuple[LostNode, ...], members: tuple[str, ...], unpromoted: Finding | None = None
) -> list[str]:
    """Return the signs that the preferred site is still alive, in French."""
    found = [f"{m.name} répond ({m.answer})" for m in nodes if m.living and kind_of(m.name) == "pg"]
    if members:
        why = unpromoted or "Patroni y bascule de lui-même"
        found.append(f"etcd a la majorité ({', '.join(members)}) : {why}")
    found += [f"{m.name} est en pause : réveillé, il reprendrait" for m in nodes if _is_paused(m)]
    return found


def _is_paused(node: LostNode) -> bool:
    return kind_of(node.name) == "pg" and node.containers.get(node.name) == "paused"


def _blockers(seen: Assessment) -> list[str]:
    found = []
    if seen.remote.problem:
        found.append(f"{seen.remote.node} ne répond pas : {seen.remote.problem}")
    elif seen.remote.role in (PatroniRole.PRIMARY, PatroniRole.MASTER):
        found.append(f"{seen.remote.node} est déjà le primaire")
    if seen.etcd_problem:
        found.append(f"le quorum ne se refait pas de {seen.etcd_problem}")
    if seen.etcd_state is not None:
        member = seen.etcd_state.members[0] if seen.etcd_state.members else "?"
        found += quorum.problems(seen.etcd_state, member)
    return found


def show(found: PromotionPlan) -> None:
    """Print the assessment and the steps of the promotion."""
    console.print(_lost_site_table(found.assessment))
    console.print(_candidate_table(found))
    member = assessment.remote_etcd_members(found.topology)[0]
    for number, text in enumerate(STEPS, 1):
        step = text.format(lost=found.lost, member=member, node=found.node)
        console.print(f"  {number}. {step}")
    slots.announce_invalidation(found.topology)


def _lost_site_table(seen: Assessment) -> Table:
    grid = progress.table("Le centre perdu, vu d'ici", "Nœud", "Moteur", "Réseau")
    for node in seen.lost:
        states = sorted({translate.state(word) for word in node.containers.values()})
        grid.add_row(node.name, ", ".join(states), progress.plain(node.answer or "muet"))
    return grid


def _candidate_table(found: PromotionPlan) -> Table:
    seen, grid = found.assessment, progress.table(f"Ce que {found.node} sait", "Fait", "Valeur")
    replica = seen.remote.received
    commit = (
        f"{format_time(replica.last_commit)} (il y a {_last_commit_age(seen):.0f} s)"
        if replica.last_commit
        else UNKNOWN
    )
    grid.add_row("Dernière transaction rejouée", commit)
    grid.add_row("WAL reçu", _format_lsn(replica.received))
    grid.add_row("WAL rejoué", _format_lsn(replica.replayed))
    etcd_state = seen.etcd_state
    grid.add_row("Primaire au dernier battement", (etcd_state and etcd_state.leader) or UNKNOWN)
    grid.add_row("Sa position alors", _format_lsn(etcd_state.optime if etcd_state else None))
    stopped = format_time(seen.stopped) if seen.stopped else "pas d'arrêt constaté par le moteur"
    grid.add_row(f"{found.lost} arrêté", stopped)
    grid.add_row("Perte possible", str(seen.bound))
    return grid


def _last_commit_age(seen: Assessment) -> float:
    commit = seen.remote.received.last_commit
    return (seen.at - commit).total_seconds() if commit else 0.0


def _format_lsn(position: int | None) -> str:
    return UNKNOWN if position is None else f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"
