"""Install and update extensions in an application's database."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import engine
from citadelle.clients.postgres import run_sql
from citadelle.databases import collations, every_database
from citadelle.deploy import images, render
from citadelle.deploy.images import packages
from citadelle.model.catalog import FILE, Extension
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology
from citadelle.model.validation.catalog_rules import PACKAGES

# Any other first statement loads TimescaleDB's installed version, which then refuses its update.
WITHOUT_TIMESCALEDB = "SET timescaledb.disable_load = on;"
TEMPLATE = "postgresql/extension.sql.j2"
# The longest time that DDL waits behind the database's open transactions.
WAIT_SECONDS = 60
# PostGIS takes seconds to install, and many times longer on a busy machine.
SECONDS = 900
# Excludes pgaudit, which Citadelle manages, and dblink, which lets anybody connect anywhere.
AVAILABLE = "SELECT name FROM pg_available_extensions WHERE name NOT IN ('dblink', 'pgaudit')"
# A dump cannot bring these extensions, even when the image has them.
BARRED = {
    "dblink": "dblink est refusée ici, car elle connecte n'importe qui n'importe où",
    "pgaudit": "Citadelle trace sans l'extension pgaudit",
    "pg_cron": f"pg_cron n'existe que dans la base où {FILE} la déclare",
    "timescaledb": "les tables de TimescaleDB ne se rechargent que sous un superutilisateur",
}
# These complete PACKAGES: each extension maps to the suffix of its Debian package.
OTHER_PACKAGES = {
    **{name: name for name in ("hll", "ip4r", "jsquery", "orafce", "periods", "pgrouting")},
    **{name: name for name in ("pgtap", "pointcloud", "prefix", "q3c", "rum", "semver", "unit")},
    **{f"pg_{name}": name for name in ("rational", "repack", "similarity")},
    **dict.fromkeys(
        ("address_standardizer", "postgis_sfcgal", "postgis_tiger_geocoder"), "postgis-3"
    ),
    "plpgsql_check": "plpgsql-check",
}
# Selects the extensions that only a superuser can create.
UNTRUSTED = """
SELECT name FROM pg_available_extensions a JOIN pg_available_extension_versions v USING (name)
WHERE version = default_version AND superuser AND NOT trusted;
"""
INSTALLED = """
SELECT json_object_agg(extname, nspname)
FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace;
"""
# Selects an extension's OID, its version, that of the image, and its owner if PostgreSQL runs its
# scripts without a superuser's rights.
VERSIONS = """
SELECT json_build_array(e.oid::bigint, extversion, default_version,
  CASE WHEN NOT v.superuser AND NOT rolsuper THEN rolname END)
FROM pg_extension e JOIN pg_roles r ON r.oid = extowner
JOIN pg_available_extensions a ON a.name = extname
JOIN pg_available_extension_versions v ON (v.name, v.version) = (a.name, default_version)
WHERE extname = {};
"""
# Selects each extension with each shared library that contains its functions.
LIBRARIES = r"""
SELECT coalesce(jsonb_agg(
  DISTINCT ARRAY[extname::text, regexp_replace(probin, '.*/|\.so$', '', 'g')]), '[]')
FROM pg_proc p JOIN pg_depend ON (classid, objid, deptype) = ('pg_proc'::regclass, p.oid, 'e')
JOIN pg_extension e ON e.oid = refobjid WHERE probin IS NOT NULL;
"""
# Selects the extensions that have a function whose library the server does not have.
BROKEN = r"""
SELECT DISTINCT extname AS name FROM (
  SELECT DISTINCT extname, regexp_replace(probin, '^\$libdir/|\.so$', '', 'g') AS library
  FROM pg_proc p JOIN pg_depend ON (classid, objid, deptype) = ('pg_proc'::regclass, p.oid, 'e')
  JOIN pg_extension e ON e.oid = refobjid WHERE probin !~ '^/') AS used, pg_config c
WHERE c.name = 'PKGLIBDIR' AND pg_stat_file(format('%s/%s.so', setting, library), true) IS NULL
"""


def available(topology: Topology, leader: str) -> list[str]:
    """Return the extensions that the primary's image offers."""
    return run_sql(topology, leader, f"{AVAILABLE} ORDER BY 1;").split()


def how_to_add(s: Settings, name: str) -> str:
    """Say, in French, how to add to the image an extension that it lacks."""
    if package := (PACKAGES | OTHER_PACKAGES).get(name):
        line = f"PG_EXTENSIONS={','.join(dict.fromkeys((*s.pg_extensions, package)))}"
        return (
            f"{name} vient du paquet postgresql-{s.pg_major}-{package} : mettez {line} dans .env, "
            "puis lancez « invoke up »"
        )
    return (
        f"Citadelle ne connaît aucun paquet de Debian pour {name}. S'il en existe un "
        f"(postgresql-{s.pg_major}-…), PG_EXTENSIONS l'ajoute, dans .env"
    )


def installed(topology: Topology, leader: str, database: str) -> dict[str, str]:
    """Return a database's extensions, each with its schema."""
    return json.loads(run_sql(topology, leader, INSTALLED, database=database).strip() or "{}")  # type: ignore[no-any-return]  # as selected


def create(
    topology: Topology, leader: str, database: str, owner: str, wanted: Sequence[Extension]
) -> dict[str, str]:
    """Create the missing extensions and their dependencies; return all those now installed.

    An extension that is already installed stays in its schema.

    Raises:
        CitadelleError: with PostgreSQL's reason; no extension is created then.
    """
    there = installed(topology, leader, database)
    if not (missing := [one for one in wanted if one.name not in there]):
        return there
    missing.sort(key=lambda one: not one.schema)  # or CASCADE could create it in another schema
    sql = render.template(TEMPLATE, extensions=missing, owner=owner, update=0, seconds=WAIT_SECONDS)
    run_sql(topology, leader, sql, database=database, seconds=SECONDS)
    return installed(topology, leader, database)


def update_sql(oid: int) -> str:
    """Return SQL that updates an extension to the version in the image."""
    return render.template(TEMPLATE, extensions=(), update=oid, seconds=WAIT_SECONDS)


def update(topology: Topology, leader: str, database: str, name: str) -> tuple[str, str] | None:
    """Update an extension; return its versions before and after, or None if it is not installed."""
    session = WITHOUT_TIMESCALEDB if name == "timescaledb" else ""

    def run(sql: str) -> str:
        sql = session + collations.SESSION + sql
        return run_sql(topology, leader, sql, database=database, seconds=SECONDS)

    query = VERSIONS.format(literal(name))
    if not (answer := run(query).strip()):
        return None
    oid, before, offered, ordinary_owner = json.loads(answer)
    if before == offered:
        return before, before
    if ordinary_owner:
        # Its owner may have rewritten its functions, which the script can call.
        statement = f"ALTER EXTENSION {identifier(name)} UPDATE"
        options = shlex.join(["--base", database, "--user", ordinary_owner, "--command", statement])
        raise CitadelleError(f"son propriétaire la met à jour par « invoke psql {options} »")
    run(update_sql(oid))
    return before, json.loads(run(query))[1]


def require_libraries(topology: Topology, leader: str, new: Topology) -> None:
    """Raise CitadelleError when the image of ``new`` lacks a library that a database may use."""
    running = engine.containers.get(topology.container(leader)).image_id
    lost = packages.library_names(topology.there(running, leader), topology.settings.pg_major)
    lost -= packages.library_names(images.name(new, "pg"), new.settings.pg_major)
    if not lost:
        return
    found = every_database.read(every_database.on_node(topology, leader), LIBRARIES)
    used = [
        printable(f"{library} (extension {extension}, base {database})")
        for database, output in found.outputs.items()
        for extension, library in json.loads(output)
        if library in lost
    ]
    if used:
        raise CitadelleError(
            f"La nouvelle image de PostgreSQL {new.settings.pg_major} n'a pas la bibliothèque "
            f"{', '.join(used)}. Aucun nœud n'a été touché. Si son paquet a quitté PG_EXTENSIONS, "
            "remettez-le ; sinon, exportez ses données et supprimez l'extension (DROP EXTENSION)."
        )
    if unknown := [str(one) for one in found.unread if one.has_data]:
        raise CitadelleError(
            f"La nouvelle image de PostgreSQL n'a plus {', '.join(sorted(lost))}, dont une base se "
            "sert peut-être. Aucun nœud n'a été touché.\n" + "\n".join(unknown)
        )


def broken(topology: Topology, leader: str) -> Iterator[str]:
    """Yield, in French, each extension whose library the image lacks, and each unread database."""
    found = every_database.read(every_database.on_node(topology, leader), BROKEN)
    for database, output in found.outputs.items():
        for name in output.splitlines():
            yield broken_message(topology.settings, database, name)
    yield from map(str, found.unread)


def broken_message(s: Settings, database: str, name: str) -> str:
    """Say, in French, that an extension has lost its library, and how to bring it back."""
    return printable(
        f"Dans la base « {database} », l'extension {name} est inutilisable, car l'image n'a pas sa "
        f"bibliothèque. {how_to_add(s, name)}."
    )
