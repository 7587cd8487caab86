"""Describe a database from its pg_dump, and compare the definitions and rows of two of them. Pure.

The source is compared as it was written, before any rewriting, so that a wrong rewriting shows.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

from citadelle.base.numbers import count
from citadelle.databases.comparison import parentheses
from citadelle.databases.comparison.inventory import Inventory
from citadelle.databases.comparison.summaries import listed
from citadelle.databases.dump import recognise
from citadelle.databases.dump.dump_text import COMPLETE, Comment, Item, Rows
from citadelle.databases.dump.recognise import PUBLIC, Privilege
from citadelle.databases.dump.statement import Statement, Use, names, relation, unquoted

# The smallest tables are read back, up to this many bytes of COPY text in all.
CHECKSUM_BYTES = 1 << 30
# These have a checksum like a table, under a name that no table has.
SEQUENCES = ("valeurs des séquences",)
LARGE_OBJECTS = ("grands objets",)
VERSION = re.compile(r"-- Dumped (?:from|by) \D+(\d+)")
# Each of these comments ends the statements of the previous object.
SECTION_STARTS = ("-- Name: ", "-- Data for ", "-- Statistics ", COMPLETE)
# pg_dump's comment before each object, except privileges, data and Citadelle's own objects. Its
# groups are the name, the kind, the schema and the owner; "-" stands for no schema or no owner.
HEADING = re.compile(
    r"-- Name: (?!citadelle_audit;|LARGE OBJECT |DATABASE |(?:EXTENSION )?plpgsql;|SCHEMA public;)"
    r"(.*); Type: (?!.*(?:ACL|DATA|SET);|BLOB|DATABASE)([A-Z ]+); Schema: (.*); Owner: ?([^;]*)"
)
# Before version 9.6, the heading of these objects leaves out their table.
OF_TABLE = ("CONSTRAINT", "FK CONSTRAINT", "DEFAULT", "TRIGGER", "RULE", "POLICY")
# These kinds of statement define nothing, or are compared as owners and privileges.
NO_DEFINITION = (
    "variable_set",
    "select",
    "psql",
    "transaction",
    "do",
    "refresh_mat_view",
    "grant",
    "alter_default_privileges",
    "alter_owner",
)
# Versions differ on the schemas and on the IN modes of a routine's arguments.
ARGUMENT_DETAILS = re.compile(r"\w+\.|(?:^|(?<=,)) ?(?:IN )?")
# Before version 9.6, pg_dump writes these for PUBLIC, even if it has nothing to lose.
IDLE_REVOKE = re.compile("REVOKE ALL ON (TABLE|SEQUENCE|SCHEMA) ")
# Once it has read its own dump, PostgreSQL moves the cast of an array onto its elements, as in
# « varchar IN ('a', 'b') ».
CAST = re.compile(
    r" :: \S+(?: \. \S+)?(?: varying| precision| with(?:out)? time zone)?(?: \[ \])?(?= )"
)
TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)?[+-][\d:]+")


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
        self.rows += rows
        self.size += len(data)
        if self.size <= CHECKSUM_BYTES:
            self.total += sum(map(hash, data.split(b"\n")))


@dataclass
class Contents:
    """What a dump holds; ``checksums`` is None unless its rows are to be compared."""

    checksums: dict[tuple[str, ...], Checksum] | None = None
    inventory: Inventory = field(default_factory=Inventory)
    # The statements that define each object of the inventory, copied without their parse trees.
    definitions: dict[str, list[Statement]] = field(default_factory=dict)
    # The major versions of the server and of pg_dump, in that order.
    versions: list[int] = field(default_factory=list)
    # The materialized views that the dump fills by running their query.
    refreshed: list[str] = field(default_factory=list)
    # The last heading, until the first statement of its object is read.
    _heading: re.Match[str] | None = None
    # The object that the statements now belong to, as the inventory names it.
    _object: str = ""
    # Until early 2018, pg_dump set the search path instead of qualifying names.
    _schema: str = ""
    # The checksum of the table whose rows are being read.
    _table_checksum: Checksum | None = None
    # The hash of the last statement that sets a sequence or writes a large object.
    _last_hash: int = 0

    def add(self, item: Item) -> None:
        """Take the next item of the dump."""
        if isinstance(item, Rows):
            if self._table_checksum:
                self._table_checksum.add(item.data, item.lines)
        elif isinstance(item, Comment):
            self._add_comment(item.text)
        elif item.kind in ("copy", "insert", "large_object") or item.call[0] == "setval":
            self._add_data(item)
        elif not recognise.is_audit_trigger(item):
            self._add_statement(item)

    def _add_comment(self, text: str) -> None:
        if version := VERSION.match(text):
            self.versions.append(int(version[1]))
        elif text.startswith(SECTION_STARTS):
            self._heading = HEADING.match(text.replace('"', ""))
            self._object = ""

    def _add_data(self, statement: Statement) -> None:
        """Begin the checksum of a table, or add to that of the sequences or the large objects."""
        if self.checksums is None:
            return
        if statement.kind == "copy":
            self._table_checksum = Checksum(names(statement.node.attlist))
            self.checksums[relation(statement.node.relation)] = self._table_checksum
            return
        # The pieces of a large object are summed with the statements that came since it was opened.
        is_piece = statement.kind == "large_object" and "lowrite(" in statement.text[:40]
        previous_hash = self._last_hash if is_piece else 0
        self._last_hash = hash((previous_hash, statement.text))
        # Among these statements, only setval() is parsed.
        name = SEQUENCES if statement.node else LARGE_OBJECTS
        checksum = self.checksums.setdefault(name, Checksum())
        checksum.size += len(statement.text)
        checksum.total += self._last_hash

    def _add_statement(self, statement: Statement) -> None:
        target_kind, _ = recognise.target(statement)
        if target_kind in ("DATABASE", "LARGE OBJECT"):
            return
        if statement.kind == "variable_set" and statement.setting[0] == "search_path":
            _, schemas = statement.setting
            self._schema = schemas[0] if schemas else ""
        elif statement.kind == "refresh_mat_view":
            self.refreshed.append(".".join(relation(statement.node.relation)))
        elif privilege := Privilege.of(statement):
            self._add_privilege(privilege)
        if self._heading and statement.kind not in ("variable_set", "do"):
            self._begin_object(self._heading, statement)
        if self._object:
            self._add_to_object(statement, target_kind)

    def _add_to_object(self, statement: Statement, target_kind: str) -> None:
        """Record a statement in the current object's definition, and the roles of a policy."""
        sets_owner = False
        for mention in statement.roles:
            if mention.use is Use.SUBJECT:
                self.inventory.rights.add((mention.role, self._object))
            # CREATE SCHEMA may name an owner, and is a definition all the same.
            elif mention.use is Use.OWNER and target_kind != "SCHEMA":
                sets_owner = True
        if statement.kind not in NO_DEFINITION and not sets_owner:
            self.definitions.setdefault(self._object, []).append(replace(statement))

    def _add_privilege(self, privilege: Privilege) -> None:
        description = privilege.described(self._schema)
        rights = self.inventory.rights
        # Before version 9.6, pg_dump revokes everything first, then grants the defaults again.
        opposite = (privilege.role, description.replace("GRANT ALL ", "REVOKE ALL ", 1))
        if opposite in rights:
            rights.remove(opposite)
        elif privilege.role != PUBLIC or not IDLE_REVOKE.match(description):
            rights.add((privilege.role, description))

    def _begin_object(self, heading: re.Match[str], first_statement: Statement) -> None:
        """Add the object of a heading to the inventory, and make it the current one."""
        name, kind, schema, owner = heading.groups()
        self._object = _object_label(kind, schema, name, first_statement)
        self._heading = None
        self.inventory.objects[self._object] = "" if owner == "-" else owner

    def over_budget(self) -> list[tuple[str, ...]]:
        """Return the tables, and maybe ``LARGE_OBJECTS``, that are too large to be read back."""
        checksums = self.checksums or {}
        too_large = []
        total_size = 0
        for name in sorted(checksums, key=lambda name: checksums[name].size):
            total_size += checksums[name].size
            if total_size > CHECKSUM_BYTES:
                too_large.append(name)
        return too_large


def _object_label(kind: str, schema: str, name: str, first_statement: Statement) -> str:
    """Return an object's kind and name, in a form that no version of pg_dump changes."""
    node = first_statement.node
    table = getattr(node, "relation", None) or getattr(node, "table", None)
    # A statement that was typed under pg_dump's heading may leave that field empty.
    if kind in OF_TABLE and table and relation(table):
        table_name = relation(table)[-1].replace('"', "")
        own_name = name.removeprefix(f"{table_name} ")
        name = f"{table_name} {own_name}"
    elif first_statement.kind == "create_user_mapping":  # its role may change
        name = node.servername
    qualifier = f"{schema}.".removeprefix("-.")
    name, parenthesis, arguments = f"{qualifier}{name}".partition("(")
    arguments = ARGUMENT_DETAILS.sub("", arguments)
    return f"{kind} {name}{parenthesis}{arguments}"


def changed_definitions(
    source: Contents, result: Contents, translated: Callable[[Statement], Statement]
) -> list[str]:
    """Return the objects that both have, but define otherwise; ``translated`` maps the locales."""
    changed = []
    for name in source.definitions.keys() & result.inventory.objects.keys():
        before = source.definitions[name]
        after = result.definitions.get(name, [])
        if [statement.text for statement in before] == [statement.text for statement in after]:
            continue
        expected = Counter(_meaning(translated(statement)) for statement in before)
        actual = Counter(_meaning(statement) for statement in after)
        if actual != expected:
            changed.append(name)
    return changed


def _meaning(statement: Statement) -> str:
    """Return a statement without its roles, and without what a dump of its own load may change."""
    role_starts = {mention.span[0] for mention in statement.roles}
    tokens = statement.tokens()
    if role_starts:  # the commas go too, since they tell how many roles there are
        tokens = [token for token in tokens if token.start not in role_starts and token.word != ","]
    words = [_normalized_word(token.word) for token in tokens]
    text = " ".join(parentheses.without_redundant(words))
    if " array [ " in text:
        text = CAST.sub("", text)
    # A statement that cannot be scanned has no words.
    return text or statement.text


def _normalized_word(word: str) -> str:
    """Return a name without its quotes, and a date in UTC rather than in its session's zone."""
    if word.startswith("'"):
        with suppress(ValueError, OverflowError):
            return TIMESTAMP.sub(_in_utc, word)
    return unquoted(word)


def _in_utc(timestamp: re.Match[str]) -> str:
    return str(datetime.fromisoformat(timestamp[0]).astimezone(UTC))


def changed_rows(source: Contents, result: Contents) -> Iterator[str]:
    """Yield, in French, the tables within the budget whose rows are not those of the source."""
    too_large = set(source.over_budget())
    source_checksums = source.checksums or {}
    result_checksums = result.checksums or {}
    with_other_values = []
    for name, before in source_checksums.items():
        after = result_checksums.get(name, Checksum(before.columns))
        if name in too_large or after == before:
            continue
        table = ".".join(name)
        if after.rows != before.rows:
            yield f"Lignes de {table} : {count(after.rows)} au lieu de {count(before.rows)}."
        elif after.columns != before.columns:
            yield f"Colonnes de {table} : dans un autre ordre, et contenu non comparé."
        else:
            with_other_values.append(table)
    if with_other_values:
        yield f"Contenu différent : {listed(with_other_values)}."
