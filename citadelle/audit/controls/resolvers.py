"""Outside servers given by name: where each filter leads now, and who may ask the DNS."""

from __future__ import annotations

import re
from collections.abc import Iterator

from citadelle.audit.control import Finding
from citadelle.audit.reads import everywhere, inside, inside_command, judged
from citadelle.machines import dns
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names

TABLE = ("nft", "list", "table", "inet", "citadelle_noms")
# By another account than the resolver's; the filter refuses it at once.
ASK = dns.LOOKUP


def followed(cluster: Cluster) -> Finding:
    """Judge the addresses that each name has in the kernel, then try the DNS as a service would."""
    found = {one.name: servers for one, servers in dns_names.resolving(cluster.topology).items()}
    if not found:
        return Finding(True, "aucun nom DNS : que des adresses", "invoke flows")
    seen: dict[str, None] = {}

    def faults(container: str) -> Iterator[str]:
        rules = inside(cluster, container, *TABLE)
        for number, server in enumerate(found[container]):
            if not (addresses := elements(rules, number)):
                yield f"{server.name} n'a pas d'adresse (« invoke logs --node {container} »)"
            for address in addresses:
                if not dns_names.is_allowed(cluster.settings, address):
                    yield f"{server.name} mène à {address}"
            seen[f"{server.name}:{server.port} → {', '.join(addresses)}"] = None
        if inside(cluster, container, "sh", "-c", ASK, "ask", found[container][0].name).strip():
            yield "un autre compte que celui du résolveur interroge le DNS"

    wrong = everywhere(found, faults)
    return judged(wrong, "\n".join(seen), inside_command(cluster, next(iter(found)), *TABLE))


def elements(rules: str, number: int) -> list[str]:
    """Return the addresses of a server in nft's listing (docker/pod/resolver.py)."""
    body = re.search(rf"set adresses{number} \{{([^}}]*)\}}", rules)
    return re.findall(r"\d+(?:\.\d+){3}", body[1]) if body else []
