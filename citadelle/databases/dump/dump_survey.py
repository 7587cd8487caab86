"""Survey a dump: collect its schema, and the roles and extensions that it needs. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from citadelle.base.errors import CitadelleError
from citadelle.databases.comparison import EVERYBODY, Inventory
from citadelle.databases.dump.dump_text import (
    COMPLETE,
    COPY,
    NAME,
    START,
    TRUNCATED,
    Comment,
    Item,
    MissingSemicolonError,
    Rows,
    Statement,
)
from citadelle.model.parsing.quoting import LISTS, format_list, identifier

SCRIPT = (
    "Ce fichier est un script SQL, pas un pg_dump : rien ne dit s'il est entier. --script le joue "
    "sous le rôle de la base."
)
NO_FOOTER = TRUNCATED.format(f"il lui manque la dernière ligne d'un pg_dump, « {COMPLETE} »")

QUALIFIED = rf"{NAME}(?:\.{NAME})?"
# Matches a role's name as pg_dump writes it. A statement that spells it otherwise is not rewritten.
ROLE = r'(?!(?:public|(?:current|session)_(?:user|role))\b)(?:"_*"|[^\WA-Z]+\b)'
# These patterns capture role names in the groups `owner`, `actor`, `grantee` and `subjects`.
OWNER = rf"ALTER .* OWNER TO (?P<owner>{ROLE});$"
DEFAULTS = rf"ALTER DEFAULT PRIVILEGES FOR ROLE (?P<owner>{ROLE}) "
ACTOR = rf"SET SESSION AUTHORIZATION (?P<actor>{ROLE}|'_*');$"
MAPPING = rf"CREATE USER MAPPING FOR (?P<actor>{ROLE}) "
GRANTEE = (
    r"(?:GRANT|REVOKE|ALTER DEFAULT PRIVILEGES) .* (?:TO|FROM) "
    rf"(?P<grantee>{ROLE})(?: WITH GRANT OPTION)?;$"
)
POLICY = rf"CREATE POLICY [^(]* TO (?P<subjects>{ROLE}(?:, {ROLE})*)"
EXTENSION = rf"(?i)CREATE\s+EXTENSION\s+(?:IF\s+NOT\s+EXISTS\s+)?({NAME})(?:.*\bSCHEMA\s+({NAME}))?"
SERVER = rf"CREATE SERVER ({NAME}) "
INSERT = re.compile(r'(?i)INSERT\s+INTO\s+((?:"[^"]*"|[\w.$])+)')
LARGE_OBJECT = re.compile(
    r"SELECT (?:pg_catalog\.)?lo(?:_\w+|write)\(|(?:ALTER|(?:GRANT|REVOKE|COMMENT)[A-Z, ]* ON) "
    "LARGE OBJECT "
)
# Statements about the database itself rather than its contents (pg_dump --create).
DATABASE = (
    r"(?:CREATE|ALTER|DROP|COMMENT ON) DATABASE |(?:GRANT|REVOKE) [A-Z, ]+ ON DATABASE "
    rf"|ALTER ROLE {NAME} IN DATABASE |\\encoding SQL_ASCII$"
)
CONNECT = r"\\c(?:onnect)? "
# The audit trigger in a dump of a Citadelle database; config/postgresql/base.sql.j2 recreates it.
AUDIT_TRIGGER = r'(?:CREATE|ALTER) EVENT TRIGGER "?citadelle_audit"? '
RESTRICT = r"\\(?:un)?restrict \w+$"
DECIDED = (
    r"GRANT \S*(?:ALL|CREATE)|REVOKE TEMP|ALTER .* (?:CONNECTION LIMIT|IS_TEMPLATE) =|COMMENT "
)
ROLE_SETTING = rf"ALTER ROLE ({NAME}) IN DATABASE {NAME} SET ({QUALIFIED}) TO (.*);"
# The use of a collation, and the creation of a libc collation.
COLLATE = rf"(?:COLLATE|collation =) (?:({NAME})\.)?({NAME})"
COLLATION = (
    rf"CREATE COLLATION {QUALIFIED} \((provider = libc, (?:locale|lc_collate) = ('_*').*)\);"
)
# pg_dump's comment before each object, except privileges, data and Citadelle's own objects.
HEADING = re.compile(
    r"-- Name: (?!citadelle_audit;|LARGE OBJECT |DATABASE |(?:EXTENSION )?plpgsql;|SCHEMA public;)"
    r"(.*); Type: (?!.*(?:ACL|DATA|SET);|BLOB|DATABASE)([A-Z ]+); Schema: (.*); Owner: ?([^;]*)"
)
PRIVILEGE = (
    rf"(?:(ALTER DEFAULT PRIVILEGES) FOR ROLE {NAME}( IN SCHEMA {NAME})? )?"
    rf"((?:GRANT|REVOKE) .* ON (?!LARGE OBJECT ).*) (?:TO|FROM) ({NAME})( WITH GRANT OPTION)?;$"
)
# Before version 9.6, the heading of these objects leaves out their table.
OF_TABLE = ("CONSTRAINT", "FK CONSTRAINT", "DEFAULT", "TRIGGER", "RULE", "POLICY")
TABLE = rf"(?:ALTER TABLE(?: ONLY)?|CREATE RULE .*? TO|CREATE .*? ON) (?:{NAME}\.)?({NAME})"
# Until early 2018, pg_dump set the search path instead of qualifying names.
SEARCH_PATH = rf"SET search_path = ({NAME})(?:, pg_catalog)?;"
IN_A_SCHEMA = rf"(?:GRANT|REVOKE) .* ON (?:TABLE|SEQUENCE|FUNCTION|TYPE) ({NAME})[ (]"


@dataclass
class Survey:
    """The findings of one pass over a dump; ``size`` is the size of the data that it went over."""

    name: str = ""
    owner: str = ""
    inventory: Inventory = field(default_factory=Inventory)
    collations: set[str] = field(default_factory=set)
    # The roles that are granted CONNECT, and whether it is revoked from PUBLIC.
    connecting: set[str] = field(default_factory=set)
    closed: bool = False
    # The statements on the database itself that are skipped, because databases.yml decides.
    decided: list[str] = field(default_factory=list)
    version: int = 0
    extensions: dict[str, str] = field(default_factory=dict)
    servers: list[str] = field(default_factory=list)
    owners: set[str] = field(default_factory=set)
    actors: set[str] = field(default_factory=set)
    grantees: set[str] = field(default_factory=set)
    size: int = 0
    # True if the text has the last line of a pg_dump, which other SQL may follow.
    complete: bool = False
    # The line where that other SQL begins, or 0.
    appended: int = 0
    # True for SQL that was accepted as a script, and does not begin like a pg_dump.
    script: bool = False
    # The statements without the data. For each table, an empty COPY or an EXPLAIN stands for them.
    schema: list[Statement | Rows] = field(default_factory=list, repr=False, compare=False)

    @property
    def holds_data(self) -> bool:
        """Whether the dump contains more than extensions and the public schema."""
        return any(
            "EXTENSION " not in one and one != "SCHEMA public" for one in self.inventory.objects
        )

    @classmethod
    def of(cls, items: Iterable[Item], *, script: bool = False) -> Survey:
        """Survey a dump, reading all its items.

        Raises:
            CitadelleError: if a pg_dump is truncated, or for other SQL unless it is a ``script``.
        """
        reading = _Reading(cls(script=script))
        try:
            for item in items:
                if isinstance(item, Rows):
                    reading.found.size += len(item.data)
                elif isinstance(item, Comment):
                    reading.comment(item.text)
                else:
                    reading.statement(item)
        except MissingSemicolonError:
            if reading.started or reading.found.complete:
                raise
        if reading.started or not (script or reading.found.complete):
            raise CitadelleError(NO_FOOTER if reading.started else SCRIPT)
        return reading.found


@dataclass
class _Reading:
    """The state of the pass that fills a survey."""

    found: Survey
    begun: bool = False
    # True between the first and the last line of a pg_dump.
    started: bool = False
    heading: re.Match[str] | None = None
    search_path: str = ""
    filled: set[str] = field(default_factory=set)
    # Statements that follow appended rows may depend on them, so they cannot be tried without.
    after_rows: bool = False

    def comment(self, text: str) -> None:
        if text in (START, COMPLETE):
            self.started = text == START
            self.found.script &= self.begun
            self.found.complete |= text == COMPLETE
        elif version := re.match(r"-- Dumped from \D+(\d+)", text):
            self.found.version = int(version[1])
        elif heading := HEADING.match(text.replace('"', "")):
            self.heading = heading

    def statement(self, one: Statement) -> None:
        found, self.begun = self.found, True
        if found.complete and not (self.started or found.appended or one.text[0] == "\\"):
            found.appended = one.line
        if insert := INSERT.match(one.text):
            found.size += len(one.text)
            if insert[1] not in self.filled:
                self.filled.add(insert[1])
                self._keep(Statement(f"EXPLAIN {insert[0]} DEFAULT VALUES;", one.codec, one.line))
            self.after_rows = bool(found.appended)
        elif LARGE_OBJECT.match(one.text):
            found.size += len(one.text)
            if not one.text.startswith("SELECT "):
                self._roles(one)
        else:
            self._definition(one)

    def _keep(self, *items: Statement | Rows) -> None:
        if not (self.found.script or self.after_rows):
            self.found.schema += items

    def _definition(self, one: Statement) -> None:
        if one.match(COPY):
            self._keep(one, Rows(b"", last=True))
            self.after_rows = bool(self.found.appended)
        elif not one.text.startswith("REFRESH MATERIALIZED VIEW "):
            self._keep(one)
        if one.match(DATABASE):
            self.heading = None
            self._database(one)
        elif not re.match(AUDIT_TRIGGER, one.text):
            self._roles(one)
            self._rights(one)
            self._objects(one)

    def _database(self, one: Statement) -> None:
        survey, settings = self.found, self.found.inventory.settings
        if one.match(DECIDED):
            survey.decided.append(one.text)
        if found := one.match(rf"CREATE DATABASE ({NAME})"):
            if survey.name:
                raise CitadelleError("Ce fichier a plusieurs bases : un fichier par base.")
            survey.name, survey.inventory.options = one.name(found), options(one)
            owner = one.match(rf".* OWNER = ({NAME})")  # before version 11
            survey.owner = one.name(owner) if owner else ""
        elif found := one.match(rf"ALTER DATABASE {NAME} SET ({QUALIFIED}) ?(?:TO|=) ?(.*);"):
            settings.setdefault(EVERYBODY, {}).update(setting(one, found))
        elif found := one.match(ROLE_SETTING):
            settings.setdefault(one.name(found), {}).update(setting(one, found, 2))
        elif found := one.match(OWNER):
            survey.owner = one.name(found)
        elif found := one.match(rf"(GRANT|REVOKE) \S*(?:ALL|CONNECT).* (?:TO|FROM) ({NAME})"):
            survey.closed = found[1] == "REVOKE" if found[2] == "PUBLIC" else survey.closed
            survey.connecting.update([one.name(found, 2)] if found[1] == "GRANT" else [])

    def _roles(self, one: Statement) -> None:
        for patterns, roles in (
            ((OWNER, DEFAULTS), self.found.owners),
            ((ACTOR, MAPPING), self.found.actors),
            ((GRANTEE, POLICY), self.found.grantees),
        ):
            for found in filter(None, map(one.match, patterns)):
                roles.update(one.names(found))

    def _rights(self, one: Statement) -> None:
        """Record a privilege in a form that does not depend on the version of pg_dump."""
        if self.search_path and (found := one.match(IN_A_SCHEMA)):
            one = one.replaced(found, 1, f"{identifier(self.search_path)}.{one.part(found)}")
        if not (found := one.match(PRIVILEGE)):
            return
        what = " ".join(one.part(found, group).strip() for group in (1, 2, 3, 5) if found[group])
        role, what, rights = one.name(found, 4), _normalized(what), self.found.inventory.rights
        # Before version 9.6, pg_dump revokes everything first, then grants the defaults again.
        if (undone := (role, what.replace("GRANT ALL ", "REVOKE ALL ", 1))) in rights:
            rights.remove(undone)
        elif not (role == "PUBLIC" and re.match("REVOKE ALL ON (TABLE|SEQUENCE|SCHEMA) ", what)):
            rights.add((role, what))

    def _objects(self, one: Statement) -> None:
        self.found.collations.update(one.name(found, 2) for found in collations(one))
        if found := one.match(EXTENSION):
            self.found.extensions[folded(one, found)] = folded(one, found, 2)
        elif found := one.match(SERVER):
            self.found.servers.append(one.name(found))
        elif found := one.match(SEARCH_PATH):
            self.search_path = one.name(found)
        if self.heading and not one.text.startswith("SET "):
            name, kind, schema, owner = self.heading.groups()
            if kind in OF_TABLE and (found := one.match(TABLE)):
                table = one.name(found).replace('"', "")
                name = f"{table} {name.removeprefix(f'{table} ')}"
            key = _normalized(f"{kind} {f'{schema}.'.removeprefix('-.')}{name}")
            self.found.inventory.objects[key] = "" if owner == "-" else owner
            self.heading = None


def _normalized(text: str) -> str:
    """Drop the quotes of a description, and the schemas and IN modes of a routine's arguments."""
    name, opening, arguments = text.replace('"', "").partition("(")
    return name + opening + re.sub(r"\w+\.|(?:^|(?<=,)) ?(?:IN )?", "", arguments)


def folded(one: Statement, found: re.Match[str], group: int = 1) -> str:
    """Return the name in a match group as PostgreSQL reads it, or "" if the group is empty."""
    written = one.part(found, group)
    return one.name(found, group) if written.startswith('"') else written.lower()


def options(creation: Statement) -> dict[str, str]:
    """Return the options of a CREATE DATABASE statement."""
    pairs = re.finditer(r"\b(ENCODING|L[A-Z_]+|[A-Z]+_[A-Z]+) (?:= )?('_*'|\w+)", creation.shape)
    return {found[1]: creation.name(found, 2) for found in pairs}


def setting(one: Statement, found: re.Match[str], group: int = 1) -> dict[str, str]:
    """Return the setting whose name is in a match group and whose value is in the next group."""
    name, items = ".".join(one.names(found, group)).lower(), one.names(found, group + 1)
    return {name: format_list(items) if name in LISTS else ", ".join(items)}


def collations(one: Statement) -> list[re.Match[str]]:
    """Return the matches of the source's locale names in a statement, each name in group 2."""
    if found := one.match(COLLATION):
        return [found]
    used = re.finditer(COLLATE, one.shape)
    return [found for found in used if not found[1] or one.name(found) == "pg_catalog"]
