"""Drop a database, its logical slots and the roles that served only that database."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from citadelle.base import needs
from citadelle.base.call_log import ignoring
from citadelle.base.errors import BusyError, CitadelleError
from citadelle.clients import locks
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import declared, slots
from citadelle.databases.dump import loader
from citadelle.databases.state import DATABASE, ROLE, SLOT
from citadelle.model.catalog import GROUP_PROFILES, Database, Profile
from citadelle.model.parsing.quoting import identifier, literal, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
from citadelle.model.topology import Topology
from citadelle.shared.dumps import DUMP_ROLE_COMMENT

# The owners are recorded first: once the database is undeclared and dropped, nothing names them.
MARKER_TABLE = """
SET client_min_messages = warning;
CREATE TABLE IF NOT EXISTS citadelle.dropping (name text, owner text, PRIMARY KEY (name, owner));
"""
PLAN_QUERY = r"""
SELECT json_build_object(
  'size', (SELECT pg_database_size(oid) FROM pg_database WHERE datname = {name}),
  'sessions', ARRAY(SELECT usename || ' (' || count(*) || ')' FROM pg_stat_activity
    WHERE datname = {name} AND backend_type = 'client backend' GROUP BY usename ORDER BY 1),
  'creators', ARRAY(SELECT pg_get_userbyid(grantee) FROM pg_database, aclexplode(datacl)
    WHERE datname = {name} AND privilege_type = 'CREATE'),
  'holders', ARRAY(SELECT pg_get_userbyid(grantee) FROM pg_database, aclexplode(datacl)
    WHERE datname = {name} AND pg_get_userbyid(grantee) ~ ':read-(only|write)$'),
  'obstacles', ARRAY(SELECT 'un consommateur lit le slot ' || slot_name || ' : arrêtez-le'
      FROM pg_replication_slots WHERE database = {name} AND active
    UNION ALL SELECT 'la transaction préparée ' || gid || ' attend : ROLLBACK PREPARED'
      FROM pg_prepared_xacts WHERE database = {name}
    UNION ALL SELECT 'elle suit un serveur (' || subname || ') : « invoke db.import --abandon »'
      FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = {name}));
SELECT format('SELECT json_agg(owner) FROM citadelle.dropping WHERE name = %L', {name})
WHERE to_regclass('citadelle.dropping') IS NOT NULL \gexec
"""
# Selects the roles that nothing outside this database depends on, each with its groups. Undeclared
# groups that came with a dump are left out, because they give access to no database.
UNUSED = """
SELECT coalesce(json_object_agg(rolname, ARRAY(
  SELECT pg_get_userbyid(roleid) FROM pg_auth_members WHERE member = r.oid
  AND NOT pg_get_userbyid(roleid) ^@ 'citadelle_refuses_par_'
  AND (shobj_description(roleid, 'pg_authid') IS DISTINCT FROM {brought}
    OR pg_get_userbyid(roleid) = ANY (ARRAY[{serving}]::name[])))), json_build_object())
FROM pg_roles r WHERE rolname = ANY (ARRAY[{roles}]::name[])
AND NOT EXISTS (SELECT FROM pg_shdepend s WHERE refobjid = r.oid AND NOT EXISTS (
  SELECT FROM pg_database d WHERE datname = {name}
  AND (s.dbid = d.oid OR (s.classid = 'pg_database'::regclass AND s.objid = d.oid))));
"""


@dataclass(frozen=True)
class DropPlan:
    """What dropping a database involves.

    ``size`` is None if the database does not exist. ``applied`` is true while the cluster's files
    may still name it, and ``begun`` if an earlier drop was interrupted.
    """

    name: str
    size: int | None
    sessions: list[str]
    slots: list[str]
    owners: set[str]
    holders: set[str]
    applied: bool
    begun: bool


def plan_drop(topology: Topology, leader: str, name: str) -> DropPlan:
    """Return the drop plan; raise CitadelleError if the database is unknown or in use."""
    settings = topology.settings
    observed = declared.observe(topology, leader)
    answer = run_sql(topology, leader, PLAN_QUERY.format(name=literal(name)))
    first_line, _, second_line = answer.partition("\n")
    database = json.loads(first_line)
    noted_owners = json.loads(second_line.strip() or "[]")
    key = (DATABASE, name)
    applied = name in settings.databases or key in observed.applied or bool(noted_owners)
    if database["size"] is None and not applied:
        raise CitadelleError(f"Pas une base : {name} (connues : {', '.join(settings.databases)}).")
    if database["obstacles"]:
        raise CitadelleError("\n  ".join((f"« {name} » reste, car :", *database["obstacles"])))
    creators = [role for role in database["creators"] if (ROLE, role) in observed.applied]
    declared_owner = settings.databases.get(name)
    applied_owner = observed.applied.get(key, {}).get("owner")
    owners = {role for role in (*creators, *noted_owners, declared_owner, applied_owner) if role}
    own_slots = [slot for slot, facts in observed.slots.items() if facts["database"] == name]
    # The previous state of a database, kept under another name, has the original's group roles.
    holders = {*database["holders"], *map(Database(name).group_role, GROUP_PROFILES)}
    return DropPlan(
        name,
        database["size"],
        database["sessions"],
        own_slots,
        owners,
        holders,
        applied,
        bool(noted_owners),
    )


def roles_of(topology: Topology, leader: str, one: DropPlan) -> tuple[list[str], list[str]]:
    """Return the database's roles, and those to drop; ``topology`` no longer declares it."""
    catalog = topology.settings.catalog
    serving = {role.name for role in catalog.roles}
    serving |= {other.group_role(profile) for other in catalog.databases for profile in Profile}
    roles = sorted(one.holders)
    roles += [
        suffixed(o, end)
        for o in sorted(one.owners - serving)
        for end in (SECOND_SUFFIX, READER_SUFFIX, "")
    ]
    roles = [role for role in roles if role not in serving]
    sql = UNUSED.format(
        name=literal(one.name),
        brought=literal(DUMP_ROLE_COMMENT),
        serving=", ".join(map(literal, sorted(serving))),
        roles=", ".join(map(literal, roles)),
    )
    return roles, without_access(json.loads(run_sql(topology, leader, sql)))


def without_access(groups: Mapping[str, Collection[str]]) -> list[str]:
    """Return the roles that can be dropped: those that are members of no role that stays."""
    going = {*groups}
    while staying := {role for role in going if not going.issuperset(groups[role])}:
        going -= staying
    return sorted(going)


def begin(topology: Topology, leader: str, one: DropPlan) -> None:
    """Record what :func:`finish` needs, in case this command is killed."""
    rows = ", ".join(f"({literal(one.name)}, {literal(owner)})" for owner in ("", *one.owners))
    sql = f"{MARKER_TABLE}INSERT INTO citadelle.dropping VALUES {rows} ON CONFLICT DO NOTHING;"  # noqa: S608  # literals
    run_sql(topology, leader, sql)


def finish(topology: Topology, leader: str, one: DropPlan) -> tuple[list[str], list[str]]:
    """Drop a database that is no longer declared; return the roles dropped, and those kept."""
    before = declared.observe(topology, leader).roles.keys()
    for slot in one.slots:
        slots.drop(topology, leader, slot)
    statement = f"DROP DATABASE IF EXISTS {identifier(one.name)} WITH (FORCE);"
    run_sql(topology, leader, statement, seconds=CHECKPOINT_SECONDS)
    roles, unused = roles_of(topology, leader, one)
    keys = [(DATABASE, one.name), *((SLOT, slot) for slot in one.slots)]
    sql = "".join(f"DROP ROLE {identifier(role)};\n" for role in unused)
    sql += "".join(map(declared.forget_sql, (*keys, *((ROLE, role) for role in unused))))
    run_sql(topology, leader, f"BEGIN;\n{sql}COMMIT;")
    with ignoring(BusyError), locks.holding(needs.LOADER):  # a running load does this at its end
        loader.clear(topology, leader)
    found = declared.observe(topology, leader)
    if one.name in found.databases or found.roles.keys() & unused:
        raise CitadelleError(f"« {one.name} » ou ses rôles sont encore là : relancez.")
    run_sql(topology, leader, f"DELETE FROM citadelle.dropping WHERE name = {literal(one.name)};")  # noqa: S608  # a literal
    return sorted(before - found.roles.keys()), sorted(found.roles.keys() & {*roles, *one.owners})
