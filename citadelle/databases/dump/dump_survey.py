"""Survey a dump: find what it needs, and what only a superuser could load. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from citadelle.base.errors import CitadelleError
from citadelle.databases.comparison import EVERYBODY, Inventory
from citadelle.databases.dump import dump_text
from citadelle.databases.dump.dump_text import NAME, Rows, Statement
from citadelle.model.parsing.quoting import LISTS, format_list

QUALIFIED = rf"{NAME}(?:\.{NAME})?"
# These patterns capture role names in the groups `owner`, `actor`, `grantee` and `subjects`.
OWNER = rf"ALTER .* OWNER TO (?P<owner>{NAME});$"
DEFAULTS = rf"ALTER DEFAULT PRIVILEGES FOR ROLE (?P<owner>{NAME}) "
ACTOR = rf"SET SESSION AUTHORIZATION (?!DEFAULT;)(?P<actor>{NAME}|'_*');$"
MAPPING = rf"CREATE USER MAPPING FOR (?!public )(?P<actor>{NAME}) "
GRANTEE = (
    r"(?:GRANT|REVOKE|ALTER DEFAULT PRIVILEGES) .* (?:TO|FROM) (?!PUBLIC;)"
    rf"(?P<grantee>{NAME})(?: WITH GRANT OPTION)?;$"
)
POLICY = rf"CREATE POLICY [^(]* TO (?P<subjects>{NAME}(?:, {NAME})*)"
EXTENSION = rf"CREATE EXTENSION IF NOT EXISTS ({NAME}) WITH SCHEMA ({NAME});"
SERVER = rf"CREATE SERVER ({NAME}) "
RELATION = (
    r"CREATE (?:UNLOGGED |FOREIGN |MATERIALIZED )?(?:TABLE|VIEW|SEQUENCE) " rf"({NAME}\.{NAME})"
)
# Statements about the database itself rather than its contents (pg_dump --create).
DATABASE = (
    r"(?:CREATE|ALTER|DROP|COMMENT ON) DATABASE |(?:GRANT|REVOKE) [A-Z, ]+ ON DATABASE "
    rf"|ALTER ROLE {NAME} IN DATABASE |\\connect |\\encoding SQL_ASCII$"
)
# The audit trigger in a dump of a Citadelle database; config/postgresql/base.sql.j2 recreates it.
AUDIT_TRIGGER = r'(?:CREATE|ALTER) EVENT TRIGGER "?citadelle_audit"? '
RESTRICT = r"\\(?:un)?restrict \w+$"
ROUTINE = rf"CREATE (?:FUNCTION|PROCEDURE) ({QUALIFIED})\("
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
REFUSED = {
    rf"CREATE EVENT TRIGGER ({NAME})": "déclencheur d'événement",
    rf"CREATE SUBSCRIPTION ({NAME})": "souscription",
    rf"CREATE FOREIGN DATA WRAPPER ({NAME})": "connecteur de données étrangères",
    rf"CREATE (?:OR REPLACE |TRUSTED |PROCEDURAL )*LANGUAGE ({NAME})": "langage",
    rf"CREATE OPERATOR (?:CLASS|FAMILY) ({QUALIFIED})": "classe d'opérateurs",
    rf"CREATE ACCESS METHOD ({NAME})": "méthode d'accès",
    rf"CREATE TEXT SEARCH (?:PARSER|TEMPLATE) ({QUALIFIED})": "analyseur de texte",
    rf"CREATE TYPE ({QUALIFIED}) \(\s*INTERNALLENGTH": "type de base",
    r"CREATE CAST (\(.*\)) WITHOUT FUNCTION": "conversion binaire",
    r"CREATE TRANSFORM (FOR \S+)": "transformation",
    r"SECURITY LABEL (.*) IS ": "étiquette de sécurité",
    rf"{ROUTINE}.*\n    LANGUAGE \w+[^\n]* LEAKPROOF": "fonction LEAKPROOF",
    rf"CREATE USER MAPPING FOR public (SERVER {NAME})": "correspondance pour PUBLIC",
    r"(\\\S*)": "commande de psql",
}


@dataclass
class Survey:
    """The findings of one pass over a dump; ``size`` is its data size, ``obstacles`` are French."""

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
    obstacles: list[str] = field(default_factory=list)
    size: int = 0

    @property
    def holds_data(self) -> bool:
        """Whether the dump contains more than extensions and the public schema."""
        return any(
            "EXTENSION " not in one and one != "SCHEMA public" for one in self.inventory.objects
        )

    @classmethod
    def read(cls, lines: Iterable[bytes]) -> Survey:
        """Survey a dump from its lines, reading them all."""
        objects: dict[str, str] = {}
        versions = [0]

        def heading(comment: Statement) -> None:
            versions.extend(map(int, re.findall(r"^-- Dumped from \D+(\d+)", comment.text)))
            if header := HEADING.match(comment.text.replace('"', "")):
                schema = f"{header[3]}.".removeprefix("-.")
                objects[f"{header[2]} {schema}{header[1]}"] = "" if header[4] == "-" else header[4]

        found = cls.of(dump_text.read(lines, heading))
        found.inventory.objects, found.version = objects, versions[-1]
        return found

    @classmethod
    def of(cls, items: Iterable[Statement | Rows]) -> Survey:
        """Survey a dump from its parsed statements and rows."""
        found = cls()
        for item in items:
            if isinstance(item, Rows):
                found.size += len(item.data)
            elif item.text.startswith(("INSERT ", "SELECT ")):
                found.size += len(item.text)
            elif item.match(DATABASE):
                found._database(item)
            elif not (item.match(RESTRICT) or re.match(AUDIT_TRIGGER, item.text)):
                found._roles(item)
                found._objects(item)
        return found

    def _database(self, one: Statement) -> None:
        if one.match(DECIDED):
            self.decided.append(one.text)
        if found := one.match(rf"CREATE DATABASE ({NAME})"):
            if self.name:
                raise CitadelleError("Ce fichier a plusieurs bases : un pg_dump par base.")
            self.name = one.name(found)
            self.inventory.options = options(one)
        elif found := one.match(rf"ALTER DATABASE {NAME} SET ({QUALIFIED}) TO (.*);"):
            self.inventory.settings.setdefault(EVERYBODY, {}).update(setting(one, found))
        elif found := one.match(ROLE_SETTING):
            self.inventory.settings.setdefault(one.name(found), {}).update(setting(one, found, 2))
        elif found := one.match(OWNER):
            self.owner = one.name(found)
        elif found := one.match(rf"(GRANT|REVOKE) \S*(?:ALL|CONNECT).* (?:TO|FROM) ({NAME})"):
            self.closed = found[1] == "REVOKE" if found[2] == "PUBLIC" else self.closed
            self.connecting.update([one.name(found, 2)] if found[1] == "GRANT" else [])

    def _roles(self, one: Statement) -> None:
        if one.match("CREATE ROLE "):
            raise CitadelleError("Ce pg_dump crée des rôles : ôtez ces lignes, ils seront créés.")
        if found := one.match(PRIVILEGE):
            what = " ".join(
                one.part(found, group).strip() for group in (1, 2, 3, 5) if found[group]
            )
            # Normalized across pg_dump versions, with or without --quote-all-identifiers.
            self.inventory.rights.add(
                (one.name(found, 4), re.sub(r'"|(?<=[(,]) ?(IN )?', "", what))
            )
        for patterns, roles in (
            ((OWNER, DEFAULTS), self.owners),
            ((ACTOR, MAPPING), self.actors),
            ((GRANTEE, POLICY), self.grantees),
        ):
            for found in filter(None, map(one.match, patterns)):
                roles.update(one.names(found))

    def _objects(self, one: Statement) -> None:
        self.collations.update(one.name(found, 2) for found in collations(one))
        if found := one.match(EXTENSION):
            self.extensions[one.name(found)] = one.name(found, 2)
        elif found := one.match(SERVER):
            self.servers.append(one.name(found))
        elif found := one.match(rf"{ROUTINE}.*?\n    LANGUAGE ({NAME})"):
            language = one.name(found, 2)
            # The constructors of a range type are internal too, but are not dumped.
            if language in ("c", "internal") or re.fullmatch(r"pl\w+u", language):
                self.obstacles.append(f"fonction {one.part(found)}, en langage {language}")
        for pattern, kind in REFUSED.items():
            if found := one.match(pattern):
                self.obstacles.append(f"{kind} {one.part(found)}")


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
