"""Simulate an application on another machine: a container with a chosen address on `front`."""

from __future__ import annotations

import json
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

from citadelle.clients import connect
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from tests.confined import Confined

SCRIPT = Path(__file__).with_name("_query.py")
SECONDS = 60


@dataclass(frozen=True)
class Answer:
    """The row that the statement returned, or the error message."""

    row: list[str]
    refusal: str


def ask(
    cluster: Cluster,
    source: IPv4Address,
    node: str,
    port: int,
    statement: str,
    **changes: str,
) -> Answer:
    """Run one statement as the application, from ``source``, by a node's own address and name."""
    options: dict[str, Any] = connect.parameters(cluster, "rw")
    options |= {
        "host": node,
        "hostaddr": str(cluster.topology.address(node, "front")),
        "port": str(port),
    }
    options |= changes
    ca = (cluster.home.pki / "server" / "ca.crt").read_text()
    orders = {"options": options, "ca": ca, "sql": statement}
    places = (f"--ip={source}", "--tmpfs=/tmp:mode=1777")
    client = Confined(
        images.name(cluster.topology, "tools"), f"{cluster.name}_front", options=places
    )
    # The orders contain a password, so they go inside the script on standard input, not in argv.
    text = SCRIPT.read_text().replace("sys.argv[1]", repr(json.dumps(orders)))
    said = client.run("/opt/patroni/bin/python", "-", stdin=text.encode(), seconds=SECONDS)
    return Answer(**json.loads(said))
