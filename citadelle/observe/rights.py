"""Review the privileges: who may do what, in which database, and from where, as HTML and CSV.

They are read from the primary's catalog and the hba files in service, never from databases.yml, so
manual grants show too. Only the catalog is read, so no application code runs.
"""

from __future__ import annotations

import codecs
import csv
import io
import json
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import asdict, astuple, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, NamedTuple

from citadelle.base import files, pages
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.clients import engine
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import every_database
from citadelle.databases.every_database import Unread
from citadelle.model.cluster import Cluster
from citadelle.model.parsing import quoting

POOLER_HBA = "/etc/citadelle/pgbouncer_hba.conf"
EVERYTHING = "tout"
CLUSTER = """
SELECT json_build_object(
  'hba', pg_read_file(current_setting('hba_file')),
  'databases', (SELECT json_agg(datname ORDER BY datname) FROM pg_database),
  'accounts', (SELECT json_agg(json_build_object('oid', r.oid::int8, 'name', rolname,
      'password', rolpassword IS NOT NULL, 'expired', coalesce(rolvaliduntil < now(), false),
      'until', to_char(nullif(rolvaliduntil, 'infinity') AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI'),
      'powers', array_remove(ARRAY[CASE WHEN rolsuper THEN 'SUPERUSER' END,
        CASE WHEN rolcreaterole THEN 'CREATEROLE' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
        CASE WHEN rolreplication THEN 'REPLICATION' END,
        CASE WHEN rolbypassrls THEN 'BYPASSRLS' END], NULL),
      'groups', ARRAY(SELECT g.rolname FROM pg_roles g WHERE NOT r.rolsuper AND g.oid <> r.oid
        AND pg_has_role(r.oid, g.oid, 'MEMBER') ORDER BY 1)) ORDER BY rolname)
    FROM pg_authid r WHERE rolcanlogin));
"""
# This lists the privileges of each account that may connect, including those of the roles that it
# can SET ROLE to. Accounts are identified by OID, because role names have no defined encoding.
DATABASE = """
SET jit = off;
WITH acting AS MATERIALIZED (
  SELECT a.oid AS account, r.oid AS role FROM pg_roles a JOIN pg_roles r
    ON a.oid = r.oid
    OR pg_has_role(a.oid, r.oid, 'SET') AND (r.rolsuper OR NOT pg_has_role(a.oid, r.oid, 'USAGE'))
  WHERE a.rolcanlogin AND NOT a.rolsuper
    AND has_database_privilege(a.oid, current_database(), 'CONNECT')
), schemas AS MATERIALIZED (
  SELECT oid, nspname FROM pg_namespace WHERE nspname !~ '^pg_' AND nspname <> 'information_schema'
), relations AS MATERIALIZED (
  SELECT c.oid, c.relowner, nspname, relname, n.oid AS schema,
    count(*) OVER (PARTITION BY n.oid) AS siblings
  FROM pg_class c JOIN schemas n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'f')
), held AS (
  SELECT account, 0 AS kind, ''::name AS schema, ''::name AS name, 0 AS siblings, rank, one
  FROM acting, unnest('{CONNECT,CREATE,TEMPORARY}'::text[]) WITH ORDINALITY AS w (one, rank)
  WHERE has_database_privilege(role, current_database(), one)
  UNION SELECT account, 1, nspname, '', 0, 1, 'CREATE' FROM acting, schemas
  WHERE has_schema_privilege(role, oid, 'CREATE')
  UNION SELECT account, 2, nspname, relname, siblings, rank, CASE
    WHEN one = 'OWNER' THEN one
    WHEN has_table_privilege(role, oid, one) THEN one ELSE one || ' (colonnes)' END
  FROM acting, relations, unnest('{OWNER,SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER,
    MAINTAIN}'::text[]) WITH ORDINALITY AS w (one, rank)
  WHERE has_schema_privilege(role, schema, 'USAGE') AND CASE
    WHEN one = 'OWNER' THEN pg_has_role(role, relowner, 'USAGE')
    WHEN one IN ('SELECT', 'INSERT', 'UPDATE', 'REFERENCES')
      THEN has_any_column_privilege(role, oid, one)
    ELSE has_table_privilege(role, oid, one) END
  UNION SELECT account, 3, nspname, proname, 0, 1, 'EXECUTE'
  FROM acting, pg_proc p JOIN schemas n ON n.oid = pronamespace
  WHERE prosecdef AND has_schema_privilege(role, n.oid, 'USAGE')
    AND has_function_privilege(role, p.oid, 'EXECUTE')
), objects AS (
  SELECT account, kind, schema, name, siblings, string_agg(one, ', ' ORDER BY rank, one) AS rights
  FROM held GROUP BY 1, 2, 3, 4, 5
), summed AS (
  -- The same rights on all the tables of a schema are one row.
  SELECT DISTINCT account, kind, schema, rights, CASE WHEN siblings > 1
    AND count(*) OVER (PARTITION BY account, kind, schema, rights) = siblings
    THEN '' ELSE name END AS name, siblings FROM objects
)
-- In SQL_ASCII, a name may be any bytes.
SELECT CASE WHEN getdatabaseencoding() = 'SQL_ASCII' THEN json_build_array(account::int8, kind,
    encode(convert_to(schema, 'SQL_ASCII'), 'escape'),
    encode(convert_to(name, 'SQL_ASCII'), 'escape'), siblings, rights)
  ELSE json_build_array(account::int8, kind, schema, name, siblings, rights) END
FROM summed ORDER BY account, kind, schema, name;
"""
KINDS = ("base", "schéma", "table ou vue", "fonction SECURITY DEFINER")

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

STEM = "droits"
COLUMNS = (
    # These describe the account.
    "compte",
    "attributs",
    "groupes",
    "fin du mot de passe (UTC)",
    # These describe one of its privileges in a database.
    "base",
    "depuis",
    "objet",
    "schéma",
    "nom",
    "droits",
)
# A spreadsheet would convert these values: formulas, numbers, dates and booleans.
CONVERTED = re.compile(
    r"(?i)[\W\d]|(true|false|vrai|faux)\Z|(jan|f[eé][bv]|mar|a[pv]r|ma[iy]|ju[iln]|a[ou]|sep|oct"
    r"|nov|d[eé]c)[^\W\d]*[-./ ]*\d+\Z"
)
# A spreadsheet that is set to another separator would start a cell, and a formula, here.
INNER_FORMULA = re.compile(r"(?<=[,;\t\r\n])(?=[\s\"]*[-=+@])")


@dataclass(frozen=True)
class Right:
    """The privileges of an account on one object of a database."""

    kind: str
    schema: str
    name: str
    rights: str


@dataclass(frozen=True)
class Access:
    """An account's privileges in a database; with no ``sources``, it cannot connect to use them."""

    database: str
    sources: list[str]
    rights: list[Right]


@dataclass(frozen=True)
class Account:
    """A role that may log in; ``until`` is when its password expires, in UTC."""

    name: str
    powers: list[str]
    groups: list[str]
    until: str
    accesses: list[Access]


def review(
    cluster: Cluster, leader: str, on_database: Callable[[str], None]
) -> tuple[list[Account], list[Unread]]:
    """Return every account, sorted by name, and the databases that could not be read.

    ``on_database`` is called before each database.
    """
    catalog = json.loads(run_sql(cluster.topology, leader, CLUSTER))
    sources = _Sources(cluster, parse_hba(catalog["hba"]), _pooler_lines(cluster))
    run = every_database.on_node(cluster.topology, leader, CHECKPOINT_SECONDS)
    held: dict[str, dict[int, list[Right]]] = {}
    unread = []
    for database in catalog["databases"]:
        on_database(database)
        answers = every_database.read(run, DATABASE, [database])
        held |= {name: _rights(output) for name, output in answers.outputs.items()}
        unread += answers.unread
    accounts = []
    for row in catalog["accounts"]:
        everything = [Right(KINDS[0], "", "", EVERYTHING)] if "SUPERUSER" in row["powers"] else []
        accesses = []
        for database, by_account in held.items():
            if rights := everything or by_account.get(row["oid"]):
                origins = [*dict.fromkeys(sources.of(row, database))]
                accesses.append(Access(database, origins, rights))
        until = row["until"] or ""
        accounts.append(Account(row["name"], row["powers"], row["groups"], until, accesses))
    return accounts, unread


def _rights(output: str) -> dict[int, list[Right]]:
    found: dict[int, list[Right]] = {}
    for row in filter(None, output.split("\n")):
        account, kind, schema, name, siblings, rights = json.loads(row)
        what = f"les {siblings} tables et vues" if siblings and not name else KINDS[kind]
        shown = "propriétaire" if rights.startswith("OWNER") else rights
        found.setdefault(account, []).append(Right(what, schema, name, shown))
    return found


def _pooler_lines(cluster: Cluster) -> list[HbaRule]:
    """Return the hba rules of the first pooler that answers; PostgreSQL cannot see its clients."""
    for pooler in cluster.pgbouncer:
        try:
            text = engine.execute(cluster.topology.container(pooler), "cat", POOLER_HBA)
        except CitadelleError:
            continue
        return parse_hba(text)
    raise CitadelleError("Aucun PgBouncer ne dit qui il admet : « invoke status ».")


@dataclass(frozen=True)
class _Sources:
    cluster: Cluster
    server: list[HbaRule]
    pooler: list[HbaRule]

    def of(self, account: dict[str, Any], database: str) -> Iterator[str]:
        """Yield the addresses from which an account can connect to a database, with the method."""
        poolers = {f"{address}/32" for address in self.cluster.topology.pooler_addresses()}
        name, usable = account["name"], account["password"] and not account["expired"]
        found = [
            line
            for line in matching_rules(self.server, name, account["groups"], [database])
            if usable or line.method != "scram-sha-256"
        ]
        admitted = [line for line in found if line.method != "reject"]
        entries = [quoting.entry(database, suffix) for suffix in quoting.ENTRIES]
        # citadelle.pgbouncer_lookup refuses these roles (config/postgresql/schema.sql.j2).
        refused = {"SUPERUSER", "REPLICATION", "BYPASSRLS"} & {*account["powers"]}
        pooled = [*matching_rules(self.pooler, name, (), entries)] if usable else []
        if refused or not any(line.address in (*poolers, "all") for line in admitted):
            pooled = []
        for line in found if admitted else ():
            if line.address not in poolers or not (pooled or line.method == "reject"):
                yield describe_rules(line)
        yield from (f"par PgBouncer, {describe_rules(line)}" for line in pooled)


class HbaRule(NamedTuple):
    """One hba rule; a name is in quotes unless it is a keyword, a group or a pattern."""

    kind: str
    databases: list[str]
    users: list[str]
    address: str
    method: str
    certificate: bool = False


def parse_hba(text: str) -> list[HbaRule]:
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


def matching_rules(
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


def describe_rules(line: HbaRule) -> str:
    """Describe a rule's source address and authentication method, in French."""
    labels = {"": "socket du conteneur", **dict.fromkeys(ANYWHERE, "partout")}
    source = labels.get(line.address, f"réseau {line.address}")
    if line.method == "reject":
        return f"sauf {source}"
    proof = METHODS.get(line.method, line.method)
    return f"{source} ({proof}{' et certificat' if line.certificate else ''})"


def write(
    folder: Path,
    cluster: str,
    node: str,
    accounts: Sequence[Account],
    unread: Sequence[Unread] = (),
) -> list[Path]:
    """Write the review as HTML, JSON and CSV, and return the paths of the page and the CSV."""
    bases = {access.database for account in accounts for access in account.accesses}
    summary = f"{quantity(len(accounts), 'compte')}, {quantity(len(bases), 'base')}."
    summary = " ".join([summary, *map(str, unread)])
    head = pages.Head("revue des droits", datetime.now(UTC), None, summary, cluster)
    page = pages.render("observe/rights.html.j2", head, node=node, accounts=accounts)
    sheet = folder / f"{STEM}.csv"
    files.replace(sheet, as_csv(accounts))
    return [pages.write(folder, STEM, page, [*map(asdict, accounts)]), sheet]


def as_csv(accounts: Sequence[Account]) -> bytes:
    """Return the CSV in the form that a French spreadsheet opens: semicolons, UTF-8 with a BOM."""
    text = io.StringIO()
    rows = ([*map(escape_cell, row)] for row in (COLUMNS, *_csv_rows(accounts)))
    csv.writer(text, delimiter=";", quoting=csv.QUOTE_ALL).writerows(rows)
    return codecs.BOM_UTF8 + text.getvalue().encode()


def _csv_rows(accounts: Sequence[Account]) -> Iterator[tuple[str, ...]]:
    for one in accounts:
        who = (one.name, ", ".join(one.powers), ", ".join(one.groups), one.until)
        if not one.accesses:
            yield (*who, *[""] * (len(COLUMNS) - len(who)))
        for access in one.accesses:
            where = (access.database, " | ".join(access.sources) or "nulle part")
            yield from ((*who, *where, *astuple(right)) for right in access.rights)


def escape_cell(text: str) -> str:
    """Put an apostrophe before anything that a spreadsheet would evaluate or convert."""
    return ("'" if CONVERTED.match(text) else "") + INNER_FORMULA.sub("'", text)
