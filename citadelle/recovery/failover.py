"""A forced promotion: etcd has its quorum, and all who had every acknowledged write are lost."""

from __future__ import annotations

import json
import time
from dataclasses import dataclass
from datetime import UTC, datetime

from citadelle.base import progress
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import dcs, engine
from citadelle.clients.etcd import Etcd
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.operate import diagnosis, election, lifecycle
from citadelle.operate.election import Position
from citadelle.recovery import data_loss, promote, sight

ADVICE = "Voir « invoke logs » ; personne n'a été promu."
# Read by docker/monitor/fetch-wal.
FETCH = "/run/patroni/fetch-wal-once"
# Twice wal_retrieve_retry_interval: by then PostgreSQL has asked for its next segment.
FETCH_SECONDS = 10


@dataclass(frozen=True)
class Plan:
    """Who would be promoted, and at what cost."""

    keys: dcs.Keys
    node: str
    survivors: dict[str, Position]
    absent: list[str]
    loss: data_loss.Bound

    @property
    def sentence(self) -> str:
        """What must be typed."""
        return f"promouvoir {self.node}, perte acceptée"


def prepare(cluster: Cluster) -> Plan:
    """Look, and change nothing; CitadelleError when no promotion has to be forced, or can be."""
    if not any(member.healthy for member in Etcd(cluster).members()):
        raise CitadelleError(
            "etcd ne sert pas : voir « invoke status » ; un centre perdu : « invoke dr.promote »."
        )
    keys = dcs.read(cluster)
    if leader := keys.texts.get("leader"):
        raise CitadelleError(
            f"{leader} tient le verrou : « invoke switchover » change de primaire sans perte. "
            f"S'il vient de mourir, son bail finit dans {cluster.settings.patroni_ttl} s au plus."
        )
    if not diagnosis.nobody_promoted(cluster.topology, keys):
        raise CitadelleError("Patroni peut promouvoir un nœud sans perte : voir « invoke status ».")
    running = [node for node in cluster.pg if not sight.remote(cluster, node).problem]
    absent = [node for node in cluster.pg if node not in running]
    _refuse_living(cluster, absent)
    if not running:
        raise CitadelleError("Aucun PostgreSQL ne répond : « invoke up », ou « invoke restore ».")
    found = election.positions(cluster, running, ADVICE)
    node = election.most_advanced(cluster.topology, found)
    ended = sight.stopped(cluster.topology, absent)
    has, optime = sight.remote(cluster, node).received, keys.json("status").get("optime")
    loss = data_loss.bound(has, optime, ended or datetime.now(UTC), ended=bool(ended))
    return Plan(keys, node, found, absent, loss)


def _refuse_living(cluster: Cluster, nodes: list[str]) -> None:
    for node in nodes:
        said, living = sight.answer(cluster, node)
        if living:
            raise CitadelleError(
                f"{node} peut encore écrire ({said}) : « invoke restart {node} », ou éteignez-le."
            )


def show(plan: Plan) -> None:
    """Print what was seen and what would be done."""
    grid = progress.table("Promotion forcée", "Nœud", "WAL rejoué", "Deviendrait")
    for node, position in sorted(plan.survivors.items()):
        grid.add_row(node, str(position), "primaire" if node == plan.node else "réplica")
    for node in plan.absent:
        grid.add_row(node, "ne répond pas", "en quarantaine, ses données gardées")
    console.print(grid)
    console.print(f"Perte possible : {plan.loss}. Le WAL déjà archivé sera d'abord rejoué.")


def run(cluster: Cluster, plan: Plan, steps: Steps) -> None:
    """Promote; nothing is if a primary has come back meanwhile."""
    if cluster.topology.backup:
        with steps.step(f"{plan.node} rejoue le WAL archivé"):
            _replay_archive(cluster, plan)
        has = sight.remote(cluster, plan.node).received
        optime = plan.keys.json("status").get("optime")
        left = data_loss.bound(has, optime, plan.loss.until, ended=plan.loss.ended)
        console.print(f"  Perte possible désormais : {left}.")
    with steps.step(f"{plan.node} promu"):
        _refuse_living(cluster, plan.absent)
        election.appoint(cluster, plan.keys, plan.node, plan.absent)
        lifecycle.wait_primary(cluster)
    if len(plan.survivors) == 1:
        lifecycle.suspend_strict(cluster)
    with steps.step("Écriture par chaque entrée"):
        promote.wait_entrances(cluster)
    console.print(f"{Patroni(cluster).require_leader()} est le primaire.")


def _replay_archive(cluster: Cluster, plan: Plan) -> None:
    container = cluster.topology.container(plan.node)
    ended = [int(row[0]) for row in json.loads(plan.keys.texts.get("history") or "[]")]
    timeline = max(plan.survivors[plan.node].timeline, max(ended, default=0) + 1)
    reached = set[Position]()
    try:
        while True:
            engine.execute(container, "sh", "-c", f"echo {timeline} > {FETCH}")
            time.sleep(FETCH_SECONDS)
            position = election.positions(cluster, [plan.node], ADVICE)[plan.node]
            if position in reached:
                return
            reached.add(position)
    finally:
        engine.execute(container, "rm", "-f", FETCH)
