"""Describe a database from its pg_dump, and compare the definitions and rows of two of them. Pure.

The source is compared as it was written, before any rewriting, so that a wrong rewriting shows.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime

from citadelle.base.numbers import count
from citadelle.databases.comparison import Inventory, listed
from citadelle.databases.dump import recognise
from citadelle.databases.dump.dump_text import COMPLETE, Comment, Item, Rows
from citadelle.databases.dump.recognise import PUBLIC, Privilege
from citadelle.databases.dump.statement import Statement, Use, names, relation, unquoted

# The smallest tables are read back, up to this many bytes of COPY text in all.
CHECKSUM_BYTES = 1 << 30
# These have a checksum like a table, under a name that no table has.
SEQUENCES, LARGE_OBJECTS = ("valeurs des séquences",), ("grands objets",)
# pg_dump's comment before each object, except privileges, data and Citadelle's own objects.
HEADING = re.compile(
    r"-- Name: (?!citadelle_audit;|LARGE OBJECT |DATABASE |(?:EXTENSION )?plpgsql;|SCHEMA public;)"
    r"(.*); Type: (?!.*(?:ACL|DATA|SET);|BLOB|DATABASE)([A-Z ]+); Schema: (.*); Owner: ?([^;]*)"
)
# Before version 9.6, the heading of these objects leaves out their table.
OF_TABLE = ("CONSTRAINT", "FK CONSTRAINT", "DEFAULT", "TRIGGER", "RULE", "POLICY")
# These kinds of statement define nothing, or are compared as owners and privileges.
NO_DEFINITION = (
    *("variable_set", "select", "psql", "transaction", "do", "refresh_mat_view"),
    *("grant", "alter_default_privileges", "alter_owner"),
)
# Once it has read its own dump, PostgreSQL moves the cast of an array onto its elements, as in
# « varchar IN ('a', 'b') ».
CAST = re.compile(
    r" :: \S+(?: \. \S+)?(?: varying| precision| with(?:out)? time zone)?(?: \[ \])?(?= )"
)
TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)?[+-][\d:]+")
OPERATOR = re.compile(r"and|or|not|[-+*/<>=~!@#%^&|`?]+")


@dataclass
class Checksum:
    """The sum of the hashes of a table's rows, which does not depend on their order.

    Python draws the key of its hash anew in each process: a sum is never stored.
    """

    columns: tuple[str, ...] = ()
    rows: int = 0
    size: int = 0
    total: int = 0

    def add(self, data: bytes, rows: int) -> None:
        """Take more lines."""
        self.rows, self.size = self.rows + rows, self.size + len(data)
        if self.size <= CHECKSUM_BYTES:
            self.total += sum(map(hash, data.split(b"\n")))


@dataclass
class Contents:
    """What a dump holds; ``checksums`` is None unless its rows are to be compared."""

    checksums: dict[tuple[str, ...], Checksum] | None = None
    inventory: Inventory = field(default_factory=Inventory)
    # The statements that define each object of the inventory.
    definitions: dict[str, list[Statement]] = field(default_factory=dict)
    # The major versions of the server and of pg_dump, in that order.
    versions: list[int] = field(default_factory=list)
    # The materialized views that the dump fills by running their query.
    refreshed: list[str] = field(default_factory=list)
    _heading: re.Match[str] | None = None
    _object: str = ""
    # Until early 2018, pg_dump set the search path instead of qualifying names.
    _schema: str = ""
    _current: Checksum | None = None
    _position: int = 0

    def add(self, item: Item) -> None:
        """Take the next item of the dump."""
        if isinstance(item, Rows):
            if self._current:
                self._current.add(item.data, item.lines)
        elif isinstance(item, Comment):
            if version := re.match(r"-- Dumped (?:from|by) \D+(\d+)", item.text):
                self.versions.append(int(version[1]))
            elif item.text.startswith(("-- Name: ", "-- Data for ", "-- Statistics ", COMPLETE)):
                self._heading, self._object = HEADING.match(item.text.replace('"', "")), ""
        elif item.kind in ("copy", "insert", "large_object") or item.call[0] == "setval":
            self._data(item)
        elif not recognise.is_audit_trigger(item):
            self._statement(item)

    def _data(self, one: Statement) -> None:
        if self.checksums is None:
            return
        if one.kind == "copy":
            self._current = Checksum(names(one.node.attlist))
            self.checksums[relation(one.node.relation)] = self._current
            return
        # The pieces of a large object are summed with the statements that came since it was opened.
        follows = one.kind == "large_object" and "lowrite(" in one.text[:40]
        self._position = hash((self._position * follows, one.text))
        found = self.checksums.setdefault(SEQUENCES if one.node else LARGE_OBJECTS, Checksum())
        found.size, found.total = found.size + len(one.text), found.total + self._position

    def _statement(self, one: Statement) -> None:
        if (kind := recognise.target(one)[0]) in ("DATABASE", "LARGE OBJECT"):
            return
        if one.kind == "variable_set" and one.setting[0] == "search_path":
            self._schema = "".join(one.setting[1][:1])
        elif one.kind == "refresh_mat_view":
            self.refreshed.append(".".join(relation(one.node.relation)))
        elif found := Privilege.of(one):
            self._privilege(found)
        if self._heading and one.kind not in ("variable_set", "do"):
            self._open(self._heading, one)
        subjects = (role for use, role, _ in one.roles if use is Use.SUBJECT)
        self.inventory.rights.update((role, self._object) for role in subjects if self._object)
        owns = kind != "SCHEMA" and any(use is Use.OWNER for use, _, _ in one.roles)
        if self._object and one.kind not in NO_DEFINITION and not owns:
            self.definitions.setdefault(self._object, []).append(one)

    def _privilege(self, found: Privilege) -> None:
        what, rights = found.described(self._schema), self.inventory.rights
        # Before version 9.6, pg_dump revokes everything first, then grants the defaults again.
        if (undone := (found.role, what.replace("GRANT ALL ", "REVOKE ALL ", 1))) in rights:
            rights.remove(undone)
        elif found.role != PUBLIC or not re.match("REVOKE ALL ON (TABLE|SEQUENCE|SCHEMA) ", what):
            rights.add((found.role, what))

    def _open(self, heading: re.Match[str], first: Statement) -> None:
        name, kind, schema, owner = heading.groups()
        table = getattr(first.node, "relation", None) or getattr(first.node, "table", None)
        if kind in OF_TABLE and table:
            prefix = relation(table)[-1].replace('"', "") + " "
            name = prefix + name.removeprefix(prefix)
        elif first.kind == "create_user_mapping":  # its role may change
            name = first.node.servername
        name, opening, arguments = f"{f'{schema}.'.removeprefix('-.')}{name}".partition("(")
        # Versions differ on the schemas and on the IN modes of a routine's arguments.
        arguments = re.sub(r"\w+\.|(?:^|(?<=,)) ?(?:IN )?", "", arguments)
        self._heading, self._object = None, f"{kind} {name}{opening}{arguments}"
        self.inventory.objects[self._object] = "" if owner == "-" else owner

    def over_budget(self) -> list[tuple[str, ...]]:
        """Return the tables, and maybe ``LARGE_OBJECTS``, that are too large to be read back."""
        found, total = [], 0
        for name, one in sorted((self.checksums or {}).items(), key=lambda pair: pair[1].size):
            found += [name] * ((total := total + one.size) > CHECKSUM_BYTES)
        return found


def changed_definitions(
    source: Contents, result: Contents, translated: Callable[[Statement], Statement]
) -> list[str]:
    """Return the objects that both have, but define otherwise; ``translated`` maps the locales."""
    found = []
    for name in source.definitions.keys() & result.inventory.objects.keys():
        before, after = source.definitions[name], result.definitions.get(name, [])
        if [one.text for one in before] != [one.text for one in after]:
            expected = Counter(_meaning(translated(one)) for one in before)
            found += [name] * (expected != Counter(map(_meaning, after)))
    return found


def _meaning(one: Statement) -> str:
    """Return a statement without its roles, and without what a dump of its own load may change."""
    roles = {start for _, _, (start, _) in one.roles}
    words = [
        _word(token.word)
        for token in one.tokens()
        if token.start not in roles and not (roles and token.word == ",")
    ]
    text = " ".join(_without_idle_parentheses(words))
    return (CAST.sub("", text) if " array [ " in text else text) or one.text


def _without_idle_parentheses(words: list[str]) -> list[str]:
    """Drop the parentheses that hold no operator, an AND within an AND, or an OR within an OR."""
    # Each open group has its rank, its own operators, and the groups that it holds.
    stack: list[tuple[int, set[str], list[tuple[int, int, set[str]]]]] = [(-1, set(), [])]
    idle: set[int] = set()
    for rank, word in enumerate([*words, ")"]):
        if word == "(":
            stack.append((rank, set(), []))
        elif word == ")" and stack:
            start, own, inner = stack.pop()
            for first, last, theirs in inner:
                if not theirs or (theirs == own and theirs in ({"and"}, {"or"})):
                    idle |= {first, last}
            for _, _, held in stack[-1:]:
                held.append((start, rank, own))
        elif stack and OPERATOR.fullmatch(word):
            stack[-1][1].add(word)
    return [word for rank, word in enumerate(words) if rank not in idle]


def _word(word: str) -> str:
    """Return a name without its quotes, and a date in UTC rather than in its session's zone."""
    if word.startswith("'"):
        with suppress(ValueError, OverflowError):
            return TIMESTAMP.sub(
                lambda one: str(datetime.fromisoformat(one[0]).astimezone(UTC)), word
            )
    return unquoted(word)


def changed_rows(source: Contents, result: Contents) -> Iterator[str]:
    """Yield, in French, the tables within the budget whose rows are not those of the source."""
    others, skipped = [], {*source.over_budget()}
    for name, before in (source.checksums or {}).items():
        after = (result.checksums or {}).get(name, Checksum(before.columns))
        if name in skipped or after == before:
            continue
        table = ".".join(name)
        if after.rows != before.rows:
            yield f"Lignes de {table} : {count(after.rows)} au lieu de {count(before.rows)}."
        elif after.columns != before.columns:
            yield f"Colonnes de {table} : dans un autre ordre, et contenu non comparé."
        else:
            others.append(table)
    if others:
        yield f"Contenu différent : {listed(others)}."
