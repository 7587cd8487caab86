"""Slow down, cut or restore the link between sites."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, namespace
from citadelle.clients.confined import owned
from citadelle.lab.wan import crossing, line, netem
from citadelle.lab.wan.crossing import CLASS, TABLE, CrossSitePeers
from citadelle.lab.wan.link import Link
from citadelle.lab.wan.state import DELAY_LINE, NETEM, Impairment, LinkState
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

T = TypeVar("T")
R = TypeVar("R")
# On two slow cores, more helper containers at a time would only wait for each other.
_WORKERS = 4
CLEARED = namespace.drop_table(TABLE)


def cut(cluster: Cluster, site: str = "") -> Impairment:
    """Drop all traffic between a site (by default, each but the preferred one) and the others.

    This replaces any current impairment. Stopped nodes are skipped.

    Raises:
        CitadelleError: the site is unknown, or none of its nodes is running.
    """
    ends = crossing.one_end(cluster.topology, crossing.sites(cluster.topology, site))
    alive = _running(cluster)
    crossings = _require_running(cluster.topology, alive, ends)
    image = namespace.image(cluster.topology)
    before = _read_impairments(cluster.topology, image, alive)
    impairment = Impairment("cut", site)

    def drop(found: CrossSitePeers) -> None:
        # The table is replaced in one transaction, so no packet gets through in between.
        _nft(
            cluster.topology,
            image,
            found.node,
            CLEARED + crossing.drop_rules(cluster.topology, found, str(impairment)),
        )

    _in_parallel(drop, crossings)
    _undo(cluster, image, before, keep={found.node for found in crossings})
    return impairment


def slow(cluster: Cluster, link: Link, site: str = "") -> Impairment:
    """Slow both directions between a site (by default, each but the preferred) and the others.

    This uses netem if the kernel has it and delay lines otherwise; the result says which. It
    replaces any current impairment. Stopped nodes are skipped.

    Raises:
        CitadelleError: the site is unknown, no node is running, or an image is missing.
    """
    ends = crossing.both_ends(cluster.topology, crossing.sites(cluster.topology, site))
    alive = _running(cluster)
    crossings = _require_running(cluster.topology, alive, ends)
    image = namespace.image(cluster.topology)
    has_netem = netem.available(image)
    if not has_netem:
        line.require_image(cluster.topology)
    impairment = Impairment(NETEM if has_netem else DELAY_LINE, site, str(link))
    _undo(cluster, image, _read_impairments(cluster.topology, image, alive))

    def delay(found: CrossSitePeers) -> None:
        if has_netem:
            _nft(
                cluster.topology,
                image,
                found.node,
                crossing.class_rules(cluster.topology, found, str(impairment)),
            )
            netem.slow(cluster.topology, found.node, image, link, CLASS)
        else:
            rules = crossing.mark_rules(cluster.topology, found, str(impairment))
            line.start(cluster, found.node, link, rules)

    _in_parallel(delay, crossings)
    return impairment


def off(cluster: Cluster) -> list[str]:
    """Remove every impairment, even a partial one, and return the nodes that had one."""
    alive = _running(cluster)
    image = namespace.image(cluster.topology) if alive else ""
    return _undo(cluster, image, _read_impairments(cluster.topology, image, alive))


def observe(cluster: Cluster) -> LinkState:
    """Return the impairment of each running node, and which delay lines are running."""
    alive = _running(cluster)
    seen = (
        _read_impairments(cluster.topology, namespace.image(cluster.topology), alive)
        if alive
        else {}
    )
    return LinkState(cluster.topology, seen, frozenset(line.running(cluster)))


def _read_impairments(
    topology: Topology, image: str, nodes: Iterable[str]
) -> dict[str, Impairment | None]:
    def read(node: str) -> Impairment | None:
        container = namespace.owner(topology, node)
        return Impairment.read(namespace.run(container, image, "nft", "list", "ruleset", "inet"))

    wanted = sorted(nodes)
    return dict(zip(wanted, _in_parallel(read, wanted), strict=True))


def _undo(
    cluster: Cluster,
    image: str,
    before: Mapping[str, Impairment | None],
    keep: Collection[str] = (),
) -> list[str]:
    """Remove the impairments, except the tables of ``keep``; return the nodes that had one.

    A delay line without a table is left by an interrupted command, and is removed too.
    """
    lines = line.nodes(cluster)
    found = [node for node, impairment in before.items() if impairment or node in lines]

    def restore(node: str) -> None:
        impairment = before[node]
        if impairment and impairment.tool == NETEM:
            netem.restore(cluster.topology, node, image, CLASS)
        _nft(cluster.topology, image, node, line.CLEARED + ("" if node in keep else CLEARED))

    _in_parallel(restore, found)
    line.remove(cluster)
    return sorted({*found, *lines})


def _running(cluster: Cluster) -> set[str]:
    """Return the nodes whose network namespace exists."""
    found = engine.containers.find(*owned(cluster, "container"))
    names = {c.name for c in found if c.running}
    return {
        node for node in cluster.topology.nodes if namespace.owner(cluster.topology, node) in names
    }


def _require_running(
    topology: Topology, alive: set[str], wanted: list[CrossSitePeers]
) -> list[CrossSitePeers]:
    found = [crossing for crossing in wanted if crossing.node in alive]
    if not found:
        raise CitadelleError(
            f"Aucun nœud de « {topology.settings.cluster_name} » en marche au bout du lien : "
            "lancez « invoke up »."
        )
    return found


def _nft(topology: Topology, image: str, node: str, text: str) -> None:
    container = namespace.owner(topology, node)
    namespace.run(container, image, "nft", "--file", "-", stdin=text)


def _in_parallel(action: Callable[[T], R], items: Iterable[T]) -> list[R]:
    """Apply an action to the items in parallel; raise the first failure after the workers end."""
    with ThreadPoolExecutor(_WORKERS) as pool:
        return list(pool.map(action, items))
