"""From where, and by what proof, a role enters a database, as an hba file says. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

ANYWHERE = ("all", "0.0.0.0/0")
PROOFS = {
    "scram-sha-256": "mot de passe",
    "ldap": "annuaire",
    "cert": "certificat",
    "peer": "compte système",
    "trust": "AUCUNE PREUVE",
}
NAME = r'"(?:[^"]|"")*"|[^\s,"]+'
FIELD = re.compile(rf"(?:{NAME})(?:,(?:{NAME}))*")


class Line(NamedTuple):
    """One line; a name is in quotes unless it is a keyword, a group or a pattern."""

    kind: str
    databases: list[str]
    users: list[str]
    address: str
    method: str
    certificate: bool = False


def lines(text: str) -> list[Line]:
    """Return those of a file of PostgreSQL's or of PgBouncer's.

    Not from pg_hba_file_rules, where a role called ``all`` is the keyword.
    """
    found = []
    for line in text.split("\n"):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        fields = FIELD.findall(line)
        if fields[0] == "local":
            fields.insert(3, "")
        # An include has two fields: it is shown as a line for all, not hidden.
        kind, databases, users, address, method, *options = (
            fields if fields[4:] else ("host", "all", "all", line.strip(), "ligne non comprise")
        )
        names = (re.findall(NAME, databases), re.findall(NAME, users))
        certificate = method != "cert" and any(one.startswith("clientcert=") for one in options)
        found.append(Line(kind, *names, address, method, certificate))
    return found


def ways(
    rules: Iterable[Line], role: str, groups: Collection[str], databases: Collection[str]
) -> Iterator[Line]:
    """Yield the lines that let a role into one of the databases, and the refusals before them."""
    closed: set[str] = set()
    refusals: list[Line] = []
    for line in rules:
        way = "local" if line.kind == "local" else "tcp"
        users = any(_names(word, role, groups) for word in line.users)
        named = any(_database(word, one, role) for word in line.databases for one in databases)
        if way in closed or not (users and named):
            continue
        if line.method != "reject":
            yield from (*refusals, line)
            refusals.clear()
        if line.kind != "hostnossl" and line.address in ("", *ANYWHERE):
            closed.add(way)
        elif line.method == "reject" and line.kind != "hostnossl":
            refusals.append(line)


def _names(word: str, name: str, groups: Collection[str] = ()) -> bool:
    if word.startswith("+"):
        return word[1:] in (name, *groups)
    bare = word[1:-1].replace('""', '"') if word.startswith('"') else word
    # A pattern may name anybody.
    return word == "all" or bare == name or bare.startswith("/")


def _database(word: str, name: str, role: str) -> bool:
    if word in ("replication", "sameuser", "samerole"):
        return word == "samerole" or (word, name) == ("sameuser", role)
    return _names(word, name)


def shown(line: Line) -> str:
    """Return a line's place and proof, in French."""
    places = {"": "socket du conteneur", **dict.fromkeys(ANYWHERE, "partout")}
    place = places.get(line.address, f"réseau {line.address}")
    if line.method == "reject":
        return f"sauf {place}"
    proof = PROOFS.get(line.method, line.method)
    return f"{place} ({proof}{' et certificat' if line.certificate else ''})"
