"""Keep the packet filter up to date with the addresses of servers that are given by DNS name.

``load`` makes the table, ``once`` asks the DNS once, ``follow`` for ever. OUTSIDE_NAMES says what
(citadelle/model/network/dns_names.py). The table is apart from the container's own, which may be
loaded again, and marks the packets that may leave.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import time
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any

from citadelle.shared.name_resolution import ENGINE_RESOLVER, MARK, RESOLVER_UID

TABLE = "inet citadelle_noms"
ALLOW = f"meta mark set {MARK} accept"
ASK_SECONDS = 10
# How long open connections may still use an address that the DNS no longer gives: some servers
# answer with a few of their addresses at a time.
GRACE_SECONDS = 60
# The C library reads the answer, without any capability; `dns` leaves /etc/hosts out.
LOOKUP = ("setpriv", "--inh-caps=-all", "getent", "--service=dns", "ahostsv4")
# Docker's resolver waits 4 s for each of its servers, three at most.
PATIENCE = {"RES_OPTIONS": "timeout:10 attempts:1"}


@dataclass
class Server:
    """One name and port; ``seen`` is when the DNS last gave each address.

    With ``keep_open``, a connection outlives its address in the DNS.
    """

    number: int
    name: str
    port: int
    virtual: str
    relay: int
    keep_open: bool = False
    seen: dict[IPv4Address, float] = field(default_factory=dict)
    loaded: str = ""
    said: str = ""

    @property
    def match(self) -> str:
        """The connections that are meant for it, before their translation."""
        where = f"ct original ip daddr {self.virtual} " if self.virtual else ""
        return f"meta l4proto tcp {where}ct original proto-dst {self.relay or self.port}"

    def rules(self, addresses: list[IPv4Address], now: float) -> str:
        """Take an answer; return the commands that send new connections to each address in turn."""
        recent = {one: at for one, at in self.seen.items() if now - at < GRACE_SECONDS}
        self.seen = recent | dict.fromkeys(addresses, now)
        turns = ", ".join(f"{turn} : {one}" for turn, one in enumerate(addresses))
        target = f"numgen inc mod {len(addresses)} map {{ {turns} }}"
        chain, kept = f"{TABLE} serveur{self.number}", f"{TABLE} adresses{self.number}"
        return (
            f"flush chain {chain}\n"
            f"add rule {chain} meta l4proto tcp "
            f"dnat ip to {target if addresses[1:] else addresses[0]} : {self.port}\n"
            f"flush set {kept}\n"
            f"add element {kept} {{ {', '.join(map(str, sorted(self.seen)))} }}\n"
        )

    def say(self, words: str) -> None:
        """Print a message unless it repeats the last one."""
        if words != self.said:
            self.said = words
            sys.stdout.write(f"DNS : {self.name} : {words}\n")
            sys.stdout.flush()


def table(servers: list[Server], dns: list[str], nameservers: list[str]) -> str:
    """Return the initial table, which has no address and allows only the resolver's queries."""
    asked = f"ip daddr {{ {', '.join(dns)} }} " if dns else ""
    engine = f"ct original ip daddr {ENGINE_RESOLVER}"
    chains = {
        "appel": "type nat hook output priority -100;",
        "relais": "type nat hook prerouting priority -100;",
        "sortie": "type filter hook output priority -10;",
        "passage": "type filter hook forward priority -10;",
    }
    lines = [
        f"add table {TABLE}",
        *(f"add chain {TABLE} {name} {{ {hook} }}" for name, hook in chains.items()),
    ]
    rules = [
        f"sortie {engine} ct direction original meta skuid != {RESOLVER_UID} drop",
        f"sortie {engine} {ALLOW}",
        f"sortie meta skuid 0 {asked}meta l4proto {{ tcp, udp }} th dport 53 {ALLOW}",
    ]
    # Podman's is outside the container, at the gateway of each network.
    if outside := [one for one in nameservers if one != ENGINE_RESOLVER]:
        question = "meta l4proto { tcp, udp } th dport 53"
        asked = f"ip daddr {{ {', '.join(outside)} }}"
        rules = [
            f"sortie meta skuid {RESOLVER_UID} {asked} {question} {ALLOW}",
            f"sortie {question} drop",
        ]
    for one in servers:
        lines += [
            f"add chain {TABLE} serveur{one.number}",
            f"add set {TABLE} adresses{one.number} {{ type ipv4_addr; }}",
        ]
        nat, chain = ("relais", "passage") if one.relay else ("appel", "sortie")
        if one.keep_open:
            rules.append(f"{chain} {one.match} ct direction original ct state established {ALLOW}")
        rules += [
            f"{nat} {one.match} jump serveur{one.number}",
            f"{chain} {one.match} ct direction original ip daddr @adresses{one.number} {ALLOW}",
            f"{chain} {one.match} ct direction original reject with tcp reset",
            # This lets the reset through, so that the caller fails at once.
            f"sortie {one.match} ct direction reply {ALLOW}",
        ]
    return "\n".join([*lines, *(f"add rule {TABLE} {rule}" for rule in rules), ""])


def lookup(name: str) -> list[IPv4Address]:
    """Return what the DNS answers; a name with a dot is never tried in a search domain."""
    argv = (*LOOKUP, f"{name}." if "." in name else name)
    env = os.environ | PATIENCE
    # Whatever the failure, there is no answer: the caller says so and keeps the last addresses.
    said = subprocess.run(argv, capture_output=True, check=False, env=env).stdout
    return sorted({IPv4Address(line.split()[0].decode()) for line in said.splitlines()})


def update(server: Server, forbidden: list[IPv4Network]) -> None:
    """Resolve a server's name, and load its allowed addresses, if any, into the filter."""
    answer = lookup(server.name)
    good = [one for one in answer if not any(one in network for network in forbidden)]
    if not good:
        why = f"réponse refusée ({', '.join(map(str, answer))})" if answer else "pas de réponse"
        server.say(f"{why} ; les dernières adresses restent, s'il y en a.")
        return
    if (rules := server.rules(good, time.monotonic())) != server.loaded:
        nft(rules)
        server.loaded = rules
    server.say(", ".join(map(str, good)))


def nft(commands: str) -> None:
    """Apply nftables commands atomically."""
    subprocess.run(("nft", "--file", "-"), input=commands.encode(), check=True)


def route(source: str) -> None:
    """Route DNS queries, and packets from this address, by the gateway of docker/pod/guard."""
    selectors = (f"from {source}", "ipproto udp dport 53", "ipproto tcp dport 53")
    for selector in selectors:
        subprocess.run(("ip", "rule", "add", *selector.split(), "table", "124"), check=True)


def main(action: str, told: dict[str, Any]) -> None:
    """Load the table, or resolve the names once or for ever."""
    servers = [Server(number, **one) for number, one in enumerate(told["servers"])]
    forbidden = [IPv4Network(network) for network in told["forbidden"]]
    if action == "load":
        known = re.findall(r"^nameserver ([\d.]+)$", Path("/etc/resolv.conf").read_text(), re.M)
        nft(table(servers, told["dns"], known))
        if told["source"]:
            route(told["source"])
        return
    while True:
        for server in servers:
            update(server, forbidden)
        if action == "once":
            return
        time.sleep(ASK_SECONDS)


if __name__ == "__main__":
    main(sys.argv[1], json.loads(os.environ["OUTSIDE_NAMES"]))
