"""Explain why a cluster is unhealthy, in French, with the command that repairs each cause.

The evidence comes from the keys in etcd, the containers' logs, and queries on the primary.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from citadelle.clients.dcs import QUARANTINE, Keys
from citadelle.clients.etcd import Member
from citadelle.model.topology import Topology

# `up` writes this to /sync while it looks for the most advanced node, so that Patroni promotes
# none.
NOBODY = "(personne)"
PAUSED = "personne n'est promu, Patroni est en pause : « invoke patronictl --arguments resume »"
ETCD_LOST = "etcd a perdu ses données : « invoke up » le refait, et retrouve le primaire"


def causes(topology: Topology, keys: Keys) -> Iterator[str]:
    """Yield the problems recorded in etcd that need an operator."""
    if why := nobody_promoted(topology, keys):
        yield why
    yield from quarantined(topology, keys)
    for node in topology.pg:
        health = keys.json(f"health/{node}")
        if why := health.get("stalled", ""):
            yield f"{node} est bloqué, {why} : voyez sa machine, puis « invoke restart {node} »"
        if (why := health.get("locked", "")) and keys.texts.get("leader") == node:
            yield (
                f"{node} : les nouvelles connexions attendent un verrou, {why}. Attendez sa fin, "
                "ou terminez ce processus (docs/reparation.md)"
            )
        if why := health.get("refused", ""):
            yield (
                f"{node} n'ouvre plus de session ({why}) : il se répare seul ; sinon « invoke "
                f"node.rebuild {node} »"
            )
        if why := health.get("repair_blocked", ""):
            yield (
                f"{node} ne se répare pas seul : {why}. La cause levée, il reprend ; sinon "
                f"« invoke node.rebuild {node} »"
            )
        if keys.damaged(node):
            first = "« invoke switchover » et " if keys.texts.get("leader") == node else ""
            yield (
                f"{node} a des pages abîmées (sommes de contrôle fausses : "
                f"{health['checksum_failures']}) : vérifiez son disque, puis {first}"
                f"« invoke node.rebuild {node} » (docs/reparation.md)"
            )


def repairs(topology: Topology, keys: Keys) -> Iterator[str]:
    """Yield warnings on running self-repairs, cancelled statements and suspended strict mode."""
    suspended = keys.json("config").get("synchronous_mode_strict") is False
    if suspended and topology.settings.synchronous_strict == "oui":
        yield "SYNCHRONOUS_STRICT n'est pas en vigueur : « invoke up », dès qu'un réplica suit"
    for node in topology.pg:
        health = keys.json(f"health/{node}")
        if health.get("repair") and not health.get("repair_blocked"):
            yield f"{node} se répare seul : {health['repair']}"
        if what := health.get("cancelled"):
            yield (
                f"{node} : {what}, et bloquait toute nouvelle connexion. Il a été annulé : "
                "relancez-le à la fin de cette transaction"
            )


def lost_sites(topology: Topology, states: Mapping[str, str]) -> dict[str, list[str]]:
    """Return the sites whose PostgreSQL and etcd nodes are all down while another site runs."""
    sites: dict[str, list[str]] = {}
    for node in topology.nodes:
        sites.setdefault(topology.datacenter(node), []).append(node)
    down = ("exited", "dead", "paused", "unknown")
    lost = {
        name: nodes
        for name, nodes in sites.items()
        if {states[node] in down for node in nodes if node in (*topology.pg, *topology.etcd)}
        == {True}
    }
    alive = any(states[node] not in (*down, "absent") for node in (*topology.pg, *topology.etcd))
    return lost if alive else {}


def lost_site_advice(topology: Topology, name: str, leader: str | None, *, quorum: bool) -> str:
    """Return the advice for a lost site."""
    preferred, seen = name == topology.preferred_datacenter, f"le centre {name} ne répond plus"
    if leader:
        back = "après « invoke dr.promote », « invoke dr.failback » ; sinon " if preferred else ""
        return f"{seen} ; {leader} sert sans lui. À son retour : {back}« invoke up »"
    command = "dr.promote" if preferred and not quorum else "failover"
    return (
        f"{seen}, et personne n'écrit. S'il est perdu, « invoke {command} --plan » dit ce que "
        "coûterait de s'en passer ; sinon, rallumez-le (docs/deux-centres.md)"
    )


def quarantined(topology: Topology, keys: Keys) -> Iterator[str]:
    """Yield a message for each node that a forced failover put in quarantine."""
    for node in topology.pg:
        if QUARANTINE + node in keys.texts:
            yield (
                f"{node} est en quarantaine depuis « invoke failover » : il peut avoir des "
                f"écritures que le primaire n'a pas (docs/reparation.md). « invoke node.rebuild "
                f"{node} » les efface et le remet en service"
            )


def nobody_promoted(topology: Topology, keys: Keys) -> str:
    """Return why Patroni will promote no node; it is empty if there is or will be a primary."""
    if "leader" in keys.texts or not keys.complete:
        return ""
    if keys.json("config").get("pause"):
        return PAUSED
    if keys.complete == [NOBODY]:
        return ETCD_LOST
    allowed = (node for node in topology.pg if node in keys.complete and topology.priority(node))
    if any(keys.json(f"members/{node}").get("state") == "running" for node in allowed):
        return ""
    names = " ou ".join(keys.complete)
    return (
        f"personne n'est promu : seul {names} a toutes les écritures acquittées, et ne tourne pas. "
        "Relancez-le (« invoke up ») ; s'il est perdu, « invoke failover --plan » dit ce que "
        "coûterait la promotion d'un autre"
    )


def better_etcd_leader(topology: Topology, primary: str, members: Sequence[Member]) -> str | None:
    """Return the etcd member that should be leader: not remote, and not in the primary's rack.

    Return None if the current leader qualifies, or if no healthy member does.
    """
    leader = next((m.name for m in members if m.leader), None)
    voters = [m for m in members if m.healthy and not m.learner]
    fitting = [m.name for m in voters if _fits(topology, m.name, primary)]
    if leader is None or leader in fitting or not fitting:
        return None
    return fitting[0]


def _fits(topology: Topology, member: str, primary: str) -> bool:
    return not topology.is_remote(member) and not topology.share_rack(member, primary)
