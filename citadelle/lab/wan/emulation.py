"""`invoke wan`: slow down, cut or restore the link between sites, and report its state.

The only state is an nftables table in each node's network namespace. Its comment describes the
impairment, and it disappears with the namespace. A slow link is applied at both ends, each of
which delays one direction; a cut is applied at one end and blocks both directions.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from enum import Enum
from typing import TypeVar

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps, console
from citadelle.clients import engine
from citadelle.clients.oneoff import namespace
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy.images import image_build
from citadelle.lab.wan import cross_site, delay_line, netem
from citadelle.lab.wan.cross_site import CLASS, TABLE, CrossSitePeers
from citadelle.lab.wan.link import Link, parse
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

T = TypeVar("T")
R = TypeVar("R")
# On two slow cores, more helper containers at a time would only wait for each other.
_WORKERS = 4
CLEARED = namespace.drop_table(TABLE)

CUT, NETEM, DELAY_LINE = "cut", "netem", "nfqueue"
COMMENT = re.compile(rf'table {TABLE} {{\n\s*comment "by=(\S+) site=([^\s"]*) ?([^"]*)"')
TOOLS = {
    NETEM: "par netem (noyau), dans chaque sens",
    DELAY_LINE: "par ligne à retard (NFQUEUE : le noyau n'a pas netem), dans chaque sens",
}


class Action(Enum):
    """An action of `invoke wan` other than slowing the link down."""

    SHOW = "show"
    CUT = "cut"
    OFF = "off"


def parse_options(  # noqa: PLR0913  # one argument per option
    latency: str, jitter: str, loss: str, rate: str, *, cut: bool, off: bool, site: str
) -> Link | Action:
    """Return the link settings or the action that the command's options ask for.

    Raises:
        CitadelleError: the options are invalid or contradict each other.
    """
    slow = any((latency, jitter, loss, rate))
    if slow + cut + off > 1:
        raise CitadelleError("--cut, --off, ou les options d'un lien lent : un seul des trois.")
    if site and not (slow or cut):
        raise CitadelleError("--site va avec --cut ou avec les options d'un lien lent.")
    if slow:
        return parse(latency, jitter, loss, rate)
    return Action.CUT if cut else Action.OFF if off else Action.SHOW


def run(cluster: Cluster, asked: Link | Action, site: str = "") -> None:
    """Apply the link settings or the action, then print the state of the link."""
    steps = Steps()
    if isinstance(asked, Link):
        with steps.step(f"Lien entre centres : {asked}"):
            slow(cluster, asked, site)
    elif asked is Action.CUT:
        with steps.step("Lien entre centres coupé"):
            cut(cluster, site)
    elif asked is Action.OFF:
        with steps.step("Lien entre centres rétabli"):
            off(cluster)
    show(observe(cluster))


def show(state: LinkState) -> None:
    """Print the current impairment, and the nodes where it is not fully applied."""
    if state.impairment is None:
        console.print("Rien en place : le lien entre centres est celui de la machine.")
        return
    console.print(state.impairment.title(state.topology))
    problems = state.problems()
    if problems:
        console.print("[red]Partiel[/] : relancez la même commande, ou « invoke wan --off ».")
    for problem in problems:
        console.print(f"  [red]✘[/] {problem}")


def cut(cluster: Cluster, site: str = "") -> Impairment:
    """Drop all traffic between a site (by default, each but the preferred one) and the others.

    This replaces any current impairment. Stopped nodes are skipped.

    Raises:
        CitadelleError: the site is unknown, or none of its nodes is running.
    """
    ends = cross_site.one_end(cluster.topology, cross_site.sites(cluster.topology, site))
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
            CLEARED + cross_site.drop_rules(cluster.topology, found, str(impairment)),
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
    ends = cross_site.both_ends(cluster.topology, cross_site.sites(cluster.topology, site))
    alive = _running(cluster)
    crossings = _require_running(cluster.topology, alive, ends)
    image = namespace.image(cluster.topology)
    has_netem = netem.available(image)
    if not has_netem:
        image_build.provide(cluster, "wan")
    impairment = Impairment(NETEM if has_netem else DELAY_LINE, site, str(link))
    _undo(cluster, image, _read_impairments(cluster.topology, image, alive))

    def delay(found: CrossSitePeers) -> None:
        if has_netem:
            _nft(
                cluster.topology,
                image,
                found.node,
                cross_site.class_rules(cluster.topology, found, str(impairment)),
            )
            netem.slow(cluster.topology, found.node, image, link, CLASS)
        else:
            rules = cross_site.mark_rules(cluster.topology, found, str(impairment))
            delay_line.start(cluster, found.node, link, rules)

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
    return LinkState(cluster.topology, seen, frozenset(delay_line.running(cluster)))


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
    lines = delay_line.nodes(cluster)
    found = [node for node, impairment in before.items() if impairment or node in lines]

    def restore(node: str) -> None:
        impairment = before[node]
        if impairment and impairment.tool == NETEM:
            netem.restore(cluster.topology, node, image, CLASS)
        _nft(cluster.topology, image, node, delay_line.CLEARED + ("" if node in keep else CLEARED))

    _in_parallel(restore, found)
    delay_line.remove(cluster)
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


@dataclass(frozen=True)
class Impairment:
    """An applied impairment: its method, its site (empty for the default) and its link settings."""

    tool: str
    site: str = ""
    link: str = ""

    def __str__(self) -> str:
        """Return the comment stored on the nftables table (128 bytes at most)."""
        return f"by={self.tool} site={self.site} {self.link}".rstrip()

    @classmethod
    def read(cls, ruleset: str) -> Impairment | None:
        """Parse the impairment from the output of `nft list ruleset`; None if there is none."""
        found = COMMENT.search(ruleset)
        return cls(*found.groups()) if found else None

    def title(self, topology: Topology) -> str:
        """Describe the impairment to the operator, in French."""
        sites = ", ".join(cross_site.sites(topology, self.site))
        if self.tool == CUT:
            return f"{sites} : coupé des autres centres, dans les deux sens."
        return f"{sites} : {self.link}, {TOOLS[self.tool]}."


@dataclass(frozen=True)
class LinkState:
    """The impairment found on each running node, and the nodes whose delay line is running."""

    topology: Topology
    seen: Mapping[str, Impairment | None]
    lines: frozenset[str]

    @property
    def impairment(self) -> Impairment | None:
        """The current impairment, or the first one if an interrupted command left several."""
        return next((impairment for impairment in self.seen.values() if impairment), None)

    def problems(self) -> list[str]:
        """Describe in French each node whose impairment is missing, different or not working."""
        impairment = self.impairment
        if impairment is None:
            return []
        return [
            problem
            for node in self._expected_nodes(impairment)
            if (problem := self._problem(node, impairment))
        ]

    def _expected_nodes(self, impairment: Impairment) -> list[str]:
        chosen = cross_site.sites(self.topology, impairment.site)
        both = cross_site.one_end if impairment.tool == CUT else cross_site.both_ends
        wanted = {found.node for found in both(self.topology, chosen)}
        return [n for n in self.topology.nodes if n in wanted or self.seen.get(n)]

    def _problem(self, node: str, impairment: Impairment) -> str:
        if node not in self.seen:
            return f"{node} : arrêté"
        if (found := self.seen[node]) is None:
            return f"{node} : rien (recréé ou redémarré depuis)"
        if found != impairment:
            return f"{node} : {found.title(self.topology)}"
        dead = found.tool == DELAY_LINE and node not in self.lines
        return f"{node} : ligne à retard morte, tout passe sans attendre" if dead else ""
