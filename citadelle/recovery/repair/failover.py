"""Force a failover when etcd has a quorum but every node with all acknowledged writes is lost."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from citadelle.apply.components import dynamic_config, readiness
from citadelle.apply.nodes import election
from citadelle.apply.nodes.election import Position
from citadelle.base import progress
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import etcd, etcd_users
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni
from citadelle.databases import slots
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code
from citadelle.observe import diagnosis
from citadelle.recovery.dr import assessment, data_loss, promote, standby


@dataclass(frozen=True)
class FailoverPlan:
    """The node that would be promoted, and the possible data loss."""

    keys: etcd.Keys
    node: str
    survivors: dict[str, Position]
    absent: list[str]
    loss: data_loss.LossBound

    @property
    def left_out(self) -> list[str]:
        """The nodes that may have writes which the new primary lacks."""
        own = self.survivors[self.node]
        return [*self.absent, *(node for node, end in self.survivors.items() if end > own)]

    @property
    def sentence(self) -> str:
        """The confirmation phrase."""
        return f"promouvoir {self.node}, perte acceptée"


def prepare(cluster: Cluster) -> FailoverPlan:
    """Plan the failover, read-only; raise CitadelleError if it is unnecessary or impossible."""
    if not any(member.healthy for member in Etcd(cluster).members()):
        raise CitadelleError(
            "etcd ne sert pas : voir « invoke status » ; un centre perdu : « invoke dr.promote »."
        )
    if etcd_users.is_blank(cluster):
        raise CitadelleError(f"{diagnosis.ETCD_LOST}.")
    keys = etcd.read_keys(cluster)
    if leader := keys.texts.get("leader"):
        raise CitadelleError(
            f"{leader} tient le verrou : « invoke switchover » change de primaire sans perte. "
            f"S'il vient de mourir, son bail finit dans {cluster.settings.patroni_ttl} s au plus."
        )
    if not (why := diagnosis.nobody_promoted(cluster.topology, keys)):
        raise CitadelleError("Patroni peut promouvoir un nœud sans perte : voir « invoke status ».")
    if why.code is Code.PATRONI_PAUSED:
        raise CitadelleError(f"{why}.")
    running = [
        node
        for node in cluster.pg
        if not assessment.query_candidate(cluster, node).problem
        or standby.refuses_connections(cluster, node)
    ]
    # An uninitialized node has no data to keep, and will copy the new primary.
    empty = [n for n in cluster.pg if keys.json(f"members/{n}").get("role") == "uninitialized"]
    absent = [node for node in cluster.pg if node not in (*running, *empty)]
    _refuse_living(cluster, absent)
    found = {node: standby.final_position(cluster, node) for node in running}
    node = election.most_advanced(
        cluster.topology, election.without_stray_timelines(cluster, found)
    )
    ended = assessment.stop_time(cluster.topology, absent)
    received, optime = (
        assessment.read_candidate(cluster, node).received,
        keys.json("status").get("optime"),
    )
    loss = data_loss.compute_bound(received, optime, ended or datetime.now(UTC), ended=bool(ended))
    return FailoverPlan(keys, node, found, absent, loss)


def _refuse_living(cluster: Cluster, nodes: list[str]) -> None:
    for node in nodes:
        if reply := assessment.probe(cluster, node)[0]:
            raise CitadelleError(
                f"{node} n'est pas perdu ({reply}), et peut avoir plus d'écritures. Attendez qu'il "
                "démarre ; pour vous en passer, sur sa machine : "
                f"« docker stop {cluster.topology.container(node)} »."
            )


def show(plan: FailoverPlan) -> None:
    """Print each node's position and future role, and the possible loss."""
    grid = progress.table("Promotion forcée", "Nœud", "WAL rejoué", "Deviendrait")
    fates = dict.fromkeys(plan.left_out, "en quarantaine, données gardées") | {
        plan.node: "primaire"
    }
    for node in sorted([*plan.survivors, *plan.absent]):
        grid.add_row(node, str(plan.survivors.get(node, "muet")), fates.get(node, "réplica"))
    console.print(grid)
    console.print(f"Perte possible : {plan.loss}.")


def run(cluster: Cluster, plan: FailoverPlan, steps: Steps, *, archive: bool) -> None:
    """Promote the planned node, unless a primary has come back in the meantime."""
    if archive and cluster.topology.backup:
        with steps.step(f"{plan.node} rejoue le WAL archivé"):
            if not standby.replay_archive(cluster, plan.node):
                raise CitadelleError(
                    "Le dépôt ne rend pas son WAL, qui réduirait la perte : personne n'a été "
                    "promu. Relancez-le, ou ajoutez --without-archive."
                )
        received = assessment.read_candidate(cluster, plan.node).received
        optime = plan.keys.json("status").get("optime")
        left = data_loss.compute_bound(received, optime, plan.loss.until, ended=plan.loss.ended)
        console.print(f"  Perte possible désormais : {left}.")
    with steps.step(f"{plan.node} promu"):
        _refuse_living(cluster, plan.absent)
        standby.invalidate_slots_on_promotion(cluster, plan.node)
        election.appoint(cluster, plan.keys, plan.node, plan.left_out)
        standby.force_promotion(cluster, plan.node)
        readiness.wait_primary(cluster)
    if len({*plan.survivors} - {*plan.left_out}) == 1:
        dynamic_config.suspend_strict(cluster)
    with steps.step("Écriture par chaque entrée") as report:
        readiness.wait_commits(cluster, report)
        promote.wait_writable(cluster)
    console.print(f"{Patroni(cluster).require_leader()} est le primaire.")
    slots.check_invalidated(cluster.topology, plan.node)
