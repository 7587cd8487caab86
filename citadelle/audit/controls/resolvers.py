"""Check the packet filters of the containers that reach an external server by its DNS name."""

from __future__ import annotations

import re
from collections.abc import Iterator

from citadelle.audit.control import Finding
from citadelle.audit.reads import conclude, inside, inside_command, on_each
from citadelle.machines import dns
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names

LIST_DNS_TABLE = ("nft", "list", "table", "inet", "citadelle_noms")


def _dns_egress(cluster: Cluster) -> Finding:
    """Check the addresses that the filter allows for each DNS name, and who may query the DNS."""
    found = {one.name: servers for one, servers in dns_names.resolving(cluster.topology).items()}
    if not found:
        return Finding(True, "aucun nom DNS : que des adresses", "invoke flows")
    seen: dict[str, None] = {}

    def faults(container: str) -> Iterator[str]:
        rules = inside(cluster, container, *LIST_DNS_TABLE)
        for number, server in enumerate(found[container]):
            if not (addresses := _set_addresses(rules, number)):
                yield f"{server.name} n'a pas d'adresse (« invoke logs --node {container} »)"
            for address in addresses:
                if not dns_names.is_allowed(cluster.settings, address):
                    yield f"{server.name} mène à {address}"
            seen[f"{server.name}:{server.port} → {', '.join(addresses)}"] = None
        # This lookup does not run as the resolver's user, so the filter must refuse it at once.
        if inside(
            cluster, container, "sh", "-c", dns.LOOKUP, "ask", found[container][0].name
        ).strip():
            yield "un autre compte que celui du résolveur interroge le DNS"

    wrong = on_each(found, faults)
    return conclude(
        wrong, "\n".join(seen), inside_command(cluster, next(iter(found)), *LIST_DNS_TABLE)
    )


def _set_addresses(rules: str, number: int) -> list[str]:
    """Return a server's addresses from nft's listing (see docker/pod/resolver.py)."""
    body = re.search(rf"set adresses{number} \{{([^}}]*)\}}", rules)
    return re.findall(r"\d+(?:\.\d+){3}", body[1]) if body else []
