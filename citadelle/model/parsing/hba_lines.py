"""Parse PG_HBA_EXTRA, the rules that an operator adds to pg_hba.conf.

A rule must require TLS and strong authentication (PostgreSQL 17 manual, 20.1 and 20.3).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable
from ipaddress import IPv4Address, IPv4Network

# These are keywords of pg_hba.conf or of GRANT, so they cannot be names.
KEYWORDS = frozenset(
    {"all", "none", "public", "replication", "sameuser", "samerole", "samegroup"}
    | {"current_role", "current_user", "session_user"}
)
# These names need no quotes in pg_hba.conf; a leading plus means the members of a group.
NAME = re.compile(r"\+?\w[\w.@$-]{0,62}")
METHODS = ("scram-sha-256", "cert", "reject")
OPTIONS = ("clientcert=verify-ca", "clientcert=verify-full")


def parse(value: str) -> tuple[str, ...]:
    """Parse semicolon-separated rules; raise ValueError, in French, for a weak or invalid one."""
    found = (" ".join(line.split()) for line in value.split(";"))
    return tuple(_line(line) for line in found if line)


def for_balancers(
    lines: Iterable[str], poolers: Collection[IPv4Address], balancers: Collection[IPv4Address]
) -> list[str]:
    """Return each rule that covers a pooler, rewritten for the load balancers' addresses.

    PostgreSQL sees a pooler at one of those when its connection skips the tunnel. A load balancer
    must not get in by itself, so these rules always ask for a certificate.
    """
    found = []
    for line in lines:
        kind, databases, users, network, method, *options = line.split(" ")
        if network != "all" and not any(pooler in IPv4Network(network) for pooler in poolers):
            continue
        if not options and method != "reject":
            options = ["clientcert=verify-full" if method == "cert" else "clientcert=verify-ca"]
        found += [
            " ".join([kind, databases, users, f"{address}/32", method, *options])
            for address in balancers
        ]
    return found


def without_bridge(
    lines: Iterable[str], bridge_within: Callable[[list[str]], IPv4Address | None]
) -> list[str]:
    """Return the rules, with the bridge's address cut out of each network that admits it.

    A `reject` of that address would also hide the later rules, which may admit it on purpose.
    """
    found = []
    for line in lines:
        kind, databases, users, network, method, *options = line.split(" ")
        bridge = None if method == "reject" else bridge_within([network])
        if bridge is None:
            found.append(line)
            continue
        for part in sorted(IPv4Network(network).address_exclude(IPv4Network(bridge))):
            found.append(" ".join([kind, databases, users, str(part), method, *options]))
    return found


def _line(line: str) -> str:
    words = line.split(" ")
    if len(words) < 5 or words[0] != "hostssl":  # noqa: PLR2004  # the columns of pg_hba.conf
        raise ValueError(f"« {line} » : attendu « hostssl BASE UTILISATEUR RÉSEAU MÉTHODE »")
    _, databases, users, network, method, *options = words
    if method not in METHODS:
        raise ValueError(f"« {line} » : méthode refusée (choix : {', '.join(METHODS)})")
    for name in (*databases.split(","), *users.split(",")):
        if name == "all" and (method == "reject" or name not in users.split(",")):
            continue
        if name in KEYWORDS or not NAME.fullmatch(name):
            raise ValueError(f"« {line} » : « {name} » refusé, nommez bases et rôles")
    _options(line, method, options)
    if network != "all" or method != "reject":
        # PostgreSQL would expect a netmask column after an address without a prefix length.
        words[3] = str(_client_network(line, network))
    return " ".join(words)


def _options(line: str, method: str, options: Collection[str]) -> None:
    if unknown := set(options) - set(OPTIONS):
        raise ValueError(f"« {line} » : option refusée « {unknown.pop()} »")
    # PostgreSQL would refuse the whole file, at its next start too (parse_hba_auth_opt in hba.c).
    if method == "cert" and "clientcert=verify-ca" in options:
        raise ValueError(f"« {line} » : « cert » vérifie le nom, donc clientcert=verify-full")


def _client_network(line: str, network: str) -> IPv4Network:
    try:
        found = IPv4Network(network)
    except ValueError:
        raise ValueError(f"« {line} » : « {network} » n'est pas un réseau IPv4") from None
    if found.overlaps(IPv4Network("127.0.0.0/8")):
        raise ValueError(f"« {line} » : la boucle locale n'est pas un réseau de clients")
    return found
