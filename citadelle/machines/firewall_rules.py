"""Format the ports that must be open as a table, CSV, nftables rules or firewalld commands."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Sequence

from rich.table import Table

from citadelle.base.progress import table
from citadelle.deploy.migration import records
from citadelle.model.network.firewall import OpenPort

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
    """Return one machine's rules for ``nft -f``. Loading them again replaces them.

    They run at priority -300 (raw), before Docker's DNAT, because the chains in which hosts usually
    filter, such as those of ufw and firewalld, never see published ports.

    Each cluster has its own table.
    """
    name = f"inet citadelle_flux_{cluster}"
    address = listeners[0].machine.address
    guarded = [e for e in listeners if e.sources and not e.vrrp]
    lines = [
        f"ip daddr {address} tcp dport {e.port} "
        f"ip saddr {_set(source.address for source in e.sources)} accept"
        for e in guarded
    ]
    lines.append(f"ip daddr {address} tcp dport {_set(str(e.port) for e in guarded)} drop")
    body = "\n".join(f"    {line}" for line in lines if guarded)
    # VRRP is addressed to the host, where another table may drop what this one accepts.
    own = "".join(
        "# À ajouter à votre chaîne input, si elle filtre : "
        f"ip protocol {e.port} ip saddr {_set(source.address for source in e.sources)} accept\n"
        for e in listeners
        if e.vrrp
    )
    return (
        f"# {listeners[0].machine.name}\n{own}{records.DELETE_SHARED_TABLE}"
        f"table {name} {{}}\ndelete table {name}\n"
        f"table {name} {{\n  chain entree {{\n"
        f"    type filter hook prerouting priority -300; policy accept;\n{body}\n  }}\n}}\n"
    )


def firewalld(listeners: Sequence[OpenPort]) -> str:
    """Return one machine's rules as firewalld direct rules, since zones miss published ports."""
    start = "firewall-cmd --permanent --direct --add-rule ipv4 raw PREROUTING"
    lines = [f"# {listeners[0].machine.name}"]
    for e in listeners:
        if e.vrrp:  # addressed to the host, so its zone does see it
            lines += [
                "firewall-cmd --permanent --add-rich-rule='rule family=ipv4 "
                f"source address={source.address} protocol value={e.port} accept'"
                for source in e.sources
            ]
            continue
        destination = f"-d {e.machine.address} -p tcp --dport {e.port} -j"
        lines += [f"{start} 0 -s {source.address} {destination} ACCEPT" for source in e.sources]
        lines += [f"{start} 1 {destination} DROP"] if e.sources else []
    return "\n".join([*lines, "firewall-cmd --reload", ""])


def _set(words: Iterable[str]) -> str:
    return f"{{ {', '.join(words)} }}"
