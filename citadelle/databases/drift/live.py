"""Read from PostgreSQL's catalog everything that decides who may connect, and with what rights.

The catalog is flattened into facts, each with a text value. A fact at its default value is absent.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

from citadelle.model.parsing.quoting import LISTS, format_list, parse_list
from citadelle.model.topology.credentials import REFUSED_GROUP
from citadelle.shared.dumps import DUMP_ROLE_COMMENT

YES, GRANTABLE, EMPTY = "oui", "oui, WITH GRANT OPTION", "''"


class Topic(StrEnum):
    """The kinds of fact, in the order in which they are undone."""

    ROLE = "role"
    OBJECT = "object"
    OWNER = "owner"
    DATABASE_OWNER = "database_owner"
    DATABASE_FLAG = "database_flag"
    DATABASE_LIMIT = "database_limit"
    POWER = "power"
    LOGIN = "login"
    PASSWORD = "password"  # noqa: S105  # a name
    ROLE_LIMIT = "role_limit"
    EXPIRY = "expiry"
    MEMBERSHIP = "membership"
    MEMBERSHIP_OPTION = "membership_option"
    DATABASE_GRANT = "database_grant"
    GRANT = "grant"
    SETTING = "setting"
    TRIGGER = "trigger"


class Fact(NamedTuple):
    """One attribute of a role (``role``) or of a database or another object (``place``)."""

    topic: Topic
    role: str = ""
    place: str = ""
    # A power, a group, a privilege or a setting's name.
    detail: str = ""


Facts = dict[Fact, str]
# Later dates compare equal to this one, in the year 9892: Python has no year 10000.
LAST_EXPIRY = 250_000_000_000

# The superuser's own grants are left out. An object of pg_catalog is compared with the privileges
# that initdb gave it, and so is each of its columns.
QUERY = f"""
WITH object (name, owner, acl, initial) AS (
  SELECT 'SCHEMA citadelle', nspowner, nspacl, NULL::aclitem[]
  FROM pg_namespace WHERE nspname = 'citadelle'
  UNION ALL SELECT 'FUNCTION ' || p.oid::regprocedure, proowner,
    coalesce(proacl, acldefault('f', proowner)),
    CASE WHEN p.oid < 16384 THEN coalesce(initprivs, acldefault('f', proowner)) END
  FROM pg_proc p LEFT JOIN pg_init_privs ON (classoid, objoid) = (p.tableoid, p.oid)
  WHERE pronamespace = to_regnamespace('citadelle')
    OR pronamespace = 'pg_catalog'::regnamespace AND proacl IS NOT NULL
  UNION ALL SELECT 'TABLE ' || c.oid::regclass, relowner, relacl, initprivs
  FROM pg_class c LEFT JOIN pg_init_privs ON (classoid, objoid, objsubid) = (c.tableoid, c.oid, 0)
  WHERE relnamespace = to_regnamespace('citadelle') AND relkind IN ('r', 'v')
    OR relnamespace = 'pg_catalog'::regnamespace AND relacl IS DISTINCT FROM initprivs
  UNION ALL SELECT format('PARAMETER %I', parname), 10, paracl, NULL FROM pg_parameter_acl
), granted (topic, place, grantee, privilege, grantable) AS (
  SELECT 'grant', name, grantee, privilege_type, is_grantable FROM object, aclexplode(acl) a
  WHERE NOT EXISTS (SELECT FROM aclexplode(initial) i
    WHERE i.grantee IN (0, a.grantee) AND i.privilege_type = a.privilege_type)
  UNION ALL SELECT 'grant', 'TABLE ' || c.oid::regclass, grantee,
    format('%s (%I)', privilege_type, attname), is_grantable
  FROM pg_attribute JOIN pg_class c ON c.oid = attrelid, aclexplode(attacl) a
  WHERE relnamespace IN ('pg_catalog'::regnamespace, to_regnamespace('citadelle'))
    AND NOT EXISTS (SELECT FROM pg_init_privs, aclexplode(initprivs) i
      WHERE (classoid, objoid) = (c.tableoid, c.oid) AND objsubid IN (0, attnum)
      AND i.grantee IN (0, a.grantee) AND i.privilege_type = a.privilege_type)
  UNION ALL SELECT 'database_grant', datname::text, grantee, privilege_type, is_grantable
  FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba)))
), membership AS (
  SELECT rolname::text, pg_get_userbyid(roleid)::text AS parent,
    bool_or(admin_option) AS admin, bool_or(inherit_option) AS inherits, bool_or(set_option) AS sets
  FROM pg_auth_members JOIN pg_authid a ON a.oid = member
  WHERE NOT pg_get_userbyid(roleid) ^@ '{REFUSED_GROUP}' GROUP BY 1, 2
), fact (topic, role, place, detail, value) AS (
  SELECT topic, rolname::text, '', detail, value FROM pg_authid, LATERAL (VALUES
    ('login', '', CASE WHEN rolcanlogin THEN '{YES}' END),
    ('role_limit', '', nullif(rolconnlimit, -1)::text),
    ('expiry', '', CASE WHEN rolvaliduntil < 'infinity'
      THEN floor(least(greatest(extract(epoch FROM rolvaliduntil), 0), {LAST_EXPIRY}))::text END),
    ('power', 'SUPERUSER', CASE WHEN rolsuper THEN '{YES}' END),
    ('power', 'CREATEROLE', CASE WHEN rolcreaterole THEN '{YES}' END),
    ('power', 'CREATEDB', CASE WHEN rolcreatedb THEN '{YES}' END),
    ('power', 'REPLICATION', CASE WHEN rolreplication THEN '{YES}' END),
    ('power', 'BYPASSRLS', CASE WHEN rolbypassrls THEN '{YES}' END)) AS v (topic, detail, value)
  UNION ALL SELECT 'membership', rolname, '', parent, '{YES}' FROM membership
  UNION ALL SELECT 'membership_option', rolname, parent, option, value
  FROM membership, LATERAL (VALUES
    ('ADMIN', CASE WHEN admin THEN 'TRUE' END), ('SET', CASE WHEN NOT sets THEN 'FALSE' END),
    ('INHERIT', CASE WHEN NOT inherits THEN 'FALSE' END)
  ) AS v (option, value)
  UNION ALL SELECT topic, '', datname::text, detail, value FROM pg_database, LATERAL (VALUES
    ('database_limit', '', nullif(datconnlimit, -1)::text),
    ('database_owner', '', pg_get_userbyid(nullif(datdba, 10))::text),
    ('database_flag', 'ALLOW_CONNECTIONS', CASE WHEN NOT datallowconn THEN 'false' END),
    ('database_flag', 'IS_TEMPLATE', CASE WHEN datistemplate THEN 'true' END)
  ) AS v (topic, detail, value)
  UNION ALL SELECT topic, coalesce(pg_get_userbyid(nullif(grantee, 0))::text, ''), place, privilege,
    CASE WHEN bool_or(grantable) THEN '{GRANTABLE}' ELSE '{YES}' END
  FROM granted WHERE grantee <> 10 GROUP BY 1, 2, 3, 4
  UNION ALL SELECT 'owner', '', name, '', pg_get_userbyid(nullif(owner, 10))::text FROM object
  UNION ALL SELECT 'setting', coalesce(pg_get_userbyid(nullif(setrole, 0))::text, ''),
    coalesce(datname::text, ''), lower(split_part(one, '=', 1)), substr(one, strpos(one, '=') + 1)
  FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) AS one
  UNION ALL SELECT 'object', '', 'FUNCTION ' || oid::regprocedure, '', concat_ws(' ',
    encode(sha256(convert_to(prosrc, 'UTF8')), 'hex'), prosecdef, array_to_string(proconfig, ' '))
  FROM pg_proc WHERE pronamespace = to_regnamespace('citadelle')
  UNION ALL SELECT 'object', '', name, '', '{YES}' FROM object WHERE name LIKE 'TABLE citadelle.%'
  UNION ALL SELECT 'object', '', 'EVENT TRIGGER ' || evtname, '', evtenabled::text
  FROM pg_event_trigger
  UNION ALL SELECT 'object', '', 'EXTENSION ' || extname, '', '{YES}' FROM pg_extension
)
SELECT jsonb_build_array(
  (SELECT jsonb_agg(jsonb_build_array(topic, role, place, detail, value)) FROM fact
    WHERE value IS NOT NULL),
  (SELECT jsonb_object_agg(rolname, jsonb_build_array(rolpassword IS NOT NULL,
    coalesce(description, ''))) FROM pg_authid a
    LEFT JOIN pg_shdescription ON (classoid, objoid) = (a.tableoid, a.oid)
    WHERE rolcanlogin OR NOT rolname ^@ '{REFUSED_GROUP}'),
  ARRAY(SELECT lower(name) FROM pg_settings WHERE context <> 'user'),
  ARRAY(SELECT DISTINCT jsonb_build_array(pg_get_userbyid(refobjid), datname, deptype = 'o')
    FROM pg_shdescription JOIN pg_shdepend ON (refclassid, refobjid) = (classoid, objoid)
    JOIN pg_database d ON d.oid = dbid WHERE description = '{DUMP_ROLE_COMMENT}'));
"""  # noqa: S608  # constants


@dataclass(frozen=True)
class Live:
    """The catalog at one moment."""

    facts: Facts
    # Each role's comment, by name.
    roles: Mapping[str, str]
    with_password: Collection[str]
    # The settings that a role cannot change for itself.
    privileged: Collection[str]
    # Each is a role that came with a dump, a database that uses it, and whether as an owner.
    uses: Collection[tuple[str, str, bool]] = ()

    @classmethod
    def parse(cls, output: str) -> Live:
        """Parse the output of :data:`QUERY`."""
        rows, roles, privileged, uses = json.loads(output)
        facts = {
            Fact(Topic(topic), role, place, detail): (
                setting_value(detail, value) if topic == Topic.SETTING else value
            )
            for topic, role, place, detail, value in rows
        }
        facts |= {Fact(Topic.ROLE, name): YES for name in roles}
        with_password = {name for name, (present, _) in roles.items() if present}
        comments = {name: text for name, (_, text) in roles.items()}
        return cls(facts, comments, with_password, {*privileged}, [*map(tuple, uses)])


def setting_value(name: str, value: str) -> str:
    """Return a setting's value in the one spelling in which it is compared."""
    return format_list(parse_list(value)) if name in LISTS else value or EMPTY
