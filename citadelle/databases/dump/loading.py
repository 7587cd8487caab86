"""Create a database on the primary from a dump file, or replace an empty one."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass, replace

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.base.progress import warn
from citadelle.clients import engine
from citadelle.clients.oneoff.jobs import MEBI
from citadelle.clients.postgres import run_sql
from citadelle.databases import comparison, declared, extensions, role_settings
from citadelle.databases.dump import recognise
from citadelle.databases.dump.chunks import Report
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Items, Rows
from citadelle.databases.dump.load_job import LoadJob
from citadelle.databases.dump.load_outcome import Outcome
from citadelle.databases.dump.source import Source
from citadelle.databases.dump.statement import Statement
from citadelle.deploy import render
from citadelle.model import catalog_edit
from citadelle.model.catalog import FILE, Database
from citadelle.model.catalog.secret_settings import protected
from citadelle.model.parsing import locales
from citadelle.model.parsing.quoting import identifier, literal, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER, REPLACED

# Selects a few objects of a database, ignoring its extensions and what databases.yml creates; then
# the extension tables with rows that pg_dump would write. TimescaleDB fills its own tables.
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

CREATION = f"""
SELECT format(
  'CREATE DATABASE {LOADER} TEMPLATE template0 ENCODING %L LC_COLLATE %L LC_CTYPE %L %s',
  pg_encoding_to_char(encoding), datcollate, datctype, CASE datlocprovider
    WHEN 'b' THEN format('LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', datlocale)
    WHEN 'i' THEN format('LOCALE_PROVIDER icu ICU_LOCALE %L', datlocale)
      || coalesce(' ICU_RULES ' || quote_literal(daticurules), '')
    ELSE 'LOCALE_PROVIDER libc' END) || '; REVOKE ALL ON DATABASE {LOADER} FROM PUBLIC;'
FROM pg_database WHERE datname = current_database();
"""  # noqa: S608  # ours
# Selects the privileges on the database and its settings; a NULL role means every role.
ACCESS = """
SELECT json_build_array(
  ARRAY(SELECT json_build_array(rolname, privilege_type) FROM aclexplode(datacl)
    JOIN pg_roles r ON r.oid = grantee WHERE NOT rolsuper),
  ARRAY(SELECT json_build_array(rolname, unnest(setconfig)) FROM pg_db_role_setting
    LEFT JOIN pg_roles r ON r.oid = setrole WHERE setdatabase = d.oid))
FROM pg_database d WHERE datname = current_database();
"""
# A load needs twice the size of its data: once for the data, and once for the WAL.
SPACE_FACTOR = 2
UNMEASURED = (
    "La place libre sur {} n'a pas pu être vérifiée : ce nœud n'a pas répondu. "
    "Voyez « invoke status »."
)


def require_empty(topology: Topology, leader: str, name: str) -> None:
    """Raise CitadelleError unless a database is empty."""
    if found := run_sql(topology, leader, CONTENTS, database=name).splitlines():
        raise CitadelleError(
            f"« {name} » n'est pas vide ({', '.join(found)}…) : --base en nomme une autre, et "
            "--replace efface son contenu."
        )


def declaration(name: str, survey: Survey) -> dict[str, object]:
    """Return the databases.yml entry that matches a dump's encoding, locale and settings.

    Raises:
        CitadelleError: for an encoding or a locale that databases.yml does not accept.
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
        with ignoring(CitadelleError):  # the comparison reports it
            settings |= dict(catalog_edit.entry(name, {"settings": {key: value}}).settings)
    return {key: getattr(one, key) for key in keys} | {
        "settings": protected("base", name, settings)
    }


def _locale(options: Mapping[str, str]) -> dict[str, str]:
    """Return the keys that reproduce the source's sort order; ICU replaces a missing locale."""
    encoding = options.get("ENCODING", "")
    if encoding == "SQL_ASCII":
        return {"locale": "C"}
    source_locale = options.get("LOCALE", "")
    source_collate = options.get("LC_COLLATE", source_locale)
    source_ctype = options.get("LC_CTYPE", source_locale)
    if not source_collate:
        return {}
    ctype = locales.libc(source_ctype, encoding) or locales.default_ctype(encoding)
    libc_collate = locales.libc(source_collate, encoding)
    provider_locale = options.get("ICU_LOCALE", options.get("BUILTIN_LOCALE"))
    is_plain_c = libc_collate == ctype and libc_collate in ("C", "C.UTF-8")
    if libc_collate and not provider_locale and not is_plain_c:
        keys = {"lc_collate": libc_collate}
        implied_ctype = libc_collate
    else:
        locale = provider_locale or libc_collate or locales.icu(source_collate)
        locale = locale.removesuffix("@euro")
        keys = {"locale": locale}
        implied_ctype = "C" if locale == "C" else locales.default_ctype(encoding)
    if ctype != implied_ctype:
        keys["lc_ctype"] = ctype
    return keys


def _creation_sql(topology: Topology, leader: str, target: Database) -> str:
    """Return SQL that creates the temporary database, like the one it will replace, if any."""
    if target.name in declared.observe(topology, leader).databases:
        return Source.node(topology, leader, target.name).ask(CREATION)
    return declared.creation_sql(topology.settings, replace(target, name=LOADER))


def locale_warnings(
    topology: Topology, leader: str, target: Database, survey: Survey
) -> Iterator[str]:
    """Yield how the encoding and the locales will differ from the source's."""
    here = recognise.creation_options(
        Statement(_creation_sql(topology, leader, target).split(";")[0])
    )
    yield from comparison.locale_differences(survey.inventory.options, here)
    yield from comparison.collation_differences(survey.collations, here["ENCODING"])


def _prepared(job: LoadJob) -> bool:
    """Tell whether a load replaces a database, and give it what that database has."""
    topology, leader, target = job.topology, job.leader, job.target
    if target.name not in declared.observe(topology, leader).databases:
        return False
    # These are recreated from databases.yml once the database has its final name.
    later = {one.name for one in target.extensions} & extensions.BARRED.keys()
    there = extensions.installed(topology, leader, target.name)
    job.inherited = {name: schema for name, schema in there.items() if name not in later}
    empty = Source.node(topology, leader, target.name)
    job.entry = lambda: access_sql(empty, topology, leader)
    return True


def trial(job: LoadJob, report: Report) -> list[str]:
    """Run :meth:`LoadJob.trial` in a database like the one that :func:`load` creates."""
    _prepared(job)
    return job.trial(_creation_sql(job.topology, job.leader, job.target), report)


def staged(job: LoadJob, report: Report) -> AbstractContextManager[Outcome]:
    """Return :meth:`LoadJob.loaded_database`, for a caller that swaps it with the target."""
    _prepared(job)
    return job.loaded_database(_creation_sql(job.topology, job.leader, job.target), report)


def load(job: LoadJob, report: Report) -> Outcome:
    """Create a database from a dump; an existing empty database is replaced at the end.

    Raises:
        CitadelleError: when anything would be missing; the target has not changed then.
    """
    replacing = _prepared(job)
    with job.loaded_database(
        _creation_sql(job.topology, job.leader, job.target), report
    ) as outcome:
        _enable_audit(job)
        if replacing:
            _replace(job)
        else:
            job.sql(f"ALTER DATABASE {LOADER} RENAME TO {identifier(job.target.name)};", "postgres")
    return outcome


def _enable_audit(job: LoadJob) -> None:
    """Set up auditing before the rename, which lets a declared database's accounts connect."""
    if job.target.audited:
        s, there = job.topology.settings, replace(job.target, name=LOADER)
        job.sql(render.template("postgresql/base.sql.j2", s=s, d=there, settings=""))


def _replace(job: LoadJob) -> None:
    """Swap the loaded database with the empty one, blocking writes after the last check."""
    target = job.target
    name = identifier(target.name)
    reader = suffixed(target.owner, READER_SUFFIX)
    if f" TO {identifier(reader)};" in job.entry():
        job.sql(declared.grants_sql(target.owner, reader, writes=False))
    sessions = f"pg_stat_activity WHERE datname = {literal(target.name)}"
    ended = f"SELECT pg_terminate_backend(pid, 60000) FROM {sessions};\n"  # noqa: S608  # a literal
    try:
        job.sql(f"ALTER DATABASE {name} CONNECTION LIMIT 0;\n{ended}", "postgres")
        require_empty(job.topology, job.leader, target.name)
        job.sql(
            f"{ended}BEGIN; ALTER DATABASE {name} RENAME TO {REPLACED}; "
            f"ALTER DATABASE {LOADER} RENAME TO {name}; COMMIT;",
            "postgres",
        )
    finally:
        job.sql(f"ALTER DATABASE {name} CONNECTION LIMIT -1;", "postgres")


def access_sql(source: Source, topology: Topology, leader: str) -> str:
    """Return SQL that copies to ``LOADER`` a database's grants and settings, for existing roles."""
    roles, catalog = declared.observe(topology, leader).roles, topology.settings.catalog
    rights, settings = json.loads(source.ask(ACCESS))
    sql = "".join(
        f"GRANT {right} ON DATABASE {LOADER} TO {identifier(role)};\n"
        for role, right in rights
        if role in roles
    )
    for role, setting in settings:
        name, _, value = setting.partition("=")
        if role is None or role in roles:
            target = f"ROLE {identifier(role) if role else 'ALL'} IN DATABASE {LOADER}"
            sql += role_settings.alter_sql(target, name, catalog.as_declared(name, value))
    return sql


@dataclass(frozen=True)
class Space:
    """The bytes that were free on each reachable node, and how many nodes may share its disk."""

    nodes: Mapping[str, tuple[int, int]]

    @classmethod
    def of(cls, topology: Topology, leader: str = "", staged: int = 0) -> Space:
        """Measure the nodes; ``staged`` bytes will also be written on the machine of ``leader``."""
        free: dict[str, int] = {}
        for node in topology.pg:
            try:
                data = Source.node(topology, node, "postgres").ask("SHOW data_directory;")
                said = engine.execute(topology.container(node), "df", "-B1", "--output=avail", data)
            except CitadelleError:  # a node that is down catches up later
                warn(UNMEASURED.format(node))
                continue
            available = int(said.split()[-1])
            if staged and topology.machine(node) == topology.machine(leader):
                available -= staged
            free[node] = max(available, 0)
        machines = [*map(topology.machine, free)]
        return cls({node: (free[node], machines.count(topology.machine(node))) for node in free})

    def lacking(self, size: int) -> str:
        """Say, in French, which node has no space for a database of this size, if any."""
        for node, (available, sharing) in self.nodes.items():
            if (needed := SPACE_FACTOR * size * sharing) > available:
                return (
                    f"Pas assez de place sur {node} : {count(available / MEBI)} Mio libres, "
                    f"{count(needed / MEBI)} Mio nécessaires."
                )
        return ""

    def require(self, size: int) -> None:
        """Raise CitadelleError unless each node has space for a database of this size."""
        if problem := self.lacking(size):
            raise CitadelleError(f"{problem} Rien n'est chargé.")

    def guard(self, items: Items) -> Items:
        """Yield the items of a dump whose size is unknown, as long as they fit."""
        size = 0
        with closing(items):
            for item in items:
                size += len(item.data if isinstance(item, Rows) else item.text)
                self.require(size)
                yield item
