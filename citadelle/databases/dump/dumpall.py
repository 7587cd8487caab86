"""Parse a pg_dumpall file, and plan how its roles and databases are created in the cluster. Pure.

The file contains the roles, then one pg_dump for each database.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from itertools import chain
from typing import Any
from zoneinfo import ZoneInfo

from citadelle.base.errors import CitadelleError
from citadelle.databases import comparison, role_settings
from citadelle.databases.dump import carry_over, loading, recognise
from citadelle.databases.dump.chunks import Report
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import COMPLETE, START, TRUNCATED, Comment, Item, Items
from citadelle.databases.dump.statement import Statement, options, restored, value
from citadelle.model.catalog import Profile
from citadelle.model.catalog.secret_settings import masked, may_hold_key, protected
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.settings import Settings
from citadelle.model.validation.catalog_rules import SYSTEM_ROLES, cluster_users

PRIVILEGED_ATTRIBUTES = ("SUPERUSER", "CREATEROLE", "CREATEDB", "REPLICATION", "BYPASSRLS")
SCRAM = re.compile(r"SCRAM-SHA-256\$\d{1,6}:[\w+/=]+\$[\w+/=]+:[\w+/=]+")

FIRST, LAST = "-- PostgreSQL database cluster dump", "-- PostgreSQL database cluster dump complete"
# The orders in which DateStyle may have put the day and the month.
DATE_ORDERS = ("DMY", "MDY")
# databases.yml takes the days from 1970 to 9999, and this many connections at most.
LAST_SECOND, MAX_CONNECTIONS = 253402128000, 5000
# A role's last day ends this many seconds after it begins.
DAY = 86399
# Selects what :meth:`Plan.differences` compares.
ROLES = """
SELECT json_object_agg(rolname, json_build_object('verifier', coalesce(rolpassword, ''),
  'attributes', ARRAY[CASE WHEN rolcanlogin THEN 'LOGIN' END,
    CASE WHEN NOT rolinherit THEN 'NOINHERIT' END, CASE WHEN rolsuper THEN 'SUPERUSER' END,
    CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
    CASE WHEN rolreplication THEN 'REPLICATION' END, CASE WHEN rolbypassrls THEN 'BYPASSRLS' END],
  'end', extract(epoch FROM nullif(rolvaliduntil, 'infinity'))::float8,
  'limit', coalesce(nullif(rolconnlimit, -1)::text, ''),
  'settings', (SELECT setconfig FROM pg_db_role_setting WHERE (setrole, setdatabase) = (a.oid, 0)),
  'groups', ARRAY(SELECT pg_get_userbyid(roleid) FROM pg_auth_members WHERE member = a.oid)))
FROM pg_authid a;
"""
# Statements that do not describe the server: session setup and --clean.
NEEDLESS = ("psql", "variable_set", "drop_role", "dropdb", "drop_table_space")
# The parser's names for the attributes of a role.
ATTRIBUTES = {"canlogin": "LOGIN", "isreplication": "REPLICATION"}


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
            if not carry_over.is_internal_role(self.settings, name)
            if name not in (*SYSTEM_ROLES, *cluster_users(self.settings))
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
                keys["settings"] = protected("role", name, self._portable_settings(one))
                limit = one.limit and str(min(int(one.limit), MAX_CONNECTIONS))
                keys |= {"connection_limit": limit, "expires": self._last_day(one.end)}
            # The entry of its database is enough to declare an owner, which then goes with it.
            if name not in owners - groups or any(keys.values()):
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

    def _last_day(self, end: float | None) -> str:
        """Return the last day that is over at this time, so that no role lasts longer here."""
        return "" if end is None else self._local(end - DAY).date().isoformat()

    def _local(self, seconds: float) -> datetime:
        zone = ZoneInfo(self.settings.time_zone)
        return datetime.fromtimestamp(min(max(seconds, 0), LAST_SECOND), zone)

    def differences(self, rows: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
        """Yield how the roles that :data:`ROLES` selected differ from those of the file."""
        here = {}
        for name in self.roles.keys() & rows.keys():
            one = Account(**rows[name])
            one.attributes, one.settings = (
                {*one.attributes},
                role_settings.parse(one.settings or ()),
            )
            one.groups = {g: [] for g in one.groups if not g.endswith(f":{Profile.CONNECT}")}
            here[name] = self._facts(one, self.roles[name])
        source = {name: self._facts(one, one) for name, one in self.roles.items()}
        return comparison.role_differences(source, here)

    def _facts(self, one: Account, source: Account) -> dict[str, str]:
        known = ("LOGIN", "NOINHERIT", *PRIVILEGED_ATTRIBUTES)
        facts = {
            "attributs": " ".join(word for word in known if word in one.attributes),
            "groupes": ", ".join(sorted(one.groups)),
        }
        if "LOGIN" not in source.attributes:  # the rest only matters to a session
            return facts
        # A role that ends at midnight ends here one second earlier, with its last day.
        end = "" if one.end is None else f"{self._local(one.end + 1):%Y-%m-%d %H:%M}"
        password = "celui de la source" if one.verifier == source.verifier else "un autre"
        facts |= {"mot de passe": one.verifier and password, "fin": end, "limite": one.limit}
        return facts | {
            f"réglage {name}": masked(text) if may_hold_key(name, text) else text
            for name, text in one.settings.items()
        }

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
    # VALID UNTIL as the source wrote it, then in seconds since 1970 once PostgreSQL has read it.
    until: str = ""
    end: float | None = None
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
    def of(cls, items: Iterable[Item]) -> Server:
        """Parse the whole file."""
        found = cls()
        # Before version 11, the statements on each database come with the roles.
        described: dict[str, list[Statement]] = {}
        for between, dump in parts(items):
            entered = ""
            for one in between:
                kind, name = recognise.target(one)
                if (database := recognise.connected(one)) is not None:
                    entered = database
                elif kind == "DATABASE" and one.kind != "dropdb":
                    described.setdefault(name, []).append(one)
                else:
                    found._global(one)
            if dump:
                found.databases.append(survey := Survey.of(chain(described.pop(entered, ()), dump)))
                survey.name = survey.name or entered
        return found

    @property
    def dates(self) -> list[str]:
        """The ends of validity of the accounts, as the source wrote them."""
        accounts = (one for one in self.roles.values() if "LOGIN" in one.attributes)
        return sorted({one.until for one in accounts} - {"", "infinity"})

    def _global(self, one: Statement) -> None:
        node = one.node
        if one.kind == "create_role":
            self._account(node.role)
        elif one.kind == "alter_role":
            _describe(self._account(node.role.rolename), one)
        elif one.kind == "alter_role_set" and node.role.rolename:
            role, name, text = recognise.assigned(one)
            self._account(role).settings |= {} if text is None else {name: text}
        elif one.kind == "grant_role" and node.is_grant:
            given = {name.upper(): found.arg for name, found in options(node.opt).items()}
            known = (name for name in ("ADMIN", "INHERIT", "SET") if name in given)
            words = [f"{name} {str(given[name].boolean.boolval).upper()}" for name in known]
            groups = {restored(group.access_priv.priv_name): words for group in node.granted_roles}
            for member in node.grantee_roles:
                self._account(member.role_spec.rolename).groups |= groups
        elif one.kind not in NEEDLESS and (one.kind, recognise.target(one)[0]) != (
            "comment",
            "ROLE",
        ):
            self.others.append(one.text)

    def _account(self, name: str) -> Account:
        return self.roles.setdefault(restored(name), Account())


def _describe(account: Account, one: Statement) -> None:
    given = {name: found.arg for name, found in options(one.node.options).items()}
    for name, flag in (
        (name, arg.boolean) for name, arg in given.items() if arg.HasField("boolean")
    ):
        word = ATTRIBUTES.get(name, name.upper())
        account.attributes -= {word, f"NO{word}"}
        account.attributes.add(word if flag.boolval else f"NO{word}")
    texts = {name: value(arg) for name, arg in given.items()}
    account.verifier = texts.get("password", account.verifier)
    account.until = texts.get("validUntil", account.until)
    account.limit = texts.get("connectionlimit", account.limit).replace("-1", "")


def dates_sql(dates: Iterable[str], order: str, zone: str) -> str:
    """Return SQL that reads dates in one of ``DATE_ORDERS``; an invalid date gives null."""
    return f"""
SET datestyle = 'ISO, {order}'; SET timezone = {literal(zone)};
SELECT json_object_agg(written, CASE WHEN pg_input_is_valid(written, 'timestamptz')
  THEN extract(epoch FROM greatest(written::timestamptz, 'epoch'))::float8 END)
FROM unnest(ARRAY[{", ".join(map(literal, dates))}]) AS written;
"""  # noqa: S608  # literals


def possible_orders(readings: Mapping[str, Mapping[str, float | None]]) -> list[str]:
    """Return the orders that fit every date, leaving out those that would change nothing.

    ``readings`` maps each order to the result of :func:`dates_sql`.
    """
    found: list[str] = []
    for order, dates in readings.items():
        # The German style, 31.12.2030, always has the day first.
        german = order != "DMY" and any(re.match(r"\d+\.\d+\.", text) for text in dates)
        if not (german or None in dates.values() or dates in (readings[one] for one in found)):
            found.append(order)
    return found


def parts(items: Iterable[Item]) -> Iterator[tuple[list[Statement], Items | None]]:
    """Yield each database's dump with the statements before it, then the last ones with None."""
    between: list[Statement] = []
    rest, complete = iter(items), False
    for item in rest:
        if isinstance(item, Statement):
            between.append(item)
        elif item == Comment(START):
            dump = _dump(chain([item], rest))
            yield between, (one for one in dump)
            for _ in dump:  # skip what the caller did not read
                continue
            between, complete = [], False
        complete |= item == Comment(LAST)
    if not complete:
        raise CitadelleError(TRUNCATED.format(f"il lui manque sa dernière ligne, « {LAST} »"))
    yield between, None


def _dump(items: Iterator[Item]) -> Iterator[Item]:
    for item in items:
        yield item
        if isinstance(item, Comment) and item.text == COMPLETE:
            return


def one_database(items: Iterable[Item], name: str) -> tuple[Survey, int]:
    """Return a database's survey, with its roles' global settings, and its index in the file."""
    server = Server.of(items)
    if name not in (names := [one.name for one in server.databases]):
        raise CitadelleError(f"Pas de base « {name} » dans ce fichier ({', '.join(names)}).")
    one = server.databases[rank := names.index(name)]
    settings = one.inventory.settings
    for role in {one.owner, *one.owners, *one.grantees} & server.roles.keys():
        settings[role] = server.roles[role].settings | settings.get(role, {})
    return one, rank


class Cursor:
    """Reads the databases of a file; one pass serves them all if they are asked for in order."""

    def __init__(self, items: Callable[[Report], Items]) -> None:
        self._items, self._rank = items, -1
        self._report: Report = lambda _: None
        self._open: Items | None = None
        self._parts: Iterator[tuple[list[Statement], Items | None]] = iter(())

    def database(self, rank: int, report: Report) -> Items:
        """Yield the items of one database's dump."""
        self._report = report
        if self._open is None or rank <= self._rank:
            self.close()
            self._open = self._items(lambda text: self._report(text))  # noqa: PLW0108  # it changes
            self._parts, self._rank = parts(self._open), -1
        dump = None
        while self._rank < rank:
            dump, self._rank = next(self._parts, ([], None))[1], self._rank + 1
        if dump is None:
            raise CitadelleError("Le fichier a changé pendant sa lecture : relancez.")
        yield from dump

    def close(self) -> None:
        """Close the file."""
        if self._open is not None:
            self._open.close()
