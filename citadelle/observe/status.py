"""Collect the state of the cluster from its components."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from functools import partial

from citadelle import pki
from citadelle.backup import backups, dump_archives, mirror, repository, vault
from citadelle.backup import keys as backup_keys
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import duration, quantity
from citadelle.base.workspace import SITE
from citadelle.clients import connect, engine, etcd, pgbouncer, postgres
from citadelle.clients.etcd import Etcd
from citadelle.clients.haproxy import REFUSED_ADDRESS, REFUSED_ALL, Routing
from citadelle.clients.patroni import Patroni, PatroniState
from citadelle.databases import access
from citadelle.databases.imports import workers
from citadelle.deploy import containers, site_authorities
from citadelle.deploy.images import freshness
from citadelle.machines import survey, vip
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code, Finding, coded
from citadelle.model.validation import inventory_rules
from citadelle.observe import (
    absence,
    diagnosis,
    disks,
    drift,
    incidents,
    judgement,
    links,
    measured_disks,
    operations,
    probe,
)
from citadelle.observe.operations import maintenance_state
from citadelle.observe.snapshot import Status
from citadelle.pki import ca_rotation
from citadelle.pki.site import activation
from citadelle.shared.etcd_keys import SUCCESSION

# `observe` waits for this many readings at once.
READERS = 7
# The verdict on health depends on the primary's answer, so a busy one is asked again for this long.
BUSY_PRIMARY_SECONDS = 30
# A link that drops large packets gives these problems.
LINK_SYMPTOMS = (Code.NOT_REPLICATING, Code.ETCD_MEMBER, Code.CONTAINER_DOWN)


def health(cluster: Cluster, looked: containers.Observation | None = None) -> Status:
    """Collect only what :meth:`Status.problems` needs, since wait loops call this often.

    A component that does not answer is reported in the result, and raises nothing. ``looked`` is a
    recent inspection of the containers, if the caller has one.
    """
    ca = pki.clients_file(cluster.home)
    shown = ca.relative_to(SITE) if ca.is_relative_to(SITE) else ca
    # Inspect the containers first, so that later calls do not wait for an unreachable machine.
    found, silent = looked or containers.observe(cluster)
    states = containers.states(cluster.topology, found, silent)
    poolers = [pooler for pooler in cluster.pgbouncer if states[pooler] == "healthy"]
    with ThreadPoolExecutor(1 + len(poolers)) as pool:
        asked = pool.submit(_etcd_and_maintenance, cluster)
        members, paused = Patroni(cluster).view()
        leader = next((m.name for m in members if m.is_leader), None)
        refusals = [*filter(None, pool.map(partial(_refusal, cluster, leader), poolers))]
    voters, state = asked.result()
    starting = [m.name for m in members if m.state == PatroniState.STARTING]
    logins = [one for one in refusals if one.code is Code.POOLER_REFUSES_LOGIN]
    trouble = probe.application_trouble(cluster, leader) if logins and leader else None
    if trouble:  # the poolers are not at fault
        refusals = [one for one in refusals if one not in logins]
    return Status(
        maintenance=state,
        topology=cluster.topology,
        diagnosed=[*diagnosis.blocking_transactions(cluster.topology, leader, starting)]
        if leader and starting
        else [],
        ca=str(shown),
        members=members,
        etcd=voters,
        containers=states,
        paused=paused,
        unstarted=containers.failed_to_start(cluster.topology, found),
        refusals=refusals,
        application_trouble=trouble,
        silent=silent,
        inspected=found,
        running=containers.images(cluster.topology, found),
    )


def _etcd_and_maintenance(
    cluster: Cluster,
) -> tuple[list[etcd.Member], maintenance_state.Maintenance | None]:
    voters, state = Etcd(cluster).members(), None
    with ignoring(CitadelleError):  # etcd's problems are reported separately
        state = maintenance_state.read(cluster) if any(one.healthy for one in voters) else None
    return voters, state


def operations_in_progress(cluster: Cluster, seen: Status) -> list[operations.Operation]:
    """Return the unfinished operations; `observe` leaves them out, since waits call it often."""
    return operations.in_progress(cluster, seen.containers, seen.leader, seen.maintenance)


def observe(
    cluster: Cluster, seen: Status | None = None, changed: Future[drift.Runtime] | None = None
) -> Status:
    """Collect the full status; the caller may have run `health`, and started `drift.of_running`."""
    seen = seen or health(cluster)
    balancers = [balancer for balancer in cluster.haproxy if seen.containers[balancer] == "healthy"]
    running = [name for name, word in seen.containers.items() if word == "healthy"]
    with ThreadPoolExecutor(READERS) as pool:
        kept = pool.submit(repository.observe, cluster.topology, seen.leader)
        seconds = pool.submit(postgres.replica_lag, cluster.topology, seen.leader)
        packages = pool.submit(freshness.dates, cluster.home, seen.running, cluster.settings)
        changed = changed or pool.submit(drift.runtime, cluster.topology, running)
        nodes = [seen.leader] if seen.leader else []
        files = [pool.submit(diagnosis.unreadable_files, cluster.topology, node) for node in nodes]
        other_disks = pool.submit(measured_disks.findings, cluster, running)
        accounts = pool.submit(diagnosis.accounts, cluster.topology, seen.leader)
        imports = pool.submit(_stalled_imports, cluster, seen.leader)
        crowded = list(_refused_connections(cluster, balancers))
        holders = vip.holders(cluster.topology, seen.containers)
    saved = kept.result()
    runtime = changed.result()
    refused, expiring = accounts.result()
    try:
        keys = etcd.read_keys(cluster)
        causes = [*diagnosis.causes(cluster.topology, keys)]
    except CitadelleError as error:  # unreachable members are already reported
        blank = "authentication is not enabled" in str(error)
        keys = etcd.Keys()
        causes = [diagnosis.ETCD_LOST] if blank else []
    # A known cause, such as a locked catalog, is reported at once: the answer would wait for it.
    if refused is None and not causes:
        refused, expiring = diagnosis.accounts(cluster.topology, seen.leader, BUSY_PRIMARY_SECONDS)
    failures = [
        *_failures(seen),
        *seen.diagnosed,
        *(one for asked in files for one in asked.result()),
        *backups.damaged_nodes(cluster.topology, saved),
        # During an etcd alarm no key is updated, so the causes read from the keys are stale.
        *([] if any(member.alarm for member in seen.etcd) else causes),
        *coded(Code.VIRTUAL_ADDRESS, [vip.problem(cluster.topology, holders)]),
    ]
    status = replace(
        seen,
        seconds=seconds.result(),
        runtime_drift=runtime.drift,
        closed_databases=refused or {},
        packages=packages.result()[0],
        testing=packages.result()[1],
        watched=keys.below(SUCCESSION),
        diagnosed=failures,
        vip_holders=holders,
        last_failover=diagnosis.last_failover(keys),
        saved=saved,
    )
    cut = [*_cut_from_primary(runtime, seen.leader)] if seen.leader else []
    if cut or any(problem.code in LINK_SYMPTOMS for problem in status.problems()):
        faulty = links.problems(cluster.topology, seen.containers)
        status = replace(status, diagnosed=[*faulty, *failures])
    closed_entries = [*judgement.closing_drift(runtime.drift)] or cut
    # With any other problem, a closed endpoint would only be its symptom.
    if seen.leader and not (closed_entries or status.problems()):
        paused = [pooler.name for pooler in runtime.poolers if pooler.paused]
        closed_entries = probe.closed_entries(cluster, seen.leader, paused)
    found = [
        *_closed_databases(status, is_known=refused is not None),
        *closed_entries,
        *judgement.stalled_imports(imports.result()),
        *coded(Code.ABSENT_NODES, absence.stopped_services(cluster.topology, seen.silent)),
        *coded(Code.PLACEMENT, inventory_rules.warnings(cluster.topology)),
        *_paused_databases(runtime),
        *crowded,
        *_backups(cluster, status),
        *diagnosis.repairs(cluster.topology, keys),
        *incidents.findings(cluster.topology, keys),
        *disks.findings(cluster.topology, keys),
        *other_disks.result(),
        *expiring,
        *_certificates(cluster),
        *coded(Code.ABSENT_NODES, absence.notes(cluster.topology)),
        *coded(Code.VAULT, [*backup_keys.warnings(cluster, saved), vault.advice(cluster.home)]),
    ]
    return replace(status, diagnosed=[*status.diagnosed, *found])


def _closed_databases(seen: Status, *, is_known: bool) -> list[Finding]:
    if not is_known and not seen.problems():
        text = f"{seen.leader} n'a pas dit si les bases acceptent connexions et écritures"
        remedy = f"relancez, puis voyez « invoke logs --node {seen.leader} »"
        return [Finding(Code.CLOSED_DATABASE, text, remedy=remedy)]
    found = [*access.findings(seen.closed_databases)]
    # The catalog does not show every cause; nor is a database closed on purpose a problem.
    if (trouble := seen.application_trouble) and trouble.login_refused and not found:
        found.append(Finding(Code.CLOSED_DATABASE, f"{trouble.reason} (« invoke plan »)"))
    return found


def _backups(cluster: Cluster, seen: Status) -> Iterator[Finding]:
    topology = cluster.topology
    if not any(topology.machine(node).name in seen.silent for node in topology.backup):
        yield from coded(Code.BACKUPS, backups.warnings(topology, seen.saved))
    yield from coded(Code.RESTORE_DRILL, backups.drill_warnings(seen.saved))
    yield from coded(Code.DUMP_ARCHIVES, dump_archives.warnings(seen.saved))
    yield from coded(Code.BACKUP_COPIES, mirror.warnings(topology, seen.saved))


def _certificates(cluster: Cluster) -> list[Finding]:
    texts = [
        *ca_rotation.unfinished(cluster.home),
        *activation.unfinished(cluster.home),
        *pki.renewal_warnings(cluster),
        *site_authorities.problems(cluster).values(),
        pki.expiry(cluster),
    ]
    return coded(Code.CERTIFICATES, texts)


def _stalled_imports(cluster: Cluster, leader: str | None) -> list[str]:
    try:
        return workers.stalled(cluster.topology, leader) if leader else []
    except CitadelleError:  # a primary that does not answer is reported separately
        return []


def _failures(seen: Status) -> Iterator[Finding]:
    """Yield the lost sites, the machines' faults, and why containers do not start."""
    quorum = any(member.healthy for member in seen.etcd)
    for name, nodes in diagnosis.lost_sites(seen.topology, seen.containers).items():
        if not (seen.leader and {*nodes} <= {*seen.drained}):
            yield diagnosis.lost_site(seen.topology, name, seen.leader, quorum=quorum)
    if seen.topology.several and seen.problems():
        answering = [one for one in seen.topology.machines if one.name not in seen.silent]
        with ignoring(CitadelleError):
            for machine, facts in engine.each(answering, survey.facts_of).items():
                for fault in survey.network_problems(facts):
                    text = f"{machine.name} : {fault}"
                    yield Finding(Code.MACHINE_NETWORK, text, machine=machine.name)
    yield from diagnosis.startup_failures(seen.topology, seen.containers, seen.inspected)


def _refusal(cluster: Cluster, leader: str | None, pooler: str) -> Finding | None:
    """Return why a pooler accepts no application; a login needs a primary to be tried."""
    if not pgbouncer.listens(cluster.topology, pooler):
        text = f"{pooler} : son port est fermé (« invoke restart {pooler} »)"
        return Finding(Code.POOLER_CLOSED, text, pooler)
    if leader and (reason := connect.pooler_refusal(cluster, pooler)):
        text = f"{pooler} : l'application n'entre pas ({reason})"
        return Finding(Code.POOLER_REFUSES_LOGIN, text, pooler)
    return None


def _cut_from_primary(runtime: drift.Runtime, leader: str) -> Iterator[Finding]:
    """Yield the load balancers that have given up connecting to the primary."""
    for proxy in runtime.proxies:
        result = proxy.unreached(leader)
        if result and proxy.is_down(leader):
            text = f"{proxy.name} ne joint pas le primaire {leader} (contrôle de santé : {result})"
            remedy = "vérifiez le pare-feu et le réseau entre eux (docs/flux.md)"
            yield Finding(Code.CLOSED_ENTRY, text, proxy.name, remedy=remedy)


def _paused_databases(runtime: drift.Runtime) -> Iterator[Finding]:
    """Yield a warning for each pooler that a command is pausing; another pause is drift."""
    for pooler in runtime.poolers:
        if pooler.held and pooler.paused:
            names = pooler.paused
            more = f" (et {quantity(len(names) - 1, 'autre')})" if len(names) > 1 else ""
            text = (
                f"{pooler.name} : la base {names[0]}{more} est en pause, ses clients attendent la "
                "fin d'une commande en cours"
            )
            yield Finding(Code.WAITING_CLIENTS, text, pooler.name)


def _refused_connections(cluster: Cluster, balancers: Iterable[str]) -> Iterator[Finding]:
    """Yield the load balancers that recently refused connections, with the limit that was hit."""
    topology, routing = cluster.topology, Routing(cluster)
    bounds = {
        REFUSED_ADDRESS: f"une adresse en avait plus de {topology.direct_per_address}",
        REFUSED_ALL: f"il y en avait plus de {topology.direct_connections}",
    }
    for balancer in balancers:
        for kind, seconds in routing.refusals(balancer).items():
            text = (
                f"{balancer} a refusé des connexions directes il y a {duration(seconds)} : "
                f"{bounds[kind]} (« invoke logs --node {balancer} », {kind} ; PG_MAX_CONNECTIONS)"
            )
            yield Finding(Code.CONNECTIONS, text, balancer)
