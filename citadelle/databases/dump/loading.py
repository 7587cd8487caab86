"""A pg_dump file loaded as a new database, or in the place of an empty one."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.databases import comparison, declared, extensions, role_settings
from citadelle.databases.dump import dump_survey, transfer
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Statement
from citadelle.databases.dump.load_job import NOT_LOADED, Lines, LoadJob, Outcome, Tell
from citadelle.databases.dump.loader import LOADER, REPLACED
from citadelle.databases.source import Source
from citadelle.deploy import render
from citadelle.model import catalog_edit
from citadelle.model.catalog import FILE, Database
from citadelle.model.parsing import locales
from citadelle.model.parsing.quoting import identifier, literal, suffixed
from citadelle.model.parsing.variables import READER
from citadelle.model.topology import Topology

# A few of the things that it holds, but for its extensions and what databases.yml gives it;
# then the extensions' tables that have rows which pg_dump would write. TimescaleDB fills its own.
CONTENTS = r"""
WITH own (class, object) AS (
  SELECT classid, objid FROM pg_depend
  WHERE refclassid = 'pg_namespace'::regclass AND objid >= 16384
    AND classid NOT IN ('pg_extension'::regclass, 'pg_default_acl'::regclass)
  UNION SELECT tableoid, oid FROM pg_namespace WHERE nspname !~ '^(pg_|public$|information_schema$)'
    AND oid NOT IN (SELECT extnamespace FROM pg_extension)
  UNION SELECT 'pg_largeobject'::regclass, oid FROM pg_largeobject_metadata
  UNION SELECT tableoid, oid FROM pg_user_mapping
  UNION SELECT tableoid, oid FROM pg_publication)
(SELECT pg_describe_object(class, object, 0) FROM own
 WHERE NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, object, 'e'))
 LIMIT 3)
UNION ALL SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE database = current_database()
UNION ALL SELECT 'transaction ' || gid FROM pg_prepared_xacts WHERE database = current_database();
SELECT format('SELECT %L FROM ONLY %s %s LIMIT 1', 'lignes de ' || relname, c.oid::regclass, wanted)
FROM pg_extension, unnest(extconfig, extcondition) AS config (relation, wanted), pg_class c
WHERE c.oid = relation AND relkind = 'r' AND extname <> 'timescaledb' \gexec
"""


def require_empty(topology: Topology, leader: str, name: str) -> None:
    """Raise CitadelleError when a database holds something."""
    if found := run_sql(topology, leader, CONTENTS, database=name).splitlines():
        raise CitadelleError(
            f"« {name} » n'est pas vide ({', '.join(found)}…) : --base en nomme une autre."
        )


def declaration(name: str, survey: Survey) -> dict[str, object]:
    """Return the keys of databases.yml for what a dump says of its database.

    Raises:
        CitadelleError: for an encoding or a locale that the file does not take.
    """
    options = survey.inventory.options
    keys = {"encoding": options.get("ENCODING", ""), **_locale(options)}
    try:
        one = catalog_edit.entry(name, {key: value for key, value in keys.items() if value})
    except CitadelleError:
        raise CitadelleError(
            f"Ce dump est en {' et '.join(keys.values())}, que {FILE} ne prend pas : créez d'abord "
            "la base (« invoke db.add --encoding --locale »)."
        ) from None
    settings: dict[str, str] = {}
    theirs = survey.inventory.settings_of(comparison.EVERYBODY)
    for key, value in role_settings.portable(theirs, one.encoding).items():
        with suppress(CitadelleError):  # the comparison names it
            settings |= dict(catalog_edit.entry(name, {"settings": {key: value}}).settings)
    return {key: getattr(one, key) for key in keys} | {"settings": settings}


def _locale(options: Mapping[str, str]) -> dict[str, str]:
    """Return the keys that sort as the source did; by ICU where the image lacks its locale."""
    encoding, both = options.get("ENCODING", ""), options.get("LOCALE", "")
    collate, letters = options.get("LC_COLLATE", both), options.get("LC_CTYPE", both)
    if encoding == "SQL_ASCII" or not collate:
        return {"locale": "C"} if encoding == "SQL_ASCII" else {}
    ctype = locales.libc(letters, encoding) or locales.letters(encoding)
    own, other = (
        locales.libc(collate, encoding),
        options.get("ICU_LOCALE", options.get("BUILTIN_LOCALE")),
    )
    if own and not other and (own != ctype or own not in ("C", "C.UTF-8")):
        return {"lc_collate": own} | ({"lc_ctype": ctype} if ctype != own else {})
    locale = (other or own or locales.icu(collate)).removesuffix("@euro")
    usual = "C" if locale == "C" else locales.letters(encoding)
    return {"locale": locale} | ({"lc_ctype": ctype} if ctype != usual else {})


def _creation(topology: Topology, leader: str, target: Database) -> str:
    """Return SQL that makes the database of the load: as the empty one is, if there is one."""
    if target.name in declared.look(topology, leader).databases:
        return Source.node(topology, leader, target.name).ask(transfer.CREATION)
    return declared.creation(topology.settings, replace(target, name=LOADER))


def announced(topology: Topology, leader: str, target: Database, survey: Survey) -> Iterator[str]:
    """Yield the encoding and the locales that will not be the source's."""
    here = dump_survey.options(Statement(_creation(topology, leader, target)))
    yield from comparison.substitutions(survey.inventory.options, here)
    yield from comparison.collations(survey.collations, here["ENCODING"])


def load(work: LoadJob, sql: Lines, tell: Tell) -> Outcome:
    """Create a database from a dump; one that is there, and empty, is replaced at the end.

    Raises:
        CitadelleError: when anything would be missing; nothing has changed then.
    """
    topology, leader, target, survey = work.topology, work.leader, work.target, work.survey
    transfer.require_room(topology, survey.size)
    creation = _creation(topology, leader, target)
    if target.name in declared.look(topology, leader).databases:
        # The dump's first, in its order and its schemas.
        there = extensions.installed(topology, leader, target.name)
        # databases.yml makes these again, once the database has its name.
        later = {one.name for one in target.extensions} & NOT_LOADED.keys()
        there = {name: schema for name, schema in there.items() if name not in later}
        work.survey = replace(survey, extensions=survey.extensions | there | survey.extensions)
        empty = Source.node(topology, leader, target.name)
        work.entry = lambda: transfer.entry(empty, declared.look(topology, leader).roles)
        with work.filled(creation, sql, tell) as outcome:
            _trace(work)
            _replace(work)
        return outcome
    with work.filled(creation, sql, tell) as outcome:
        _trace(work)
        work.sql(f"ALTER DATABASE {LOADER} RENAME TO {identifier(target.name)};", "postgres")
    return outcome


def _trace(work: LoadJob) -> None:
    """Trace a declared database's tables now: its accounts enter as soon as it has its name."""
    if work.target.audited:
        s, there = work.topology.settings, replace(work.target, name=LOADER)
        work.sql(render.template("postgresql/base.sql.j2", s=s, d=there, settings=""))


def _replace(work: LoadJob) -> None:
    """Exchange the two; nobody writes in the former between the last look and its end."""
    topology, leader, one = work.topology, work.leader, work.target
    name, reader = identifier(one.name), suffixed(one.owner, READER)
    if f" TO {identifier(reader)};" in work.entry():
        work.sql(declared.rights(one.owner, reader, writes=False))
    sessions = f"pg_stat_activity WHERE datname = {literal(one.name)}"
    ended = f"SELECT pg_terminate_backend(pid, 60000) FROM {sessions};\n"  # noqa: S608  # a literal
    try:
        work.sql(f"ALTER DATABASE {name} CONNECTION LIMIT 0;\n{ended}", "postgres")
        require_empty(topology, leader, one.name)
        work.sql(
            f"{ended}BEGIN; ALTER DATABASE {name} RENAME TO {REPLACED}; "
            f"ALTER DATABASE {LOADER} RENAME TO {name}; COMMIT;",
            "postgres",
        )
    finally:
        work.sql(f"ALTER DATABASE {name} CONNECTION LIMIT -1;", "postgres")
