"""Parse a pg_dumpall file, and plan how its roles and databases are created in the cluster. Pure.

The file contains the roles, then one pg_dump for each database.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property
from itertools import chain, islice
from zoneinfo import ZoneInfo

from citadelle.base.errors import CitadelleError
from citadelle.databases import role_settings
from citadelle.databases.dump import dump_survey, dump_text, load_job, loading
from citadelle.databases.dump.dump_survey import QUALIFIED, Survey
from citadelle.databases.dump.dump_text import COMPLETE, NAME, START, Statement
from citadelle.databases.dump.load_job import Lines
from citadelle.model.catalog import Profile
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.settings import Settings
from citadelle.model.validation.catalog_rules import SYSTEM_ROLES

PRIVILEGED_ATTRIBUTES = ("SUPERUSER", "CREATEROLE", "CREATEDB", "REPLICATION", "BYPASSRLS")
SCRAM = re.compile(r"SCRAM-SHA-256\$\d{1,6}:[\w+/=]+\$[\w+/=]+:[\w+/=]+")

FIRST, LAST = (
    b"-- PostgreSQL database cluster dump",
    b"-- PostgreSQL database cluster dump complete",
)
# Statements that do not describe the server: session setup, role comments and --clean.
NEEDLESS = r"\\|SET |DROP |COMMENT ON ROLE "


@dataclass
class Plan:
    """A load plan. ``taken`` are the databases to load, ``own`` the settings open to any role."""

    settings: Settings
    server: Server
    taken: list[Survey]
    own: frozenset[str]

    @cached_property
    def roles(self) -> dict[str, Account]:
        """The roles to create, which exclude those named like a role of the cluster."""
        return {
            name: one
            for name, one in self.server.roles.items()
            if not (load_job.is_internal_role(self.settings, name) or name in SYSTEM_ROLES)
        }

    def owner(self, one: Survey) -> str:
        """Return a database's owner: its former owner, that of its objects, or a new role."""
        candidates = {one.owner, *one.owners} & self.roles.keys()
        if one.owners - candidates:  # the owner gets what the superuser had
            candidates &= {one.owner, one.name}
        free = one.name if one.name not in self.server.roles else f"{one.name}_owner"
        return (
            role_settings.application_role(one.inventory, candidates, one.owner, one.name) or free
        )

    def databases(self) -> dict[str, dict[str, object]]:
        """Return the databases' entries for databases.yml."""
        return {
            one.name: {"owner": self.owner(one), **loading.declaration(one.name, one)}
            for one in self.taken
        }

    def declared_roles(self) -> dict[str, dict[str, object]]:
        """Return the roles' entries for databases.yml; privileges come from the dump's grants."""
        owners, found = {*map(self.owner, self.taken)}, dict[str, dict[str, object]]()
        groups = {name for name, one in self.roles.items() if "LOGIN" not in one.attributes}
        for name, one in self.roles.items():
            # A member of an owner would act as that owner.
            keys: dict[str, object] = {"groups": [g for g in one.groups if g in groups - owners]}
            if name not in groups:
                entered = (d.name for d in self._accessible(name) if self.owner(d) != name)
                keys["databases"] = dict.fromkeys(entered, str(Profile.CONNECT))
                keys["settings"] = self._portable_settings(one)
                keys |= {"connection_limit": one.limit, "expires": self._last_day(one.until)}
            found[f"+{name}" if name in groups else name] = keys
        return found

    def _portable_settings(self, one: Account) -> dict[str, str]:
        return role_settings.portable({k: v for k, v in one.settings.items() if k in self.own})

    def _accessible(self, name: str) -> list[Survey]:
        """Return the databases that mention a role or one of its groups, and let it connect."""
        family = [name]
        for role in family:
            family += [g for g in self.roles[role].groups if g in self.roles and g not in family]
        return [
            one
            for one in self.taken
            if {*family} & {one.owner, *one.connecting}
            or (not one.closed and {*family} & (one.owners | one.grantees))
        ]

    def _last_day(self, until: str) -> str:
        if until in ("", "infinity"):
            return ""
        with suppress(ValueError, OverflowError):
            end = datetime.fromisoformat(until) - timedelta(seconds=86399)
            return end.astimezone(ZoneInfo(self.settings.time_zone)).date().isoformat()
        return "1970-01-01"

    def creation(self, mark: str) -> str:
        """Return SQL that creates the roles, without privileged attributes, and their grants."""
        sql = []
        for name, one in self.roles.items():
            words = ["NOINHERIT"] if "NOINHERIT" in one.attributes else []
            if "LOGIN" in one.attributes and SCRAM.fullmatch(one.verifier):
                words.append(f"LOGIN PASSWORD {literal(one.verifier)}")
            sql.append(f"CREATE ROLE {identifier(name)} {' '.join(words)};")
            sql.append(f"COMMENT ON ROLE {identifier(name)} IS {literal(mark)};")
        for name, one in self.roles.items():
            for group in one.groups.keys() & self.roles.keys():
                options = f" WITH {', '.join(one.groups[group])}" if one.groups[group] else ""
                sql.append(f"GRANT {identifier(group)} TO {identifier(name)}{options};")
        return "\n".join(["BEGIN;", *sql, "COMMIT;"])

    def left(self) -> Iterator[str]:
        """Yield, in French, what is not carried over."""
        yield from self.server.others
        if theirs := sorted(self.server.roles.keys() - self.roles.keys()):
            yield f"rôles {', '.join(theirs)} : ces noms sont au cluster"
        for name, one in self.roles.items():
            lost = [power for power in PRIVILEGED_ATTRIBUTES if power in one.attributes]
            lost += [f"membre de {group}" for group in one.groups if group not in self.roles]
            login = "LOGIN" in one.attributes
            lost += [
                f"réglage {key}"
                for key in one.settings
                if not (login and key in self._portable_settings(one))
            ]
            if login and not SCRAM.fullmatch(one.verifier):
                lost.append("son mot de passe, absent ou en MD5 (« invoke db.password »)")
            if login and not self._accessible(name):
                lost.append("son accès : aucune base ne le nomme")
            if lost:
                yield f"rôle {name} : {', '.join(lost)}"


@dataclass
class Account:
    """One role of the file; ``groups`` maps each of its groups to the options of that GRANT."""

    attributes: set[str] = field(default_factory=set)
    verifier: str = field(default="", repr=False)
    until: str = ""
    limit: str = ""
    settings: dict[str, str] = field(default_factory=dict)
    groups: dict[str, list[str]] = field(default_factory=dict)


@dataclass
class Server:
    """The contents of the file; ``others`` are the global statements that are not about roles."""

    roles: dict[str, Account] = field(default_factory=dict)
    databases: list[Survey] = field(default_factory=list)
    others: list[str] = field(default_factory=list)

    @classmethod
    def of(cls, lines: Iterator[bytes]) -> Server:
        """Parse the whole file."""
        found = cls()
        for between, dump in parts(lines):
            entered = ""
            for one in dump_text.read([*between, COMPLETE]):
                if isinstance(one, Statement):
                    found._global(one)
                    entered = one.text.split()[-1] if one.match(r"\\connect ") else entered
            if dump:
                found.databases.append(survey := Survey.read(dump))
                survey.name = survey.name or entered.strip('"')
        return found

    def _global(self, one: Statement) -> None:
        if found := one.match(rf"(?:CREATE|ALTER) ROLE ({NAME})"):
            _describe(self.roles.setdefault(one.name(found), Account()), one)
        elif found := one.match(rf"GRANT ({NAME}) TO ({NAME})(.*)"):
            options = re.findall("ADMIN OPTION|(?:INHERIT|SET) (?:TRUE|FALSE)", found[3])
            self.roles.setdefault(one.name(found, 2), Account()).groups[one.name(found)] = options
        elif one.match("CREATE DATABASE "):
            raise CitadelleError("Ce fichier est trop ancien : prenez pg_dumpall 11 ou plus.")
        elif not one.match(NEEDLESS):
            self.others.append(one.text)


def _describe(account: Account, one: Statement) -> None:
    if found := one.match(rf"ALTER ROLE {NAME} SET ({QUALIFIED}) TO (.*);"):
        account.settings |= dump_survey.setting(one, found)
    elif found := one.match(rf"ALTER ROLE {NAME} WITH ([A-Z ]+)"):
        account.attributes = {*found[1].split()}
        clauses = (r".* PASSWORD ('_*')", r".* VALID UNTIL ('_*')", r".* CONNECTION LIMIT (\d+)")
        values = (one.name(clause) if clause else "" for clause in map(one.match, clauses))
        account.verifier, account.until, account.limit = values


def parts(lines: Iterator[bytes]) -> Iterator[tuple[list[bytes], Lines | None]]:
    """Yield each database's dump with the lines before it, then the final lines with None."""
    between: list[bytes] = []
    for line in lines:
        if line.rstrip() != START:
            between.append(line)
            continue
        dump = _dump(chain([line], lines))
        yield between, (one for one in dump)
        for _ in dump:  # skip what the caller did not read
            continue
        between = []
    if LAST not in map(bytes.rstrip, between):
        raise CitadelleError(dump_text.TRUNCATED)
    yield between, None


def _dump(lines: Iterator[bytes]) -> Iterator[bytes]:
    for line in lines:
        yield line
        if line == COMPLETE + b"\n":
            return


def one_database(lines: Iterator[bytes], name: str) -> tuple[Survey, int]:
    """Return a database's survey, with its roles' global settings, and its index in the file."""
    server = Server.of(lines)
    if name not in (names := [one.name for one in server.databases]):
        raise CitadelleError(f"Pas de base « {name} » dans ce fichier ({', '.join(names)}).")
    one = server.databases[rank := names.index(name)]
    settings = one.inventory.settings
    for role in {one.owner, *one.owners, *one.grantees} & server.roles.keys():
        settings[role] = server.roles[role].settings | settings.get(role, {})
    return one, rank


def dump(lines: Lines, rank: int) -> Lines:
    """Yield the lines of one database's dump."""
    with closing(lines):
        yield from next(islice(parts(lines), rank, None))[1] or ()
