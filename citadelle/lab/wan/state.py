"""The state of the link between sites, read back from each node's network namespace."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from citadelle.lab.wan import crossing
from citadelle.lab.wan.crossing import TABLE
from citadelle.model.topology import Topology

CUT, NETEM, DELAY_LINE = "cut", "netem", "nfqueue"
COMMENT = re.compile(rf'table {TABLE} {{\n\s*comment "by=(\S+) site=([^\s"]*) ?([^"]*)"')
TOOLS = {
    NETEM: "par netem (noyau), dans chaque sens",
    DELAY_LINE: "par ligne à retard (NFQUEUE : le noyau n'a pas netem), dans chaque sens",
}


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
        sites = ", ".join(crossing.sites(topology, self.site))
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
        chosen = crossing.sites(self.topology, impairment.site)
        both = crossing.one_end if impairment.tool == CUT else crossing.both_ends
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
