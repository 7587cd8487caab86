"""Format the ports that must be open as a table, CSV, nftables rules or firewalld commands."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

from rich.table import Table

from citadelle.base.progress import table
from citadelle.deploy.migration import records
from citadelle.model.network.firewall import OpenPort
from citadelle.model.topology.inventory import Machine

ANYBODY = "applications"
COLUMNS = ("Machine", "Adresse", "Port TCP", "Depuis", "Pour", "Chiffrement")


def _port(listener: OpenPort) -> str:
    return f"VRRP (IP {listener.port})" if listener.vrrp else str(listener.port)


def as_table(listeners: Iterable[OpenPort]) -> Table:
    """Return the table that an operator reads."""
    columns = ("Machine", "Port TCP", "Depuis", "Pour", "Chiffrement")
    found = table("Ce qui entre, et d'où", *columns, numbers=("Port TCP",))
    for e in listeners:
        sources = ", ".join(machine.name for machine in e.sources) or ANYBODY
        found.add_row(e.machine.name, _port(e), sources, e.target, e.encryption)
    return found


def as_csv(listeners: Iterable[OpenPort]) -> str:
    """Return CSV with one row for each port and source, like firewall rules.

    The delimiter is a semicolon, which a spreadsheet expects in a French locale.
    """
    rows = [
        (e.machine.name, e.machine.address, _port(e), source, e.target, e.encryption)
        for e in listeners
        for source in ([f"{m.name} ({m.address})" for m in e.sources] or [ANYBODY])
    ]
    text = io.StringIO()
    csv.writer(text, delimiter=";").writerows([COLUMNS, *rows])
    return text.getvalue()


def nftables(listeners: Sequence[OpenPort], cluster: str) -> str:
    """Return the rules for ``nft -f``, the same on every server. Loading them again replaces them.

    They run at priority -300 (raw), before Docker's DNAT, because the chains in which hosts usually
    filter, such as those of ufw and firewalld, never see published ports. That hook also sees what
    the server's containers send to the other servers, so only packets for itself are filtered.

    Each cluster has its own table.
    """
    name = f"inet citadelle_flux_{cluster}"
    lines = ["fib daddr type != local accept"]
    for machine, rows in groupby(listeners, key=lambda listener: listener.machine):
        lines += [f"# {machine.name}", *_nftables_lines(machine, [*rows])]
    body = "\n".join(f"    {line}" for line in lines)
    return (
        f"{records.DELETE_SHARED_TABLE}table {name} {{}}\ndelete table {name}\n"
        f"table {name} {{\n  chain entree {{\n"
        f"    type filter hook prerouting priority -300; policy accept;\n{body}\n  }}\n}}\n"
    )


def _nftables_lines(machine: Machine, listeners: Sequence[OpenPort]) -> Iterator[str]:
    destination = f"ip daddr {machine.address} tcp dport"
    guarded = []
    for e in listeners:
        sources = _set(source.address for source in e.sources)
        if e.vrrp:  # addressed to the host, where another table may drop what this one accepts
            rule = f"ip protocol {e.port} ip saddr {sources} accept"
            yield f"# À ajouter à sa chaîne input, si elle filtre : {rule}"
        elif e.sources:
            guarded.append(str(e.port))
            yield f"{destination} {e.port} ip saddr {sources} accept"
    if guarded:
        yield f"{destination} {_set(guarded)} drop"


def firewalld(listeners: Sequence[OpenPort]) -> str:
    """Return the same rules as firewalld direct rules, since zones miss published ports."""
    lines = []
    for machine, rows in groupby(listeners, key=lambda listener: listener.machine):
        lines.append(f"# {machine.name}")
        for listener in rows:
            lines += _firewalld_lines(listener)
    return "\n".join([*lines, "firewall-cmd --reload", ""])


def _firewalld_lines(e: OpenPort) -> Iterator[str]:
    start = "firewall-cmd --permanent --direct --add-rule ipv4 raw PREROUTING"
    destination = f"-d {e.machine.address} -p tcp --dport {e.port}"
    for source in e.sources:
        if e.vrrp:  # addressed to the host, so its zone does see it
            yield (
                "firewall-cmd --permanent --add-rich-rule='rule family=ipv4 "
                f"source address={source.address} protocol value={e.port} accept'"
            )
        else:
            yield f"{start} 0 -s {source.address} {destination} -j ACCEPT"
    if e.sources and not e.vrrp:
        yield f"{start} 1 {destination} -m addrtype --dst-type LOCAL -j DROP"


def _set(words: Iterable[str]) -> str:
    return f"{{ {', '.join(words)} }}"
