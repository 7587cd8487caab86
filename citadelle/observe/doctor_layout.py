"""Propose changes to the placement of the nodes, and to the paths between them."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.model.finding import Code, Finding, Severity
from citadelle.observe.doctor_advice import Facts
from citadelle.observe.snapshot import Status

# A commit is on the primary and on one standby.
COPIES = 2


def unused_second_copy(status: Status) -> Iterator[Finding]:
    """Propose a remote replica as the second copy of each commit."""
    topology = status.topology
    streaming = (m.name for m in status.members if m.is_streaming and m.name in topology.pg)
    unused = [name for name in streaming if not topology.sync_priority(name)]
    is_alone = not any(member.is_sync_standby for member in status.members)
    has_no_spare = sum(bool(topology.sync_priority(node)) for node in topology.pg) <= COPIES
    if unused and (is_alone or has_no_spare) and topology.settings.synchronous_strict == "non":
        when = "Le primaire" if is_alone else "Dès qu'un nœud manque à son centre, le primaire"
        yield Finding(
            Code.SINGLE_COPY,
            f"{when} acquitte seul ses commits, alors que {unused[0]} le suit",
            unused[0],
            "Ce réplica distant peut en être la seconde copie ; chaque commit attendrait le lien.",
            "écrivez REMOTE_REPLICATION=secours dans .env, puis « invoke up » (docs/failover.md)",
            graded=Severity.URGENT if is_alone else Severity.NOTICE,
        )


def single_monitoring_site(status: Status) -> Iterator[Finding]:
    """Say which single loss would stop every alert."""
    topology = status.topology
    if not topology.several or not topology.watch:
        return
    first, *others = topology.watch
    site = topology.datacenter(first)
    other_sites = [name for name in topology.inventory.datacenters if name != site]
    where = f"un serveur de {other_sites[0]}" if other_sites else "un autre serveur"
    if not others:
        second = "watch2" if first == "watch1" else "watch1"
        yield Finding(
            Code.PLACEMENT,
            f"Si {topology.machine(first).name} s'arrête, plus aucune alerte ne part",
            first,
            f"{first} est le seul nœud de supervision, et ne peut pas signaler sa propre perte.",
            f"ajoutez {second} à {where} dans machines.yml, puis « invoke certs up » "
            "(docs/supervision.md)",
        )
    elif other_sites and topology.datacenter(others[0]) == site:
        yield Finding(
            Code.PLACEMENT,
            f"Si {site} est perdu, plus aucune alerte ne part",
            first,
            "Les deux nœuds de supervision y sont.",
            f"donnez {others[0]} à {where} dans machines.yml, puis « invoke certs up »",
            graded=Severity.NOTICE,
        )


def tunnelled(facts: Facts) -> Iterator[Finding]:
    """Propose the direct path from the poolers to PostgreSQL."""
    for row in facts["tunnelled"]:
        yield Finding(
            Code.TUNNELLED,
            "Entre les machines, les connexions de PgBouncer passent encore par le tunnel",
            reason="Le chemin direct évite trois passages par HAProxy à chaque requête.",
            remedy="mettez POOLED_PATH_BETWEEN_MACHINES=direct dans .env ; ouvrez le port "
            f"{row['port']} des PostgreSQL à {', '.join(row['machines'])} (« invoke flows » "
            "écrit les règles) ; puis « invoke up »",
        )


def single_entries(facts: Facts) -> Iterator[Finding]:
    """Say when the preferred datacentre's endpoints depend on one server."""
    rows = facts["single_entries"]
    if not rows:
        return
    places = " et ".join(f"{row['node']} (sur {row['server']})" for row in rows)
    additions = " et ".join(f"{row['new']} à {row['other']}" for row in rows)
    yield Finding(
        Code.PLACEMENT,
        f"Le centre préféré n'a qu'une entrée : {places}",
        reason="Après la perte de ce serveur, les requêtes passent par un autre centre, s'il a une "
        "entrée, et traversent alors deux fois le lien.",
        remedy=f"dans machines.yml, donnez {additions} ; ouvrez les flux (« invoke flows ») ; "
        "lancez « invoke certs up » ; puis donnez aux applications les adresses de "
        "« invoke db.show »",
    )
