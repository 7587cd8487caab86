"""Find the nodes that communicate across sites, and build nftables rules for that traffic."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff import namespace
from citadelle.model.topology import ATTACHED, Topology
from citadelle.model.topology.inventory import kind_of

# The networks between nodes. `front` is left out, because clients belong to no site of the cluster.
NETWORKS = ("dcs", "pg", "pool")
TABLE = "inet citadelle_wan"
# The firewall mark and the tc class of a packet to delay; "c17" stands for "citadelle".
MARK = "0xc17"
CLASS = "c17:1"


@dataclass(frozen=True)
class CrossSitePeers:
    """A node, and the peers that it reaches over the link between sites."""

    node: str
    peers: tuple[str, ...]


def sites(topology: Topology, site: str = "") -> tuple[str, ...]:
    """Return the sites whose link is impaired: the given one, or all but the preferred site.

    Raises:
        CitadelleError: the site is unknown, or the selected sites have no node.
    """
    known = topology.inventory.datacenters
    if site and site not in known:
        raise CitadelleError(f"--site : « {site} » inconnu ({', '.join(known)}).")
    found = (site,) if site else tuple(s for s in known if s != topology.preferred_datacenter)
    if not any(topology.datacenter(node) in found for node in topology.nodes):
        raise CitadelleError(
            f"Aucun nœud hors de {topology.preferred_datacenter} : il n'y a pas de lien entre "
            "centres (voir machines.yml)."
        )
    return found


def one_end(topology: Topology, chosen: Sequence[str]) -> list[CrossSitePeers]:
    """Return the nodes of these sites only: dropping packets at one end cuts the link."""
    return [
        found for found in both_ends(topology, chosen) if topology.datacenter(found.node) in chosen
    ]


def both_ends(topology: Topology, chosen: Sequence[str]) -> list[CrossSitePeers]:
    """Return the nodes at both ends of the link, since each end delays only one direction."""
    found = (CrossSitePeers(node, _peers(topology, node, chosen)) for node in topology.nodes)
    return [crossing for crossing in found if crossing.peers]


def _peers(topology: Topology, node: str, chosen: Sequence[str]) -> tuple[str, ...]:
    here = topology.datacenter(node)
    return tuple(
        peer
        for peer in topology.nodes
        if topology.datacenter(peer) != here
        and (here in chosen or topology.datacenter(peer) in chosen)
        and _networks(node) & _networks(peer)
    )


def _networks(node: str) -> set[str]:
    return set(NETWORKS) & set(ATTACHED[kind_of(node)])


def drop_rules(topology: Topology, crossing: CrossSitePeers, comment: str) -> str:
    """Return rules that silently drop all packets to and from the peers."""
    peers = _addresses(topology, crossing)
    rules = [f"ip saddr {peers} drop"], [f"ip daddr {peers} drop"]
    return namespace.table(TABLE, *rules, comment)


def mark_rules(topology: Topology, crossing: CrossSitePeers, comment: str) -> str:
    """Return rules that mark the packets from the peers for the delay line."""
    rules = [f"ip saddr {_addresses(topology, crossing)} meta mark set {MARK}"]
    return namespace.table(TABLE, rules, [], comment)


def class_rules(topology: Topology, crossing: CrossSitePeers, comment: str) -> str:
    """Return rules that put the packets to the peers in the tc class that netem delays."""
    rules = [f"ip daddr {_addresses(topology, crossing)} meta priority set {CLASS}"]
    return namespace.table(TABLE, [], rules, comment)


def _addresses(topology: Topology, crossing: CrossSitePeers) -> str:
    return namespace.addresses(topology, crossing.peers, NETWORKS)
