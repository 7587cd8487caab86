"""Parse a list of email addresses, typed or pasted from a mail client, into bare addresses."""

from __future__ import annotations

import re

from citadelle.model.parsing import spelling, variables

# These are the characters of an atom (RFC 5322, 3.2.3), except for braces, in which Alertmanager
# would read a template. Quoted local parts and address literals are left out too.
ADDRESS = re.compile(r"[A-Za-z0-9!#$%&'*+/=?^_`|~.-]+@[A-Za-z0-9.-]+")
# A separator does not count inside a quoted name or a comment.
ITEM = re.compile(r'(?:"[^"]*"|\([^()]*\)|[^,;\n])+')
COMMENT = re.compile(r"\([^()@]*\)")
NAMED = re.compile(r"(?P<name>[^<>]*)<(?P<address>[^<>]*)>\.?")


def parse(value: str) -> tuple[str, ...]:
    """Return each address once, without its display name; raise ValueError, in French."""
    found = []
    for item in ITEM.findall(value):
        found += _addresses(COMMENT.sub(" ", item).strip())
    return tuple(dict.fromkeys(found))


def has_misplaced_dot(address: str) -> bool:
    """Tell whether Go's net/mail, and so Alertmanager, rejects an address that `parse` returned.

    Earlier releases accepted such an address, so it does not make ``.env`` unreadable.
    """
    return "" in re.split("[.@]", address)


def _addresses(item: str) -> list[str]:
    if named := NAMED.fullmatch(item):
        address = _bare(named["address"])
        # Another address before the brackets is a recipient whose comma was forgotten.
        if "@" in named["name"].lower().replace(address.lower(), ""):
            raise ValueError(f"{variables.shown(item)} : séparez les adresses par des virgules")
        return [address]
    words = item.split()
    if all("@" in word for word in words):
        return [_bare(word) for word in words]
    return [_bare(item)]


def _bare(typed: str) -> str:
    address = spelling.unquoted(typed).replace("\u2019", "'")
    if address[:1] in ("'", '"') and address.endswith(address[0]):
        address = address[1:-1]
    address = re.sub("(?i)^mailto:", "", address).rstrip(".")
    if not ADDRESS.fullmatch(address):
        expected = "nom@domaine ou Nom <nom@domaine>" if address.isascii() else "sans accent"
        raise ValueError(f"{variables.shown(typed)} n'est pas une adresse de courriel ({expected})")
    local_part, _, domain = address.partition("@")
    return f"{local_part}@{domain.lower()}"
