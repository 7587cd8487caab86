"""The ports that must be open, as people and firewalls read them."""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable, Sequence

from rich.table import Table

from citadelle.base.progress import table
from citadelle.model.network.firewall import Entrance

ANYBODY = "applications"
COLUMNS = ("Machine", "Adresse", "Port TCP", "Depuis", "Pour", "Chiffrement")


def _port(entrance: Entrance) -> str:
    return f"VRRP (IP {entrance.port})" if entrance.vrrp else str(entrance.port)


def grid(entrances: Iterable[Entrance]) -> Table:
    """Return the table that an operator reads."""
    columns = ("Machine", "Port TCP", "Depuis", "Pour", "Chiffrement")
    found = table("Ce qui entre, et d'où", *columns, numbers=("Port TCP",))
    for e in entrances:
        sources = ", ".join(machine.name for machine in e.sources) or ANYBODY
        found.add_row(e.machine.name, _port(e), sources, e.target, e.encryption)
    return found


def sheet(entrances: Iterable[Entrance]) -> str:
    """Return CSV, one row a port and source, as a firewall has them.

    With semicolons: a spreadsheet of French settings expects them.
    """
    rows = [
        (e.machine.name, e.machine.address, _port(e), source, e.target, e.encryption)
        for e in entrances
        for source in ([f"{m.name} ({m.address})" for m in e.sources] or [ANYBODY])
    ]
    text = io.StringIO()
    csv.writer(text, delimiter=";").writerows([COLUMNS, *rows])
    return text.getvalue()


def nftables(entrances: Sequence[Entrance]) -> str:
    """Return the rules of one machine, for ``nft -f``; loaded again, they replace themselves.

    Before Docker turns published ports aside: the chains that hosts usually filter in, as those of
    ufw and firewalld, never see them (priority -300, raw).
    """
    address = entrances[0].machine.address
    guarded = [e for e in entrances if e.sources and not e.vrrp]
    lines = [
        f"ip daddr {address} tcp dport {e.port} "
        f"ip saddr {_set(source.address for source in e.sources)} accept"
        for e in guarded
    ]
    lines.append(f"ip daddr {address} tcp dport {_set(str(e.port) for e in guarded)} drop")
    body = "\n".join(f"    {line}" for line in lines if guarded)
    # VRRP is for the machine itself, and what one table accepts another may still drop.
    own = "".join(
        "# À ajouter à votre chaîne input, si elle filtre : "
        f"ip protocol {e.port} ip saddr {_set(source.address for source in e.sources)} accept\n"
        for e in entrances
        if e.vrrp
    )
    return (
        f"# {entrances[0].machine.name}\n{own}"
        "table inet citadelle_flux {}\ndelete table inet citadelle_flux\n"
        "table inet citadelle_flux {\n  chain entree {\n"
        f"    type filter hook prerouting priority -300; policy accept;\n{body}\n  }}\n}}\n"
    )


def firewalld(entrances: Sequence[Entrance]) -> str:
    """Return the same as commands of firewalld; its zones never see published ports either."""
    start = "firewall-cmd --permanent --direct --add-rule ipv4 raw PREROUTING"
    lines = [f"# {entrances[0].machine.name}"]
    for e in entrances:
        if e.vrrp:  # for the machine itself: its zone does see it
            lines += [
                "firewall-cmd --permanent --add-rich-rule='rule family=ipv4 "
                f"source address={source.address} protocol value={e.port} accept'"
                for source in e.sources
            ]
            continue
        place = f"-d {e.machine.address} -p tcp --dport {e.port} -j"
        lines += [f"{start} 0 -s {source.address} {place} ACCEPT" for source in e.sources]
        lines += [f"{start} 1 {place} DROP"] if e.sources else []
    return "\n".join([*lines, "firewall-cmd --reload", ""])


def _set(words: Iterable[str]) -> str:
    return f"{{ {', '.join(words)} }}"
