"""Collects the state of the cluster from its components."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

from citadelle import pki
from citadelle.backup import backups, drilled, mirror, repository, vault
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration, quantity
from citadelle.base.workspace import SITE
from citadelle.clients import connect, dcs, engine, lag, pgbouncer
from citadelle.clients.etcd import Etcd
from citadelle.clients.haproxy import REFUSED_ADDRESS, REFUSED_ALL, Routing
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers, freshness
from citadelle.machines import hardening, survey, vip
from citadelle.model.cluster import Cluster
from citadelle.observe import diagnosis, fatal, primary
from citadelle.observe.operations import maintenance_state, upgrade_state
from citadelle.observe.snapshot import CLOSED, Status
from citadelle.pki import overlap
from citadelle.pki.site import service


def health(cluster: Cluster, looked: containers.Looked | None = None) -> Status:
    """Look at what :meth:`Status.problems` goes by, and at nothing else: whoever waits asks often.

    What does not answer is reported, not raised. ``looked``: what the engines have just said.
    """
    ca = pki.clients_file(cluster.home)
    shown = ca.relative_to(SITE) if ca.is_relative_to(SITE) else ca
    # First: who does not answer is not waited for again.
    found, silent = looked or containers.look(cluster)
    members, paused = Patroni(cluster).view()
    states = containers.words(cluster.topology, found, silent)
    leader = next((m.name for m in members if m.role == "leader"), None)
    starting = [m.name for m in members if m.state == "starting"]
    voters, state = Etcd(cluster).members(), None
    with suppress(CitadelleError):  # etcd's own problems are told
        state = maintenance_state.read(cluster) if any(one.healthy for one in voters) else None
    return Status(
        maintenance=state,
        topology=cluster.topology,
        causes=[*primary.awaited(cluster.topology, leader, starting)]
        if leader and starting
        else [],
        ca=str(shown),
        members=members,
        etcd=voters,
        containers=states,
        paused=paused,
        unstarted=containers.unstarted(cluster.topology, found),
        refusals=dict(
            _refusals(cluster, [p for p in cluster.pgbouncer if states[p] == "healthy"], leader)
        ),
        silent=silent,
        inspected=found,
        running=containers.images(cluster.topology, found),
    )


def observe(cluster: Cluster, seen: Status | None = None) -> Status:
    """Look at every component once; ``seen`` is its health, if the caller has it."""
    seen = seen or health(cluster)
    balancers = [b for b in cluster.haproxy if seen.containers[b] == "healthy"]
    poolers = [p for p in cluster.pgbouncer if seen.containers[p] == "healthy"]
    with ThreadPoolExecutor() as pool:
        kept = pool.submit(repository.observe, cluster.topology, seen.leader)
        seconds = pool.submit(lag.seconds, cluster.topology, seen.leader)
        packages = pool.submit(freshness.as_of, cluster.home, seen.running)
        held = pool.submit(_held, cluster, poolers)
        asked = [seen.leader] if seen.leader else []
        files = [pool.submit(primary.unreadable, cluster.topology, node) for node in asked]
        roles = [pool.submit(primary.expiring, cluster.topology, node) for node in asked]
        crowded = list(_crowded(cluster, balancers))
        holders = vip.holders(cluster.topology, seen.containers)
    saved = kept.result()
    try:
        keys = dcs.read(cluster)
        causes = [*diagnosis.causes(cluster.topology, keys)]
    except CitadelleError as error:  # silent members are among the problems already
        blank = "authentication is not enabled" in str(error)
        keys, causes = dcs.Keys(), [diagnosis.ETCD_LOST] if blank else []
    return replace(
        seen,
        seconds=seconds.result(),
        crowded=crowded,
        held=held.result(),
        expiry=pki.expiry(cluster),
        packages=packages.result(),
        watched=keys.below("succession/"),
        # Under an alarm, no key is written any more: they say nothing of now.
        causes=[
            *_failures(seen),
            *seen.causes,
            *(line for found in files for line in found.result()),
            *backups.damaged_nodes(cluster.topology, saved),
            *([] if any(member.alarm for member in seen.etcd) else causes),
            *filter(None, [vip.problem(cluster.topology, holders)]),
        ],
        vip_holders=holders,
        damaged=[
            node
            for node in cluster.pg
            if keys.damaged(node)
            or keys.json(f"health/{node}").get("refused")
            or (saved and node in saved.damaged_nodes)
        ],
        unkept=vault.advice(cluster.home),
        saved=saved,
        unfinished=[
            *diagnosis.repairs(cluster.topology, keys),
            *(line for found in roles for line in found.result()),
            *upgrade_state.warnings(cluster.home),
            *drilled.warnings(saved),
            *mirror.warnings(cluster.topology, saved),
            *overlap.unfinished(cluster.home),
            *service.unfinished(cluster.home),
            *pki.ageing(cluster),
        ],
    )


def _failures(seen: Status) -> Iterator[str]:
    """Yield the datacentres that are lost, and why components do not start."""
    quorum = any(member.healthy for member in seen.etcd)
    for name, nodes in diagnosis.lost_sites(seen.topology, seen.containers).items():
        if not (seen.leader and {*nodes} <= {*seen.drained}):
            yield diagnosis.lost_site(seen.topology, name, seen.leader, quorum=quorum)
    if seen.topology.several and seen.problems():
        answering = [one for one in seen.topology.machines if one.name not in seen.silent]
        with suppress(CitadelleError):
            for machine, facts in engine.each(answering, survey.facts_of).items():
                yield from (f"{machine.name} : {one}" for one in hardening.broken(facts))
    yield from fatal.causes(seen.topology, seen.containers, seen.inspected)


def _refusals(
    cluster: Cluster, poolers: Iterable[str], leader: str | None
) -> Iterator[tuple[str, str]]:
    """Yield the poolers that let no application in, and why; without a primary, all wait."""
    for pooler in poolers:
        if not pgbouncer.listens(cluster.topology, pooler):
            yield pooler, f"{CLOSED} (« invoke restart {pooler} »)"
        elif leader and (reason := connect.refused_by(cluster, pooler)):
            yield pooler, f"l'application n'entre pas ({reason})"


def _held(cluster: Cluster, poolers: Iterable[str]) -> list[str]:
    """Return which poolers have paused databases: a warning, since a switchover pauses them too."""
    found = []
    for pooler in poolers:
        # One that does not answer is among the problems already.
        with suppress(CitadelleError), pgbouncer.opened(cluster, pooler) as console:
            if names := pgbouncer.held(console):
                more = f" (et {quantity(len(names) - 1, 'autre')})" if len(names) > 1 else ""
                found.append(
                    f"{pooler} : la base {names[0]}{more} est en pause, ses clients attendent "
                    "(RESUME dans sa console : docs/alertes.md, PoolerEnPause)"
                )
    return found


def _crowded(cluster: Cluster, balancers: Iterable[str]) -> Iterator[str]:
    """Yield which load balancers refused applications lately, and what would let them in."""
    topology, routing = cluster.topology, Routing(cluster)
    bounds = {
        REFUSED_ADDRESS: f"une adresse en avait plus de {topology.direct_per_address}",
        REFUSED_ALL: f"il y en avait plus de {topology.direct_connections}",
    }
    for balancer in balancers:
        for kind, seconds in routing.refusals(balancer).items():
            yield (
                f"{balancer} a refusé des connexions directes il y a {duration(seconds)} : "
                f"{bounds[kind]} (« invoke logs --node {balancer} », {kind} ; PG_MAX_CONNECTIONS)"
            )
