"""Parse a pg_dumpall file: the roles, then one pg_dump for each database. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from itertools import chain, islice

from citadelle.base.errors import CitadelleError
from citadelle.databases.dump import dump_survey, dump_text
from citadelle.databases.dump.dump_survey import QUALIFIED, Survey
from citadelle.databases.dump.dump_text import COMPLETE, NAME, START, Statement
from citadelle.databases.dump.load_job import Lines

FIRST, LAST = (
    b"-- PostgreSQL database cluster dump",
    b"-- PostgreSQL database cluster dump complete",
)
# Statements that do not describe the server: session setup, role comments and --clean.
NEEDLESS = r"\\|SET |DROP |COMMENT ON ROLE "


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
