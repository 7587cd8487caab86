"""Validate the inventory, on one machine or several: refuse contradictions and warn of risks.

The first datacentre of ``machines.yml`` is the preferred one; the others are remote.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address
from pathlib import PurePath

from citadelle.base.workspace import PGDG_KEYS
from citadelle.model.network.flows import published
from citadelle.model.settings import preload, tuning
from citadelle.model.topology import PUBLISHED, Topology, address_share
from citadelle.model.topology.inventory import KINDS, TITLES, Node, kind_of, refusal
from citadelle.model.validation import catalog_rules, doubts

# etcd needs a majority, so an even number costs a machine and tolerates no more failures. More than
# five members or nine PostgreSQL nodes are untested; each kind has ten addresses (FIRST_HOST).
ALLOWED = {"etcd": (1, 3, 5), "pg": range(2, 10), "haproxy": range(1, 9), "pgbouncer": range(1, 9)}
ALLOWED |= {"backup": range(2), "watch": range(3)}
# Port 5000 needs this many direct connections: a migration, a dump with four jobs, a LISTEN.
DIRECT_MINIMUM = 10
# This many datacentres are always allowed; beyond it, each needs an etcd member.
FEW_DATACENTERS = 3


def errors(topology: Topology) -> Iterator[str]:
    """Yield, in French, each error with its line and its reason."""
    if problems := [p for rule in COUNTED for p in rule(topology)]:
        yield from problems
        return
    for rule in REFUSED:
        yield from rule(topology)
    if len(topology.machines) > 1:
        yield from _multi_machine_errors(topology)
    yield from _virtual_address_errors(topology)


def warnings(topology: Topology) -> Iterator[str]:
    """Yield, in French, the allowed choices that have a cost the operator must know."""
    for rule in WARNED:
        yield from rule(topology)


def _at(topology: Topology, kind: str, site: str) -> list[Node]:
    """Return the nodes of one kind in one datacentre."""
    return [node for node in topology.inventory.of(kind) if node.datacenter == site]


def _preferred_pg(topology: Topology) -> list[Node]:
    """Return the PostgreSQL nodes of the preferred datacentre."""
    return _at(topology, "pg", topology.preferred_datacenter)


def _remote_pg(topology: Topology) -> list[Node]:
    """Return the PostgreSQL nodes of the other datacentres."""
    return [node for node in topology.inventory.of("pg") if topology.is_remote(node.name)]


def _failover_candidates(topology: Topology) -> list[Node]:
    """Return the automatic failover candidates: possibly synchronous, with a priority above 0."""
    asynchronous = topology.settings.remote_replication == "asynchrone"
    eligible = (
        _preferred_pg(topology)
        if asynchronous
        else [*_preferred_pg(topology), *_remote_pg(topology)]
    )
    return [node for node in eligible if node.priority]


def _names(nodes: Sequence[Node]) -> str:
    return ", ".join(node.name for node in nodes)


def _majority(topology: Topology) -> int:
    return len(topology.etcd) // 2 + 1


def _numbers_are_allowed(topology: Topology) -> Iterator[str]:
    for kind in KINDS:
        nodes, allowed = topology.inventory.of(kind), ALLOWED[kind]
        if len(nodes) not in allowed:
            wanted = "1, 3 ou 5" if kind == "etcd" else f"de {allowed[0]} à {allowed[-1]}"
            line = nodes[-1].line if nodes else topology.inventory.machines[0].line
            yield refusal(line, f"{len(nodes)} {TITLES[kind]}, il en faut {wanted}")


def _ports_suffice(topology: Topology) -> Iterator[str]:
    """Each node of a kind on one machine needs its own port in each list of published ports."""
    for variable, kind in PUBLISHED.values():
        ports = getattr(topology.settings, variable)
        for machine in topology.inventory.machines:
            nodes = [n for n in topology.inventory.of(kind) if n.machine == machine.name]
            if len(nodes) > len(ports):
                yield (
                    f".env : {variable.upper()} a {len(ports)} ports pour {len(nodes)} "
                    f"{TITLES[kind]} sur {machine.name} : ajoutez-en"
                )


def _sites_are_used(topology: Topology) -> Iterator[str]:
    sites, line = topology.inventory.datacenters, topology.inventory.line
    most = max(FEW_DATACENTERS, len(topology.etcd))
    for site, count in Counter(sites).items():
        if count > 1:
            yield refusal(line, f"datacenters nomme {site} {count} fois")
    if len(sites) > most:
        text = f"datacenters compte {len(sites)} centres, {most} au plus"
        yield refusal(line, f"{text} : il n'y a que {len(topology.etcd)} membres d'etcd")
    used = {node.datacenter for node in topology.inventory.nodes}
    for site in dict.fromkeys(site for site in sites if site not in used):
        yield refusal(line, f"datacenters nomme {site}, où aucun nœud ne se trouve : retirez-le")


def _quorum_is_not_remote(topology: Topology) -> Iterator[str]:
    """A remote site that holds the majority stops the preferred one when the link breaks."""
    for site in dict.fromkeys(topology.inventory.datacenters[1:]):
        members = _at(topology, "etcd", site)
        if len(members) >= _majority(topology):
            count = f"{len(members)} sur {len(topology.etcd)}, {_names(members)}"
            yield refusal(
                members[-1].line,
                f"{site} a la majorité d'etcd ({count}) : la perte de ce site ou du lien "
                f"arrêterait {topology.preferred_datacenter}",
            )


def _no_synchronous_standby(topology: Topology) -> bool:
    return (
        len(_preferred_pg(topology)) == 1 and topology.settings.remote_replication == "asynchrone"
    )


def _preferred_datacenter_has_a_pair(topology: Topology) -> Iterator[str]:
    """Without a second node there, no synchronous standby exists unless the remote may be one."""
    site, line = topology.preferred_datacenter, topology.inventory.of("pg")[0].line
    if not _preferred_pg(topology):
        text = f"aucun PostgreSQL dans {site}, le centre préféré, où vit le primaire"
        yield refusal(line, text)
    elif _no_synchronous_standby(topology):
        yield refusal(
            line,
            f"un seul PostgreSQL dans {site} : placez-y un second ou REMOTE_REPLICATION=synchrone "
            "dans .env, sinon aucun réplica ne peut être synchrone",
        )


def _priorities_follow_the_synchronous_set(topology: Topology) -> Iterator[str]:
    """Only a synchronous standby is promoted, so priorities that favour another one mislead."""
    here = _preferred_pg(topology)
    everyone = topology.inventory.of("pg")
    candidates = _failover_candidates(topology)
    replication = topology.settings.remote_replication
    line = everyone[-1].line
    if not any(node.priority for node in everyone):
        yield refusal(line, f"priority de {_names(everyone)} : 0, personne ne serait jamais promu")
    elif here and not any(node.priority for node in here):
        yield refusal(
            here[-1].line,
            f"aucun nœud de {topology.preferred_datacenter} n'est promouvable (priority: 0) : le "
            "primaire finirait dans un autre centre, sans retour",
        )
    elif len(candidates) == 1 and not _no_synchronous_standby(topology):
        yield refusal(
            line,
            f"seul {candidates[0].name} est promouvable parmi les nœuds synchrones : personne ne "
            f"prendrait sa suite (priority: 0, REMOTE_REPLICATION={replication})",
        )
    yield from _remote_ranks_below(topology)


def _remote_ranks_below(topology: Topology) -> Iterator[str]:
    ranked = [node for node in _preferred_pg(topology) if node.priority]
    if not ranked:
        return
    lowest = min(ranked, key=lambda node: node.priority)
    for node in _remote_pg(topology):
        if node.priority >= lowest.priority:
            yield refusal(
                node.line,
                f"priority de {node.name} = {node.priority} ({node.datacenter}) doit être "
                f"inférieure à celle de {lowest.name} = {lowest.priority} ({lowest.datacenter}) : "
                "le centre préféré passe d'abord",
            )


def _direct_connections_suffice(topology: Topology) -> Iterator[str]:
    """Direct connections must suffice, and one client address must not take them all."""
    s, direct = topology.settings, topology.direct_connections
    if direct < DIRECT_MINIMUM:
        yield (
            f".env : PG_MAX_CONNECTIONS = {s.pg_max_connections} laisse {max(direct, 0)} "
            "connexions directes, une fois les PgBouncer servis : augmentez-le de "
            f"{DIRECT_MINIMUM - direct}, ou baissez PGBOUNCER_POOL_SIZE"
        )
    elif s.haproxy_clients_per_address > (share := address_share(direct)):
        yield (
            f".env : HAPROXY_CLIENTS_PER_ADDRESS = {s.haproxy_clients_per_address} dépasse "
            f"{share}, les trois quarts des {direct} connexions directes (PG_MAX_CONNECTIONS, "
            "moins celles des PgBouncer) : baissez-le, ou augmentez PG_MAX_CONNECTIONS"
        )


def _disks_are_not_nested(topology: Topology) -> Iterator[str]:
    """Refuse a disk mounted inside another, where it would be taken for unrelated data."""
    disks = [(node, path) for node in topology.inventory.nodes for _, path in node.disks]
    for node, path in disks:
        for outer in sorted({path for other, path in disks if other.machine == node.machine}):
            if path.startswith(f"{outer}/"):
                yield refusal(node.line, f"{node.name} : {path} est dans {outer}, un autre disque")


def _alertmanager_ports_differ(topology: Topology) -> Iterator[str]:
    s = topology.settings
    if len(topology.watch) > 1 and s.alerts_port == s.alerts_peer_port:
        yield f".env : ALERTS_PORT et ALERTS_PEER_PORT = {s.alerts_port} : changez l'un des deux"


def _single_points(topology: Topology) -> Iterator[str]:
    for kind in ("etcd", "haproxy", "pgbouncer"):
        if len(topology.of(kind)) == 1:
            yield f"un seul {TITLES[kind]} : sa panne, ou sa mise à jour, coupe un service"


def _quorum_survives_elsewhere(topology: Topology) -> Iterator[str]:
    for site in topology.inventory.datacenters[1:]:
        if _at(topology, "pg", site) and not _at(topology, "etcd", site):
            yield (
                f"{site} a un PostgreSQL et aucun etcd : après la perte de "
                f"{topology.preferred_datacenter}, il n'y resterait aucune copie d'etcd"
            )


def _takeover_needs_one_witness(topology: Topology) -> Iterator[str]:
    """`invoke dr.promote` can only rebuild the quorum from a single surviving etcd member."""
    preferred = topology.preferred_datacenter
    away = [node for node in topology.inventory.of("etcd") if node.datacenter != preferred]
    if 1 < len(away) < _majority(topology):
        yield (
            f"{len(away)} membres d'etcd hors de {preferred}, sans la majorité : après sa perte, "
            "« invoke dr.promote » ne saurait refaire le quorum que d'un seul"
        )


def _third_site_decides(topology: Topology) -> Iterator[str]:
    preferred, replication = topology.preferred_datacenter, topology.settings.remote_replication
    if len(topology.inventory.datacenters) < FEW_DATACENTERS:
        return
    if len(_at(topology, "etcd", preferred)) >= _majority(topology):
        yield (
            f"trois centres, mais {preferred} a la majorité d'etcd : sa perte arrête tout "
            "comme avec deux centres ; un etcd par centre la rend supportable"
        )
    elif replication != "synchrone":
        yield (
            f"trois centres et REMOTE_REPLICATION={replication} : à la perte de "
            f"{preferred}, etcd survit mais personne n'est promu sans un humain"
        )
    elif len(_remote_pg(topology)) == 1 and topology.settings.synchronous_strict == "oui":
        yield (
            f"trois centres et un seul PostgreSQL hors de {preferred} : à la perte de {preferred}, "
            "il est promu, mais ses commits attendent un réplica ; ajoutez-en un hors de "
            f"{preferred}, ou écrivez SYNCHRONOUS_STRICT=non"
        )


def _preferred_datacenter_alone_takes_over(topology: Topology) -> Iterator[str]:
    eligible = [node for node in _preferred_pg(topology) if node.priority]
    if len(eligible) == 1 and len(_failover_candidates(topology)) > 1:
        yield (
            f"{eligible[0].name} est seul promouvable dans {topology.preferred_datacenter} : à sa "
            "première panne, le primaire passe dans un autre centre"
        )


def _endpoints_are_in_each_site(topology: Topology) -> Iterator[str]:
    sites = topology.inventory.datacenters
    for kind in ("haproxy", "pgbouncer"):
        for site in sites:
            if _at(topology, "pg", site) and not _at(topology, kind, site):
                yield (
                    f"{site} a un PostgreSQL et aucun {TITLES[kind]} : ses clients passent par "
                    "un autre centre, et n'ont plus d'entrée si celui-ci est perdu"
                )
    for site in sites:
        if _at(topology, "pgbouncer", site) and not _at(topology, "haproxy", site):
            yield f"{site} a un PgBouncer et aucun HAProxy : chaque requête fait un détour"


def _synchronous_link_costs(topology: Topology) -> Iterator[str]:
    if _remote_pg(topology) and topology.settings.remote_replication == "synchrone":
        yield (
            "REMOTE_REPLICATION=synchrone : chaque commit attend le lien entre les centres, et une "
            "dizaine de secondes quand il se rompt"
        )


def _pgdg_key_is_kept(topology: Topology) -> Iterator[str]:
    key = topology.settings.pgdg_key
    if key and not (len(PurePath(key).parts) == 1 and PurePath(key).match(PGDG_KEYS)):
        yield (
            f"PGDG_KEY = {key} : ni le coffre ni git ne gardent ce fichier. Placez-le à côté de "
            f".env sous un nom en {PGDG_KEYS}, et écrivez ce nom dans PGDG_KEY"
        )


# These rules run first, because the others assume that they pass.
COUNTED = (_numbers_are_allowed, _ports_suffice)
REFUSED = (
    _sites_are_used,
    _quorum_is_not_remote,
    _preferred_datacenter_has_a_pair,
    _priorities_follow_the_synchronous_set,
    _direct_connections_suffice,
    _disks_are_not_nested,
    _alertmanager_ports_differ,
)
WARNED = (
    _single_points,
    _quorum_survives_elsewhere,
    _takeover_needs_one_witness,
    _third_site_decides,
    _preferred_datacenter_alone_takes_over,
    _endpoints_are_in_each_site,
    _synchronous_link_costs,
    lambda topology: tuning.memory_warnings(topology.settings),
    lambda topology: preload.warnings(topology.settings),
    _pgdg_key_is_kept,
    lambda topology: catalog_rules.too_many(topology.settings),
    lambda topology: doubts.warnings(topology.settings),
)


def _multi_machine_errors(topology: Topology) -> Iterator[str]:
    """Yield the errors that only an inventory of several machines can have."""
    yield from _machines_are_distinct(topology)
    yield from _ports_are_distinct(topology)


def _virtual_address_errors(topology: Topology) -> Iterator[str]:
    """Yield the reasons why VIRTUAL_ADDRESS could not fail over between two machines."""
    if (wanted := topology.settings.virtual_address) is None:
        return
    start = f".env : VIRTUAL_ADDRESS = {wanted}"
    known = {machine.address: machine.name for machine in topology.machines if machine.address}
    if not topology.several:
        yield (
            f"{start} demande plusieurs machines (docs/production.md) ; sur une seule, BIND_ADDRESS"
        )
    elif topology.vip in known:
        yield f"{start} est l'adresse de {known[topology.vip]} : prenez-en une libre"
    elif wanted.ip in topology.settings.subnet:
        yield f"{start} est dans SUBNET : prenez-la dans le réseau des machines"
    elif not any(IPv4Address(address) in wanted.network for address in known):
        yield f"{start} est hors du réseau des machines ({', '.join(known)})"
    elif len(topology.vip_nodes) <= 1:
        able = ", ".join(topology.machine(node).name for node in topology.vip_nodes) or "aucune"
        yield (
            f"{start} : il faut dans {wanted.network} deux machines qui aient chacune un HAProxy "
            f"et un PgBouncer (machines.yml : {able})"
        )


def _machines_are_distinct(topology: Topology) -> Iterator[str]:
    """Each machine needs its own SSH destination and address, and at most one node of a kind."""
    inventory = topology.inventory
    seen: dict[str, str] = {}
    by_ssh: dict[str, str] = {}
    for machine in inventory.machines:
        if first := by_ssh.get(machine.ssh):
            same = f"même « ssh » que {first}" if machine.ssh else f"sans « ssh », comme {first}"
            yield refusal(machine.line, f"{machine.name} : {same}, ce serait la même machine")
        by_ssh[machine.ssh] = machine.name
        if not machine.address:
            yield refusal(machine.line, f"{machine.name} : address manque, les autres l'emploient")
        elif first := seen.get(machine.address):
            yield refusal(machine.line, f"{machine.name} a l'adresse de {first}")
        seen[machine.address] = machine.name
        for kind in KINDS:
            both = [node for node in inventory.of(kind) if node.machine == machine.name]
            if len(both) > 1:
                names = ", ".join(node.name for node in both)
                text = f"{names} sur {machine.name} mourraient ensemble : un {TITLES[kind]}"
                yield refusal(both[-1].line, f"{text} par machine")


def _ports_are_distinct(topology: Topology) -> Iterator[str]:
    """All the nodes of a machine are published on its one address, so their ports must differ."""
    for machine in topology.inventory.machines:
        own = (node.name for node in topology.inventory.nodes if node.machine == machine.name)
        seen: dict[int, str] = {}
        kinds = dict.fromkeys(map(kind_of, own))
        for name in (port for kind in kinds for port in published(topology, kind)):
            number = int(getattr(topology.settings, name.lower()))
            if first := seen.get(number):
                yield f".env : {first} et {name} = {number}, tous deux publiés par {machine.name}"
            seen[number] = name
