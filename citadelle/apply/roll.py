"""Every node restarted or replaced, one after another; pooled clients only wait a moment.

etcd (its leader last), the replicas (the remote first), the primary once a switchover made it
one, the load balancers, the poolers. The cluster is healthy before each node; the first that
does not come back stops everything, the others untouched.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from citadelle import pki
from citadelle.apply import etcd_leader, lifecycle, recreate, reload, switchover
from citadelle.apply.node_restart import DRAIN_SECONDS, Roll, restart
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console, plain
from citadelle.clients.patroni import Patroni
from citadelle.databases import collations
from citadelle.deploy import compose
from citadelle.model import inventory
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from citadelle.observe.status import Status

# A replica replays what it missed, a container's health has a period of 3 s.
BACK_SECONDS = 240
# What may differ between two `build/compose.env` while old and new nodes work together.
ROLLING = ("IMAGE_TAG", "PG_SUFFIX", "PG_MEMORY_MB", "PG_PROCESSES", "ORIGIN", compose.FILTERS)
SECRETS = compose.INTERNAL_SECRETS
REMEMBERED_PLANES = {compose.remembered_authority(plane): plane for plane in inventory.PLANES}


def run(
    cluster: Cluster,
    node: str = "",
    drain_seconds: float = DRAIN_SECONDS,
    *,
    changed: bool = False,
) -> Roll:
    """Apply what is pending and restart the rest, on one node or on all.

    With ``changed``, nodes for which nothing is pending are left alone.

    Raises:
        CitadelleError: before anything is touched when the cluster is not healthy or the change
            is not one for nodes one by one; later, naming what did not come back.
    """
    roll = Roll(cluster, Steps(), drain_seconds)
    with roll.steps.step("Cluster sain, changements possibles nœud par nœud"):
        if node:
            lifecycle.require_known(cluster.topology, node)
        seen = require(cluster, complete=False)
        nodes = [node] if node else order(seen)
    lifecycle.install(cluster, roll.steps)
    lifecycle.install_postgres(cluster, roll.steps)
    recreate.remove_former(cluster)
    if seen.new_containers:
        with roll.steps.step(f"{', '.join(seen.new_containers)} : démarrage"):
            recreate.apply(cluster, seen.new_containers)
        _wait_back(roll, "Cluster sain avec eux")
    with roll.steps.step("Configuration partagée"):
        # PostgreSQL takes some of it at its start only (max_connections).
        lifecycle.share_configuration(cluster)
    if changed:
        waiting = recreate.outdated(cluster)
        nodes = [name for name in nodes if waiting & {*cluster.topology.services(name)}]
    if nodes:
        # Images may have taken minutes.
        healthy(cluster)
    _renew_each(roll, nodes)
    for name in Patroni(cluster).pending_restart():
        if node in ("", name):
            # A standby may not have less than its primary: what shrinks takes it a second start.
            renew(roll, name)
        else:
            roll.notes.append(f"{name} attend un redémarrage : « invoke roll --node {name} ».")
    with roll.steps.step("Comptes"):
        lifecycle.settle(cluster)
        reload.pg_hba(cluster.topology, cluster.pg)
    etcd_leader.keep_apart(cluster, roll.steps)
    # Once every PostgreSQL has the same libraries.
    if not node or not recreate.outdated(cluster) & {*cluster.pg}:
        collations.ensure(collations.on_primary(cluster), roll.steps)
    return roll


def _renew_each(roll: Roll, nodes: Sequence[str]) -> None:
    """Stop at the first that does not come back, and name those that were not touched."""
    for done, name in enumerate(nodes):
        try:
            renew(roll, name)
        except CitadelleError as error:
            untouched = ", ".join(nodes[done + 1 :]) or "aucun"
            raise CitadelleError(
                f"{name} : {error}\nArrêt ici ; nœuds pas touchés : {untouched}."
            ) from None


def require(cluster: Cluster, but: Collection[str] = (), *, complete: bool = True) -> Status:
    """Return what the cluster is; CitadelleError unless it and what is pending allow a roll.

    ``but`` are problems that what follows will cure; with ``complete`` false, so are containers
    that this version adds to nodes.
    """
    # First: under new ports, a healthy cluster would look dead.
    _refuse_wide_changes(cluster)
    return healthy(cluster, but, complete=complete)


def order(seen: Status) -> list[str]:
    """Return every node in the order of a roll, from what the cluster is now."""
    topology = seen.topology
    chief = {m.name: m.leader for m in seen.etcd}
    role = {m.name: m.role for m in seen.members}

    def rank(node: str) -> tuple[bool, bool, bool]:
        # The synchronous standby just before the primary: it is where the primary goes.
        return role[node] == "leader", role[node] == "sync_standby", not topology.is_remote(node)

    return [
        *sorted(topology.etcd, key=lambda name: chief[name]),
        *sorted(topology.pg, key=rank),
        *topology.haproxy,
        *topology.pgbouncer,
        *topology.backup,
        *topology.watch,
    ]


def renew(roll: Roll, name: str) -> None:
    """Restart or replace one node of a healthy cluster, and wait until it is healthy again.

    That the cluster is healthy, the caller has seen, or the node before has left it so.
    """
    if Patroni(roll.cluster).leader() == name:
        outcome = switchover.run(roll.cluster, roll.steps)
        roll.notes += [outcome.problem] if outcome.problem else []
        _wait_back(roll, f"{name} devenu réplica")
    restart(roll, name)
    _wait_back(roll, f"{name} de retour, cluster sain")


def healthy(cluster: Cluster, but: Collection[str] = (), *, complete: bool = True) -> Status:
    """Return what the cluster is; CitadelleError when it has other problems than ``but``."""
    seen = status.health(cluster)
    found = seen.problems(() if complete else seen.new_containers)
    if problems := [problem for problem in found if problem not in but]:
        raise CitadelleError(f"Cluster pas sain, rien de plus n'est touché : {'; '.join(problems)}")
    return seen


def _wait_back(roll: Roll, title: str) -> None:
    with roll.steps.step(title):
        lifecycle.wait_healthy(roll.cluster, BACK_SECONDS)


def _rolls(cluster: Cluster, name: str, before: str) -> bool:
    """Tell whether old and new nodes work together although this is not the same for both.

    An authority gives way to another one, and is still trusted (`invoke rotate`); a container's
    account is new with this version of the project.
    """
    plane = REMEMBERED_PLANES.get(name)
    given_way = plane is not None and pki.trusts(cluster.home, plane, before)
    return name in ROLLING or given_way or (name.startswith("UID_") and not before)


def _refuse_wide_changes(cluster: Cluster) -> None:
    """Ports, addresses, authority, secrets: an old and a new node could not work together."""
    wanted = compose.wanted(cluster)
    # Another workstation has none yet.
    current = compose.read_env(compose.ensure(cluster))
    # A cluster brought up by an earlier version did not remember all of it.
    remembered = compose.remembered(cluster.topology, pki.authorities(cluster.home)).keys()
    wide = sorted(
        name
        for name in wanted.keys() - (remembered - current.keys())
        if wanted[name] != current.get(name) and not _rolls(cluster, name, current.get(name, ""))
    )
    if wide:
        shown = ", ".join("un mot de passe interne" if n == SECRETS else n for n in wide)
        raise CitadelleError(
            f"Pas nœud par nœud : {shown} change pour tout le cluster à la fois. "
            "« invoke up » l'applique, avec une coupure."
        )


def show(roll: Roll) -> None:
    """Print the total and what clients may have noticed."""
    total = sum(seconds for _, seconds in roll.steps.durations)
    console.print(f"Tous les nœuds demandés sont passés, en {total:.0f} s.")
    for note in roll.notes:
        console.print(f"[yellow]![/] {plain(note)}")
