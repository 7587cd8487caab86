"""Drop a role, after giving its objects to the owner of each database."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypedDict

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import collations, declared, every_database, state
from citadelle.model.catalog import DBA, Profile
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.validation.catalog_rules import cluster_users

# The application's queries queue behind a lock that is awaited, so the wait is short.
SESSION = f"{collations.SESSION}SET event_triggers = off; SET lock_timeout = '10s';"
# The superuser owns the databases that Citadelle creates. Their application's role has CREATE.
ROLE = """
SELECT jsonb_build_object(
  'oid', r.oid::bigint,
  'members', ARRAY(SELECT DISTINCT pg_get_userbyid(member) FROM pg_auth_members
    WHERE roleid = r.oid AND (set_option OR inherit_option)),
  'grantees', ARRAY(SELECT pg_get_userbyid(member) FROM pg_auth_members
    WHERE grantor = r.oid AND member <> r.oid),
  'shared', ARRAY(SELECT pg_describe_object(classid, objid, 0) FROM pg_shdepend
    WHERE refobjid = r.oid AND dbid = 0 AND deptype = 'o'),
  'databases', ARRAY(SELECT jsonb_build_object('name', datname,
      'creators', ARRAY(SELECT rolname FROM pg_roles c WHERE NOT rolsuper AND c.oid <> r.oid
        AND (c.oid = datdba OR c.oid IN (
          SELECT grantee FROM aclexplode(datacl) WHERE privilege_type = 'CREATE'))))
    FROM pg_database WHERE oid IN (SELECT dbid FROM pg_shdepend WHERE refobjid = r.oid)
    ORDER BY datname))
FROM pg_roles r WHERE rolname = {name};
"""
# These select what DROP OWNED would destroy, apart from default privileges and user mappings,
# which mean nothing without the role.
OBJECTS = """
FROM pg_shdepend WHERE refobjid = {oid} AND deptype = 'o'
  AND dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
  AND classid NOT IN ('pg_default_acl'::regclass, 'pg_user_mapping'::regclass)
"""
# These functions would gain the new owner's rights, unless their author had them too.
DEFINERS = "FROM pg_proc WHERE proowner = {oid} AND prosecdef"
# So would these views. The others only read plain tables that go to the same owner.
VIEWS = """
FROM pg_class v WHERE relowner = {oid} AND relkind = 'v'
  AND NOT EXISTS (SELECT FROM pg_options_to_table(reloptions)
    WHERE CASE option_name WHEN 'security_invoker' THEN option_value::boolean END)
  AND EXISTS (SELECT FROM pg_rewrite r
    JOIN pg_depend ON (classid, objid, refclassid) = (r.tableoid, r.oid, v.tableoid)
    JOIN pg_class source ON source.oid = refobjid
    WHERE ev_class = v.oid
      AND (source.relowner <> {oid} OR source.relrowsecurity OR source.relkind = 'f'))
"""
# And so would these, which always run as the owner of their relation: a materialized view's query,
# a rule, and a function of the role that ANALYZE calls for an index or for statistics.
OWNER_CODE = """
FROM (
  SELECT tableoid, oid FROM pg_class WHERE relowner = {oid} AND relkind = 'm'
  UNION SELECT r.tableoid, r.oid FROM pg_rewrite r JOIN pg_class c ON c.oid = ev_class
    WHERE relowner = {oid} AND ev_type <> '1'
  UNION SELECT classid, objid FROM pg_depend JOIN pg_proc p
    ON (refclassid, refobjid) = (p.tableoid, p.oid)
    WHERE proowner = {oid} AND (classid, objid) IN (
      SELECT tableoid, oid FROM pg_class WHERE relowner = {oid} AND relkind IN ('i', 'I', 'p')
      UNION SELECT tableoid, oid FROM pg_statistic_ext WHERE stxowner = {oid})
) AS code (catalog, id)
"""
REQUIRE_NO_GAIN = """
DO $$ BEGIN
  IF EXISTS (SELECT {definers}) OR EXISTS (SELECT {views}) OR EXISTS (SELECT {owner_code}) THEN
    RAISE 'the role has another object that would run with the rights of its new owner';
  END IF;
END $$;
"""
IN_DATABASE = """
SELECT jsonb_build_object(
  'objects', (SELECT count(*) {objects}),
  'has_owner_rights', EXISTS (SELECT FROM pg_roles r
    WHERE rolname = {owner} AND pg_has_role({oid}::oid, r.oid, 'USAGE')),
  'definers', ARRAY(SELECT oid::regprocedure::text {definers} ORDER BY 1),
  'views', ARRAY(SELECT oid::regclass::text {views} ORDER BY 1),
  'owner_code', ARRAY(SELECT pg_describe_object(catalog, id, 0) {owner_code} ORDER BY 1),
  'grantees', ARRAY(
    SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE pg_get_userbyid(grantee) END FROM (
      SELECT relowner, relacl FROM pg_class UNION SELECT proowner, proacl FROM pg_proc
      UNION SELECT nspowner, nspacl FROM pg_namespace) AS o (owner, acl), aclexplode(acl)
    WHERE grantor = {oid} AND owner <> {oid}));
"""
REQUIRE_NO_OBJECT = """
DO $$ BEGIN
  IF EXISTS (SELECT {objects}) THEN RAISE 'the role has received another object'; END IF;
END $$;
"""
END_SESSIONS = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usesysid = {};"


class _UsedDatabase(TypedDict):
    """A database in which the role owns something or has privileges."""

    name: str
    # The other roles that own it or may create schemas in it, except the superusers.
    creators: list[str]


class _RoleFacts(TypedDict):
    """The answer to the query ``ROLE``."""

    oid: int
    members: list[str]
    # The roles to which it has granted a membership.
    grantees: list[str]
    # The objects that it owns outside the databases, such as a database itself.
    shared: list[str]
    databases: list[_UsedDatabase]


@dataclass(frozen=True)
class Holding:
    """What a role has in one database."""

    database: str
    # This is empty if the database has no evident owner other than a superuser.
    new_owner: str
    objects: int
    # This is read before the role leaves databases.yml, which takes its profile away.
    has_owner_rights: bool
    definers: list[str]
    views: list[str]
    owner_code: list[str]
    # These roles hold privileges that the role passed on, and that go with it.
    grantees: list[str]


@dataclass(frozen=True)
class Removal:
    """What dropping a role involves. The obstacles are in French."""

    name: str
    oid: int
    holdings: list[Holding]
    grantees: list[str]
    obstacles: list[str]


def plan(topology: Topology, leader: str, name: str) -> Removal:
    """Read what a role has in every database; raise CitadelleError if it does not exist."""
    answer = run_sql(topology, leader, ROLE.format(name=literal(name)))
    if not answer.strip():
        raise CitadelleError(f"PostgreSQL n'a pas de rôle « {name} » : voyez « invoke db.rights ».")
    role: _RoleFacts = json.loads(answer)
    names = [database["name"] for database in role["databases"]]
    probed = every_database.read(every_database.on_node(topology, leader), only=names)
    usable = [database for database in role["databases"] if database["name"] in probed.outputs]
    holdings = [_holding(topology, leader, role["oid"], database) for database in usable]
    grantees = set(role["grantees"])
    for holding in holdings:
        grantees.update(holding.grantees)
    obstacles = [*_duties(topology.settings, name)] or [*_obstacles(role, holdings)]
    obstacles += map(str, probed.unread)
    return Removal(name, role["oid"], holdings, sorted(grantees), [*map(printable, obstacles)])


def _holding(topology: Topology, leader: str, oid: int, database: _UsedDatabase) -> Holding:
    name, creators = database["name"], database["creators"]
    owner = topology.settings.databases.get(name, creators[0] if len(creators) == 1 else "")
    objects = OBJECTS.format(oid=oid)
    sql = IN_DATABASE.format(oid=oid, owner=literal(owner), objects=objects, **_gaining(oid))
    fields = json.loads(run_sql(topology, leader, SESSION + sql, database=name))
    return Holding(name, owner, **fields)


def _gaining(oid: int) -> dict[str, str]:
    """Return the clauses that select the objects which would gain their new owner's rights."""
    return {
        "definers": DEFINERS.format(oid=oid),
        "views": VIEWS.format(oid=oid),
        "owner_code": OWNER_CODE.format(oid=oid),
    }


def _duties(s: Settings, name: str) -> Iterator[str]:
    """Yield why the cluster or a declared database needs a role."""
    if name in cluster_users(s) or name == DBA or name.startswith(("pg_", "citadelle_")):
        yield "le cluster en a besoin"
    for one in s.catalog.databases:
        if name in map(one.group_role, Profile):
            yield f"il porte les droits de la base « {one.name} », et ne part qu'avec elle"
        for slot in one.slots:
            if slot.role == name:
                yield f"il lit le slot {slot.name} : ôtez d'abord celui-ci de databases.yml"


def _obstacles(role: _RoleFacts, holdings: list[Holding]) -> Iterator[str]:
    if members := ", ".join(role["members"]):
        yield f"il a des membres, qui perdraient ses droits : retirez-lui d'abord {members}"
    for shared in role["shared"]:
        yield f"il possède « {shared} » : changez son propriétaire (ALTER … OWNER TO)"
    for one in holdings:
        if one.objects and not one.new_owner:
            yield (
                f"il a des objets dans la base « {one.database} », qui n'a pas de propriétaire "
                "déclaré : donnez-les par REASSIGN OWNED à un rôle qui n'est pas superutilisateur"
            )
        elif one.owner_code and not one.has_owner_rights:
            yield (
                f"dans la base « {one.database} », ces objets s'exécuteraient avec les droits de "
                f"« {one.new_owner} » : {', '.join(one.owner_code)}. Supprimez-les, ou relisez-les "
                "et changez le propriétaire de leur table ou de leur vue (ALTER … OWNER TO)"
            )


def describe(removal: Removal) -> Iterator[str]:
    """Yield, in French, what the role has and what would become of it."""
    if not any(one.objects for one in removal.holdings):
        yield f"« {removal.name} » ne possède aucun objet."
    for one in removal.holdings:
        if one.objects:
            yield f"Objets de « {removal.name} » dans la base « {one.database} » : {one.objects}."
        if one.objects and not removal.obstacles:
            yield f"  À sa suppression, ils passent à « {one.new_owner} »."
        if one.has_owner_rights or removal.obstacles:
            continue
        if one.views:
            yield f"  Ces vues liront avec les droits de leur lecteur : {', '.join(one.views)}."
        if one.definers:
            yield f"  Ces fonctions perdront SECURITY DEFINER : {', '.join(one.definers)}."
    if removal.grantees:
        yield f"Les droits qu'il a transmis partent avec lui : {', '.join(removal.grantees)}."


def _invokers_sql(removal: Removal, holding: Holding) -> str:
    """Return the SQL that changes the preview's functions and views, and fails on any other."""
    if holding.has_owner_rights:
        return ""
    # PostgreSQL has quoted these names.
    named = "".join(f"ALTER ROUTINE {name} SECURITY INVOKER;\n" for name in holding.definers)
    named += "".join(
        f"ALTER VIEW {name} SET (security_invoker = true);\n" for name in holding.views
    )
    return named + REQUIRE_NO_GAIN.format(**_gaining(removal.oid))


def drop(topology: Topology, leader: str, removal: Removal, report: Callable[[str], None]) -> None:
    """Lock the role, end its sessions, give its objects away and drop it."""
    role = identifier(removal.name)
    run_sql(topology, leader, f"ALTER ROLE {role} NOLOGIN; {END_SESSIONS.format(removal.oid)}")
    require_no_object = REQUIRE_NO_OBJECT.format(objects=OBJECTS.format(oid=removal.oid))
    revoke = f"{require_no_object}DROP OWNED BY {role};\n"
    scripts = []
    for one in removal.holdings:
        give = f"REASSIGN OWNED BY {role} TO {identifier(one.new_owner)};" if one.objects else ""
        scripts.append((one.database, _invokers_sql(removal, one) + give + revoke))
    forget = declared.forget_sql((state.ROLE, removal.name))
    scripts.append(("postgres", f"{revoke}DROP ROLE {role};\n{forget}"))
    for database, script in scripts:
        report(printable(database))
        sql = f"{SESSION}BEGIN;\n{script}COMMIT;"
        try:
            run_sql(topology, leader, sql, database=database, seconds=CHECKPOINT_SECONDS)
        except CitadelleError as error:
            raise CitadelleError(
                f"« {removal.name} » est verrouillé, mais pas supprimé. Levez cette cause, puis "
                f"relancez la commande. Base « {printable(database)} » : {error}"
            ) from None
