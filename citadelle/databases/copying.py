"""Copy a database from one of our servers to the primary, for a clone or a restore.

The source's superuser only reads, since pg_dump runs none of a database's code. The copy is loaded
by an unprivileged role (dump/loader.py). An object that cannot be replayed is left out and named;
rows never are.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import chain, takewhile

from citadelle.base.errors import CitadelleError
from citadelle.clients.patroni import Patroni
from citadelle.databases import declared, role_settings
from citadelle.databases.comparison import listed
from citadelle.databases.comparison.dumps import Contents
from citadelle.databases.comparison.loaded import Verdict
from citadelle.databases.dump import dump_text, left_out, loading
from citadelle.databases.dump.chunks import Report, with_progress
from citadelle.databases.dump.dump_survey import Reading, Survey
from citadelle.databases.dump.dump_text import Items, Rows
from citadelle.databases.dump.load_job import FileOptions, LoadJob
from citadelle.databases.dump.load_outcome import Outcome
from citadelle.databases.dump.source import Source
from citadelle.databases.dump.statement import Statement
from citadelle.model.catalog import Database
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.shared.dumps import LOADER

# pg_cron exists in one database only, and a copy must not follow another server.
OPTIONS = ("--create", "--exclude-extension=pg_cron", "--no-subscriptions")
# Names the owners and grantees of large objects, which a schema-only dump leaves out.
LARGE_OBJECTS = """
SELECT DISTINCT format(CASE deptype WHEN 'o' THEN 'ALTER LARGE OBJECT 0 OWNER TO %I;'
  ELSE 'GRANT ALL ON LARGE OBJECT 0 TO %I;' END, pg_get_userbyid(refobjid))
FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
WHERE datname = current_database() AND classid = 'pg_largeobject'::regclass;
"""
# A CHECK that reads the clock, a setting or a table may refuse rows that it once accepted, and
# pg_dump would lose their whole table. This writes the SQL that drops such constraints before the
# rows, then, after an empty statement, the SQL that adds them back and validates them. PostgreSQL
# cannot validate a domain that a table holds inside another type, so those stay.
CHECKS = r"""
WITH RECURSIVE holding (domain, type, nested) AS (
  SELECT oid, oid, false FROM pg_type WHERE typtype = 'd' AND oid >= 16384
  UNION SELECT domain, coalesce(t.oid, o.reltype), nested OR t.typtype IS DISTINCT FROM 'd'
  FROM holding JOIN pg_depend ON (refclassid, refobjid) = ('pg_type'::regclass, type)
  LEFT JOIN pg_type t ON (t.tableoid, t.oid) = (classid, objid)
  LEFT JOIN pg_class o ON (o.tableoid, o.oid) = (classid, objid) AND objsubid > 0
  WHERE coalesce(t.oid, o.reltype) <> 0
), descendant (child, depth) AS (
  SELECT inhrelid, 1 FROM pg_inherits
  UNION SELECT inhrelid, depth + 1 FROM descendant JOIN pg_inherits ON inhparent = child
), depths AS (SELECT child, max(depth) AS depth FROM descendant GROUP BY 1
), unsafe AS (
  SELECT c.oid, quote_ident(conname) AS name, obj_description(c.oid, 'pg_constraint') AS note,
    coalesce('DOMAIN ' || t.oid::regtype, 'TABLE ' || r.oid::regclass) AS holder,
    coalesce(depth, 0) AS depth
  FROM pg_constraint c LEFT JOIN pg_class r ON r.oid = conrelid
  LEFT JOIN pg_type t ON t.oid = contypid LEFT JOIN depths ON child = conrelid
  WHERE contype = 'c' AND convalidated AND conislocal AND c.oid >= 16384
    AND coalesce(relkind, 'r') IN ('r', 'p') AND coalesce(relpersistence, 'p') <> 't'
    AND NOT EXISTS (SELECT FROM pg_depend WHERE deptype = 'e'
      AND (classid, objid) IN ((r.tableoid, r.oid), (t.tableoid, t.oid)))
    AND contypid NOT IN (SELECT domain FROM holding JOIN pg_attribute ON atttypid = type
      JOIN pg_class o ON o.oid = attrelid WHERE nested AND o.relkind IN ('r', 'p', 'm', 'i'))
    AND (conbin::text ~ 'SQLVALUEFUNCTION|COERCEVIAIO' OR EXISTS (
      SELECT FROM regexp_matches(conbin::text, 'funcid (\d+)', 'g') AS called
      JOIN pg_proc p ON p.oid = called[1]::oid JOIN pg_language l ON l.oid = prolang
      WHERE provolatile <> 'i' OR lanname NOT IN ('internal', 'c'))))
SELECT statement FROM (
  SELECT 0, 0, format('SET client_encoding = %L;', getdatabaseencoding())
  UNION ALL SELECT 1, depth, format('ALTER %s DROP CONSTRAINT %s;', holder, name) FROM unsafe
  UNION ALL SELECT 2, 0, ';'
  UNION ALL SELECT 3, -depth, format('ALTER %s ADD CONSTRAINT %s %s NOT VALID;', holder, name,
    pg_get_constraintdef(oid)) FROM unsafe
  UNION ALL SELECT 4, 0, format('COMMENT ON CONSTRAINT %s ON %s IS %L;', name,
    regexp_replace(holder, '^TABLE ', ''), note) FROM unsafe WHERE note IS NOT NULL
  UNION ALL SELECT 5, 0, 'RESET search_path;'
  UNION ALL SELECT 6, -depth, format('ALTER %s VALIDATE CONSTRAINT %s;', holder, name) FROM unsafe
) AS ordered (rank, depth, statement) ORDER BY rank, depth, statement;
"""
# Selects what a dump does not carry as it is.
FACTS = """
SELECT json_build_object(
  'filled', ARRAY(SELECT oid::regclass::text FROM pg_class WHERE relkind = 'm' AND relispopulated),
  'generated', ARRAY(SELECT attrelid::regclass || '.' || attname FROM pg_attribute
    JOIN pg_class c ON c.oid = attrelid WHERE attgenerated = 's' AND relkind = 'r'),
  'unlogged', ARRAY(SELECT oid::regclass::text FROM pg_class
    WHERE relpersistence = 'u' AND relkind = 'r'),
  'subscriptions', ARRAY(SELECT subname FROM pg_subscription
    JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database()),
  'properties', (SELECT array_remove(ARRAY[CASE WHEN datconnlimit > 0 THEN 'CONNECTION LIMIT' END,
      CASE WHEN shobj_description(oid, 'pg_database') <> '' THEN 'COMMENT' END], NULL)
    FROM pg_database WHERE datname = current_database()),
  'extensions', (SELECT json_object_agg(extname, extversion) FROM pg_extension));
"""


def copy(
    cluster: Cluster,
    source: Source,
    target: Database,
    report: Report,
    *,
    apart_from: Sequence[str] | None = None,
    command: str = "",
) -> Outcome:
    """Copy a source, which stays in service, to the primary as the undeclared ``target.name``.

    The copy has the source's encoding, locale, contents, owners, grants and settings. What a
    superuser owned goes to ``target.owner``; foreign servers are those of ``target.servers``. The
    caller holds the loader's lock.

    With ``apart_from``, ``target.owner`` is the only existing role that owns objects or may
    connect. The listed roles are granted nothing; the first is the source's owner, whose settings
    are copied.

    Raises:
        CitadelleError: when rows would be missing; the database is not created then.
    """
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    if target.name in declared.observe(topology, leader).databases:
        raise CitadelleError(f"PostgreSQL a déjà une base « {target.name} ».")
    size = int(source.ask("SELECT pg_database_size(current_database());"))
    loading.Space.of(topology).require(size)
    report("lecture des définitions")
    survey, same = _survey(source, apart_from[0] if apart_from else ""), apart_from is None
    survey.owner = survey.owner if apart_from else target.owner
    # The source may change meanwhile: the result is compared with the dump that was loaded.
    streamed = Survey(contents=Contents(checksums={}))

    def items(report: Report) -> Items:
        origin = replace(source, monetary=job.settings["lc_monetary"])
        yield from _items(origin, Reading(streamed), report)
        streamed.inventory.settings = survey.inventory.settings

    path = left_out.path_of(cluster.home, source.database if same else target.name)
    options = FileOptions("", path, lines=False, skip=True)
    job = LoadJob(topology, leader, target, survey, items, options, same, streamed=streamed)
    job.strangers, job.command = apart_from or (), command
    job.more = lambda: _not_carried(source, Source.node(topology, leader, LOADER), restored=same)
    if same:
        job.entry = lambda: loading.access_sql(source, topology, leader)
    with job.loaded_database(source.ask(loading.CREATION), report) as outcome:
        job.sql(f"ALTER DATABASE {LOADER} RENAME TO {identifier(target.name)};", "postgres")
    return outcome


def _survey(source: Source, owner: str) -> Survey:
    """Survey a source's schema; the global settings of ``owner`` count as those of the database."""
    others = f"{source.ask(LARGE_OBJECTS)}\n".encode()
    survey = Survey.of(dump_text.read(chain([others], source.dump("--schema-only", *OPTIONS))))
    survey.owner, settings = owner, survey.inventory.settings
    for base, setconfig in json.loads(source.ask(role_settings.OF_ROLE.format(literal(owner)))):
        if base is None:
            settings[owner] = role_settings.parse(setconfig) | settings.get(owner, {})
    return survey


def _items(source: Source, reading: Reading, report: Report) -> Items:
    """Yield a source's dump, with the rows kept clear of the constraints of ``CHECKS``."""
    checks = [one for one in dump_text.read(source.written(CHECKS)) if isinstance(one, Statement)]
    middle = [one.text for one in checks].index(";")
    drops: Iterator[Statement] = iter(checks[1:middle])
    # pg_dump itself adds after the rows a constraint that is part of a circular dependency.
    last = {_head(one): one for one in checks[middle + 1 :]}
    waiting: list[Statement] = []
    with closing(source.dump(*OPTIONS)) as sql:
        for item in dump_text.read(with_progress(sql, report)):
            reading.add(item)
            copy, waiting = waiting, []
            if isinstance(item, Statement) and item.takes_rows:
                waiting = [item]
            elif isinstance(item, Statement) and item.kind in ("alter_table", "alter_domain"):
                yield from drops if _head(item) in last else ()
                yield last.pop(_head(item), item)
            # An empty table needs no COPY, which would fail if the table itself is left out.
            elif not (copy and item == Rows(b"", last=True)):
                yield from chain(drops, copy) if copy else ()
                yield item
    if not reading.found.complete:
        raise CitadelleError("pg_dump s'est arrêté avant la fin : relancez.")
    yield from drops
    yield from last.values()


def _head(one: Statement) -> tuple[str, ...]:
    """Return the words of a statement, up to the CHECK that it may have."""
    return tuple(takewhile("check".__ne__, (token.word for token in one.tokens())))


def _not_carried(source: Source, result: Source, *, restored: bool) -> Verdict:
    """Return what a copy lacks although its dump does not show it."""
    before = json.loads(source.ask(FACTS))
    after = json.loads(result.ask(FACTS))
    verdict = Verdict()

    def report(title: str, names: Collection[str]) -> None:
        if names:
            verdict.differences.append(f"{title} : {listed(names)}.")

    advice = " ; « invoke restore --aside » lit celui de la sauvegarde" if restored else ""
    report(f"Vues matérialisées recalculées, dont le contenu a pu changer{advice}", after["filled"])
    report("Vues matérialisées à remplir par REFRESH", {*before["filled"]} - {*after["filled"]})
    report("Abonnements (SUBSCRIPTION) non repris", before["subscriptions"])
    if restored:
        report("Tables UNLOGGED, vides dans toute sauvegarde", before["unlogged"])
    else:
        report("Propriétés de la base non reprises", before["properties"])
    other_versions = []
    for name, old_version in before["extensions"].items():
        new_version = after["extensions"].get(name, old_version)
        if new_version != old_version:
            other_versions.append(f"{name} {new_version} au lieu de {old_version}")
    report("Extensions à une autre version", other_versions)
    if "pg_cron" in before["extensions"] and not restored:
        report("Non repris, car une seule base du cluster peut l'avoir", ["pg_cron et ses tâches"])
    if generated := after["generated"]:
        verdict.unchecked.append(f"les colonnes générées, recalculées : {listed(generated)}")
    return verdict
