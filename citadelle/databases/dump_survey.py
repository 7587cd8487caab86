"""What a dump needs, and what in it only a superuser could load. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass, field

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump_text import NAME, Rows, Statement
from citadelle.model.quoting import LISTS, listed

QUALIFIED = rf"{NAME}(?:\.{NAME})?"
# Where a statement names roles: the groups `owner`, `actor`, `grantee` and `subjects`.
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
# About the database itself, not its contents: pg_dump --create.
DATABASE = (
    r"(?:CREATE|ALTER|DROP|COMMENT ON) DATABASE |(?:GRANT|REVOKE) [A-Z, ]+ ON DATABASE "
    rf"|ALTER ROLE {NAME} IN DATABASE |\\connect |\\encoding SQL_ASCII$"
)
# What a dump of Citadelle's has of config/postgresql/base.sql.j2, which makes it again.
TRAIL = r'(?:CREATE|ALTER) EVENT TRIGGER "?citadelle_audit"? '
RESTRICT = r"\\(?:un)?restrict \w+$"
ROUTINE = rf"CREATE (?:FUNCTION|PROCEDURE) ({QUALIFIED})\("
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
    """One reading of a dump; ``size`` is that of its rows, ``obstacles`` are French."""

    name: str = ""
    options: dict[str, str] = field(default_factory=dict)
    settings: dict[str, str] = field(default_factory=dict)
    role_settings: list[str] = field(default_factory=list)
    extensions: dict[str, str] = field(default_factory=dict)
    servers: list[str] = field(default_factory=list)
    owners: set[str] = field(default_factory=set)
    actors: set[str] = field(default_factory=set)
    grantees: set[str] = field(default_factory=set)
    obstacles: list[str] = field(default_factory=list)
    size: int = 0

    @classmethod
    def of(cls, items: Iterable[Statement | Rows]) -> Survey:
        """Read a dump to its end."""
        found = cls()
        for item in items:
            if isinstance(item, Rows):
                found.size += len(item.data)
            elif item.text.startswith(("INSERT ", "SELECT ")):
                found.size += len(item.text)
            elif item.match(DATABASE):
                found._database(item)
            elif not (item.match(RESTRICT) or re.match(TRAIL, item.text)):
                found._roles(item)
                found._objects(item)
        return found

    def _database(self, one: Statement) -> None:
        if found := one.match(rf"CREATE DATABASE ({NAME})"):
            if self.name:
                raise CitadelleError("Ce fichier a plusieurs bases : un pg_dump par base.")
            self.name = one.name(found)
            for option in re.finditer(r"(\w+) = ('_*')", one.shape):
                self.options[option[1]] = one.name(option, 2)
        elif found := one.match(rf"ALTER DATABASE {NAME} SET ({QUALIFIED}) TO (.*);"):
            name, items = ".".join(one.names(found)).lower(), one.names(found, 2)
            self.settings[name] = listed(items) if name in LISTS else ", ".join(items)
        elif found := one.match(rf"ALTER ROLE ({NAME}) IN DATABASE {NAME} SET ({NAME})"):
            self.role_settings.append(f"{one.name(found, 2)} de {one.name(found)}")

    def _roles(self, one: Statement) -> None:
        if one.match("CREATE ROLE "):
            raise CitadelleError("Ce fichier vient de pg_dumpall : un pg_dump par base.")
        for patterns, roles in (
            ((OWNER, DEFAULTS), self.owners),
            ((ACTOR, MAPPING), self.actors),
            ((GRANTEE, POLICY), self.grantees),
        ):
            for found in filter(None, map(one.match, patterns)):
                roles.update(one.names(found))

    def _objects(self, one: Statement) -> None:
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
