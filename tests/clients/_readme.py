"""Extract the connection examples of docs/connexion.md and point them at a test's servers."""

from __future__ import annotations

import re
from dataclasses import dataclass

from citadelle.base.workspace import ROOT
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.clients import _plain

BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
# The page's examples use the PgBouncer ports of .env.example.
PORTS = ("6432", "6442")


def example(what: str) -> str:
    """Return the page's only block in language ``what``, or only code line with that prefix."""
    blocks = BLOCK.findall((ROOT / "docs" / "connexion.md").read_text(encoding="utf-8"))
    lines = [line for _, block in blocks for line in block.splitlines()]
    found = [block for language, block in blocks if language == what]
    [only] = found or [line for line in lines if line.startswith(what)]
    return str(only)


@dataclass(frozen=True)
class Place:
    """A host, the two ports of a service, and the suffix of the database name."""

    host: str
    ports: tuple[int, int]
    suffix: str = ""


def entrance(topology: Topology, service: str) -> Place:
    """Return the published ports of a service."""
    service, mark, entry = service.partition("_")
    first, second = (point for point in topology.endpoints if point.service == service)
    return Place(first.host, (first.port, second.port), mark + entry)


def plain(server: _plain.Plain) -> Place:
    """Return the stock server's address, with its port given twice."""
    return Place(server.address, (_plain.PORT, _plain.PORT))


def adapt(text: str, cluster: Cluster, place: Place, ca: str) -> str:
    """Rewrite an example with this cluster's names and this endpoint's ports."""
    s = cluster.settings
    values = {
        **dict(zip(PORTS, map(str, place.ports), strict=True)),
        "127.0.0.1": place.host,
        "app_owner": s.app_user,
        "build/pki/server/ca.crt": ca,
    }
    words = re.compile("|".join(map(re.escape, values)))
    text = words.sub(lambda found: values[found[0]], text)
    return re.sub(r'(?<=[/="])app_session(?=[?;"])', s.app_database + place.suffix, text)
