"""Parse an hba file, and find from where and by which method a role can connect to a database."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

ANYWHERE = ("all", "0.0.0.0/0")
METHODS = {
    "scram-sha-256": "mot de passe",
    "ldap": "annuaire",
    "cert": "certificat",
    "peer": "compte système",
    "trust": "AUCUNE PREUVE",
}
NAME = r'"(?:[^"]|"")*"|[^\s,"]+'
FIELD = re.compile(rf"(?:{NAME})(?:,(?:{NAME}))*")


class HbaRule(NamedTuple):
    """One hba rule; a name is in quotes unless it is a keyword, a group or a pattern."""

    kind: str
    databases: list[str]
    users: list[str]
    address: str
    method: str
    certificate: bool = False


def parse(text: str) -> list[HbaRule]:
    """Parse the hba file of PostgreSQL or of PgBouncer.

    pg_hba_file_rules would not do: it shows a role named ``all`` just like the keyword.
    """
    found = []
    for line in text.split("\n"):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        fields = FIELD.findall(line)
        if fields[0] == "local":
            fields.insert(3, "")
        # An include has only two fields. It is shown as a rule for everybody rather than hidden.
        kind, databases, users, address, method, *options = (
            fields if fields[4:] else ("host", "all", "all", line.strip(), "ligne non comprise")
        )
        names = (re.findall(NAME, databases), re.findall(NAME, users))
        certificate = method != "cert" and any(one.startswith("clientcert=") for one in options)
        found.append(HbaRule(kind, *names, address, method, certificate))
    return found


def matching(
    rules: Iterable[HbaRule], role: str, groups: Collection[str], databases: Collection[str]
) -> Iterator[HbaRule]:
    """Yield the rules that admit a role to one of the databases, and the rejects before them."""
    closed: set[str] = set()
    refusals: list[HbaRule] = []
    for line in rules:
        transport = "local" if line.kind == "local" else "tcp"
        users = any(_matches_name(word, role, groups) for word in line.users)
        named = any(
            _matches_database(word, one, role) for word in line.databases for one in databases
        )
        if transport in closed or not (users and named):
            continue
        if line.method != "reject":
            yield from (*refusals, line)
            refusals.clear()
        if line.kind != "hostnossl" and line.address in ("", *ANYWHERE):
            closed.add(transport)
        elif line.method == "reject" and line.kind != "hostnossl":
            refusals.append(line)


def _matches_name(word: str, name: str, groups: Collection[str] = ()) -> bool:
    if word.startswith("+"):
        return word[1:] in (name, *groups)
    bare = word[1:-1].replace('""', '"') if word.startswith('"') else word
    # A pattern is assumed to match any name.
    return word == "all" or bare == name or bare.startswith("/")


def _matches_database(word: str, name: str, role: str) -> bool:
    if word in ("replication", "sameuser", "samerole"):
        return word == "samerole" or (word, name) == ("sameuser", role)
    return _matches_name(word, name)


def describe(line: HbaRule) -> str:
    """Describe a rule's source address and authentication method, in French."""
    labels = {"": "socket du conteneur", **dict.fromkeys(ANYWHERE, "partout")}
    source = labels.get(line.address, f"réseau {line.address}")
    if line.method == "reject":
        return f"sauf {source}"
    proof = METHODS.get(line.method, line.method)
    return f"{source} ({proof}{' et certificat' if line.certificate else ''})"
