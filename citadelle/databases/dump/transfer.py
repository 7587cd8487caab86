"""Copy a database to the primary with pg_dump, from any PostgreSQL server of ours."""

from __future__ import annotations

import json
from collections.abc import Collection, Sequence
from itertools import chain

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.clients import engine
from citadelle.clients.jobs import MEBI
from citadelle.clients.patroni import Patroni
from citadelle.databases import declared, role_settings
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.load_job import LoadJob, Outcome, Report, with_progress
from citadelle.databases.dump.loader import LOADER
from citadelle.databases.source import Source
from citadelle.model.catalog import Database
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.topology import Topology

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
# Names the owners and grantees of large objects, which a schema-only dump leaves out.
LARGE_OBJECTS = """
SELECT DISTINCT format(CASE deptype WHEN 'o' THEN 'ALTER LARGE OBJECT 0 OWNER TO %I;'
  ELSE 'GRANT ALL ON LARGE OBJECT 0 TO %I;' END, pg_get_userbyid(refobjid))
FROM pg_shdepend JOIN pg_database d ON d.oid = dbid
WHERE datname = current_database() AND classid = 'pg_largeobject'::regclass;
"""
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
    caller holds the operator's lock.

    With ``apart_from``, ``target.owner`` is the only existing role that owns objects or may
    connect. The listed roles are granted nothing; the first is the source's owner, whose settings
    are copied.

    Raises:
        CitadelleError: when anything would be missing; the database is not created then.
    """
    topology, leader = cluster.topology, Patroni(cluster).require_leader()
    if target.name in declared.observe(topology, leader).databases:
        raise CitadelleError(f"PostgreSQL a déjà une base « {target.name} ».")
    require_free_space(topology, int(source.ask("SELECT pg_database_size(current_database());")))
    report("lecture des définitions")
    others = f"{source.ask(LARGE_OBJECTS)}\n".encode().splitlines(keepends=True)
    survey = Survey.read(chain(others, source.dump("--schema-only", "--create")))
    survey.owner = former = apart_from[0] if apart_from else target.owner
    for base, setconfig in json.loads(source.ask(role_settings.OF_ROLE.format(literal(former)))):
        if apart_from and base is None:
            settings = survey.inventory.settings
            settings[former] = role_settings.parse(setconfig) | settings.get(former, {})
    same = apart_from is None
    job = LoadJob(
        topology, leader, target, survey, same_roles=same, trusted=True, strangers=apart_from or ()
    )
    job.command = command
    if same:
        job.entry = lambda: access_sql(source, declared.observe(topology, leader).roles)
    with job.loaded_database(
        source.ask(CREATION), with_progress(source.dump(), report), report
    ) as outcome:
        job.sql(f"ALTER DATABASE {LOADER} RENAME TO {identifier(target.name)};", "postgres")
    return outcome


def access_sql(source: Source, roles: Collection[str]) -> str:
    """Return SQL that copies a database's grants and settings, for these roles, to ``LOADER``."""
    rights, settings = json.loads(source.ask(ACCESS))
    sql = "".join(
        f"GRANT {right} ON DATABASE {LOADER} TO {identifier(role)};\n"
        for role, right in rights
        if role in roles
    )
    for role, setting in settings:
        name, _, value = setting.partition("=")
        if role is None or role in roles:
            sql += f"ALTER ROLE {identifier(role) if role else 'ALL'} IN DATABASE {LOADER} "
            sql += role_settings.assignment(name, value)
    return sql


def require_free_space(topology: Topology, size: int) -> None:
    """Raise CitadelleError unless each reachable node has space for a database of this size."""
    free: dict[str, int] = {}
    for node in topology.pg:
        try:
            data = Source.node(topology, node, "postgres").ask("SHOW data_directory;")
            output = engine.execute(topology.container(node), "df", "-B1", "--output=avail", data)
        except CitadelleError:  # a node that is down catches up later
            continue
        free[node] = int(output.split()[-1])
    for node, available in free.items():
        # Nodes of one machine may share a disk.
        sharing = sum(topology.machine(other) == topology.machine(node) for other in free)
        if (needed := SPACE_FACTOR * size * sharing) > available:
            raise CitadelleError(
                f"Pas assez de place sur {node} : {count(available / MEBI)} Mio libres, "
                f"{count(needed / MEBI)} Mio nécessaires. Rien n'a été touché."
            )
