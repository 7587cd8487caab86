"""Read a database's catalog, to compare a copy with its source."""

from __future__ import annotations

import json

from citadelle.databases import role_settings
from citadelle.databases.comparison import Inventory
from citadelle.databases.imports.obstacles import RunSql
from citadelle.model.parsing.quoting import literal

# Works on PostgreSQL 11 and later, with any account.
CATALOG = """
WITH known (class, id, owner, acl) AS (
  SELECT tableoid, oid, nspowner, nspacl FROM pg_namespace WHERE nspname !~ '^pg_'
  UNION ALL SELECT tableoid, oid, relowner, relacl FROM pg_class
    WHERE relnamespace::regnamespace::text !~ '^pg_'
  UNION ALL SELECT tableoid, oid, proowner, proacl FROM pg_proc
  UNION ALL SELECT tableoid, oid, typowner, typacl FROM pg_type WHERE typtype IN ('d', 'e', 'r')
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_constraint WHERE contype <> 'n'
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_trigger WHERE NOT tgisinternal
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_policy
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_event_trigger
  UNION ALL SELECT tableoid, oid, NULL, NULL FROM pg_extension),
objects AS (
  SELECT upper(type) || ' ' || replace(identity, '"', '') AS name, owner, acl
  FROM known, pg_identify_object(class, id, 0)
  WHERE id >= 16384
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (class, id, 'e')))
SELECT jsonb_build_object('database', to_jsonb(d), 'owner', pg_get_userbyid(datdba),
  'encoding', pg_encoding_to_char(encoding),
  'objects', ARRAY(SELECT jsonb_build_array(name, pg_get_userbyid(owner)) FROM objects
    UNION ALL SELECT jsonb_build_array('FORCE ROW LEVEL SECURITY ON ' || identity, NULL)
    FROM pg_class, replace(oid::regclass::text, '"', '') AS identity WHERE relforcerowsecurity),
  'rights', ARRAY(SELECT jsonb_build_array(coalesce(rolname, 'PUBLIC'),
      privilege_type || ' ON ' || name)
    FROM objects, aclexplode(acl) LEFT JOIN pg_roles r ON r.oid = grantee WHERE grantee <> owner),
  'settings', ARRAY(SELECT jsonb_build_array(coalesce(rolname, ''), setconfig)
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole
    WHERE setdatabase = d.oid OR setdatabase = 0 AND (setrole = datdba OR rolname = {}
      OR setrole IN (SELECT owner FROM objects)) ORDER BY setdatabase),
  'unfollowed', ARRAY(SELECT oid::regclass FROM pg_class
    WHERE relkind = 'm' AND relispopulated OR relkind = 'r' AND relpersistence = 'u'))
FROM pg_database d WHERE datname = current_database();
"""
PROVIDERS = {"i": "icu", "b": "builtin"}


def read_inventory(run: RunSql, role: str) -> tuple[Inventory, str, list[str]]:
    """Return a database's inventory, its owner and its unreplicated relations."""
    output = json.loads(run(CATALOG.format(literal(role))))
    row = output["database"]
    provider = PROVIDERS.get(row.get("datlocprovider"), "libc")
    options = {
        "ENCODING": output["encoding"],
        "LOCALE_PROVIDER": provider,
        f"{provider.upper()}_LOCALE": row.get("datlocale") or row.get("daticulocale") or "",
        "LC_COLLATE": row["datcollate"],
        "LC_CTYPE": row["datctype"],
    }
    found = Inventory(options, dict(output["objects"]), {*map(tuple, output["rights"])})
    for name, setconfig in output["settings"]:
        found.settings.setdefault(name, {}).update(role_settings.parse(setconfig))
    return found, output["owner"], output["unfollowed"]
