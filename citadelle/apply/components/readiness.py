"""Wait for a cluster to be ready: its primary, replicas, endpoints, virtual IP and health."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import psycopg

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, warn
from citadelle.base.waiting import wait_progressing, wait_until
from citadelle.clients import connect, etcd
from citadelle.clients.patroni import COMMITS_BLOCKED, GO_ALONE, Patroni, PatroniRole
from citadelle.deploy import containers
from citadelle.machines import vip
from citadelle.model.cluster import Cluster
from citadelle.model.finding import joined
from citadelle.observe import diagnosis, node_progress, probe, routes, status, translate
from citadelle.shared.etcd_keys import QUARANTINE

# These timeouts are sized for a machine with two slow cores.
PRIMARY_SECONDS = 180
REPLICAS_SECONDS = 240
ENDPOINTS_SECONDS = 60
HEALTH_SECONDS = 120

# A VRRP election takes two seconds, and a busy machine needs ten to start a container.
VIP_SECONDS = 60


def wait_primary(cluster: Cluster, seconds: float = PRIMARY_SECONDS) -> None:
    """Wait until a node serves as the primary."""
    patroni = Patroni(cluster)

    def missing() -> str | None:
        return None if patroni.leader() else _states(patroni)

    marks = partial(node_progress.markers, cluster.topology)
    wait_progressing(missing, marks, "Primaire", seconds, "« invoke status » dit pourquoi.")


def wait_commits(cluster: Cluster, report: Callable[[str], None] = lambda _: None) -> None:
    """Wait until the primary can acknowledge a commit, which in strict mode needs a standby."""
    patroni = Patroni(cluster)

    def missing() -> str | None:
        leader = patroni.require_leader()
        if not patroni.configuration(leader).get("synchronous_mode_strict"):
            return None
        senders = patroni.state(leader).get("replication", [])
        if any(sender["sync_state"] == "sync" for sender in senders):
            return None
        quarantined = etcd.read_keys(cluster).below(QUARANTINE)
        if not set(cluster.topology.present(cluster.pg)) - {leader, *quarantined}:
            raise CitadelleError(f"{leader} est seul, et {COMMITS_BLOCKED}.")
        states = _states(patroni)
        report(states)
        return states

    advice = (
        "« invoke status » dit ce qui retient chaque réplica. Pour écrire sans eux, avec une seule "
        f"copie : « {GO_ALONE} »."
    )
    with _unless_a_node_cannot_start(cluster, missing) as condition:
        node_progress.wait(
            cluster, condition, "Seconde copie des commits", REPLICAS_SECONDS, advice
        )


def wait_replicas(cluster: Cluster, report: Callable[[str], None] = lambda _: None) -> None:
    """Wait until every replica streams, one of them synchronously; report their progress."""
    patroni = Patroni(cluster)
    advice = (
        "« invoke status » dit ce qui retient chaque réplica. S'il doit rester en panne, "
        "« invoke up --without NŒUD » se passe de lui."
    )

    def missing() -> str | None:
        found = _unready(patroni)
        report(found or "")
        return found

    with _unless_a_node_cannot_start(cluster, missing) as condition:
        node_progress.wait(cluster, condition, "Réplicas", REPLICAS_SECONDS, advice)


@contextmanager
def _unless_a_node_cannot_start(
    cluster: Cluster, missing: Callable[[], str | None]
) -> Iterator[Callable[[], str | None]]:
    """Yield a condition that also ends on a refused setting, which is then raised as an error."""
    topology = cluster.topology
    refusals: list[str] = []

    def condition() -> str | None:
        if (state := missing()) is None:
            return None
        with ignoring(CitadelleError):  # the wait goes on without etcd
            keys = etcd.read_keys(cluster)
            for node in topology.present(topology.pg):
                if refusal := diagnosis.refused_setting(topology, keys, node):
                    refusals.append(f"{refusal} ; relancez ensuite.")
        return None if refusals else state

    yield condition
    if refusals:
        raise CitadelleError("\n".join(refusals))


def _unready(patroni: Patroni) -> str | None:
    """Return the state of the nodes unless every replica streams, one of them synchronously."""
    members = patroni.members()
    present = patroni.topology.present(patroni.topology.pg)
    streaming = sum(m.is_streaming and patroni.topology.is_present(m.name) for m in members)
    synchronous = any(m.is_sync_standby for m in members) or not _expects_standby(patroni)
    return None if streaming == len(present) - 1 and synchronous else _states(patroni)


def _expects_standby(patroni: Patroni) -> bool:
    """Tell whether a present replica may be synchronous, by the tags with which it runs."""
    topology = patroni.topology
    if not topology.lacks_postgresql:
        return True
    states = [patroni.state(node) for node in topology.present(topology.pg)]
    replicas = [state for state in states if state.get("role") != PatroniRole.PRIMARY]
    return any(state.get("tags", {}).get("sync_priority") for state in replicas)


def _states(patroni: Patroni) -> str:
    members = patroni.members()
    return (
        ", ".join(f"{m.name} {translate.role(m.role)}, {translate.state(m.state)}" for m in members)
        or "aucun nœud ne répond"
    )


def wait_settled(cluster: Cluster) -> None:
    """Wait until a primary serves, the replicas stream, and every endpoint leads to them."""
    wait_primary(cluster)
    wait_replicas(cluster)
    wait_endpoints(cluster)


def probe_title(trouble: str) -> str:
    """Return the title of the step that runs `wait_endpoints`."""
    if trouble:
        return "Écriture et lecture par HAProxy, avec le compte de la supervision"
    return "Écriture et lecture par chaque entrée"


def wait_endpoints(cluster: Cluster, trouble: str = "") -> None:
    """Wait until a row written through each read-write endpoint can be read through the others.

    If the application has its own ``trouble``, or turns out to have, HAProxy is tried without it.
    """
    closed: list[str] = []

    def missing() -> str | None:
        nonlocal trouble
        try:
            if trouble:
                connect.monitoring_round_trip(cluster)
            else:
                connect.round_trip(cluster)
        except (psycopg.Error, CitadelleError) as error:
            if leader := Patroni(cluster).leader():
                closed.extend(routes.closed_to(cluster.topology, leader))
                own = None if trouble else probe.application_trouble(cluster, leader)
                if own:
                    trouble = own.reason
                    return missing()
            return None if closed else str(error).strip().splitlines()[0]
        return None

    wait_until(missing, "Écriture puis lecture", ENDPOINTS_SECONDS, "Voir « invoke status ».")
    if closed:  # waiting would not reopen them
        raise CitadelleError("\n  ".join(["Des clients n'arrivent pas à PostgreSQL :", *closed]))
    if trouble:
        text = f"Les entrées n'ont pas été essayées avec {cluster.settings.app_user} : {trouble}."
        warn(text)


def wait_healthy(cluster: Cluster, seconds: float = HEALTH_SECONDS) -> None:
    """Wait until the cluster's status reports no obstacle."""

    def missing() -> str | None:
        return joined(status.health(cluster).obstacles()) or None

    advice = "Voir « invoke status » et « invoke logs »."
    # No progress marks here: a caller that starts a clone follows it with `wait_replicas`.
    with _unless_a_node_cannot_start(cluster, missing) as condition:
        wait_progressing(condition, set, "Cluster sain", seconds, advice)


def wait_vip(cluster: Cluster, steps: Steps) -> None:
    """Wait until a write through the virtual IP address succeeds, if the cluster has one."""
    topology = cluster.topology
    if not topology.present(topology.vip_nodes):
        return
    alone = {"host": topology.vip, "port": cluster.settings.pgbouncer_port}

    def missing() -> str | None:
        if problem := vip.problem(topology, vip.holders(topology, containers.health(cluster))):
            return problem
        try:
            with connect.open_logged(connect.parameters(cluster, "pooled") | alone) as connection:
                connection.execute(connect.WRITE)
        except psycopg.Error as error:
            # A refusal of the application proves as well that the address leads to a pooler.
            leader = Patroni(cluster).leader() if "FATAL:" in str(error) else None
            if not (leader and probe.application_trouble(cluster, leader)):
                return str(error).strip().splitlines()[0]
        return None

    advice = "Ce poste doit la joindre comme une application : voir docs/adresse-virtuelle.md."
    with steps.step(f"Écriture par l'adresse virtuelle {topology.vip}"):
        wait_until(missing, "Adresse virtuelle", VIP_SECONDS, advice)
