"""Extensions that only a superuser creates, in an application's database."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.clients.postgres import run_sql
from citadelle.model.topology import Topology

# Neither those that applications create themselves, nor Citadelle's, nor dblink, which connects
# anybody to anywhere; each with the schema that it asks for, if any.
AVAILABLE = """
SELECT DISTINCT ON (a.name) a.name || ' ' || coalesce(v.schema, 'ext_' || a.name)
FROM pg_available_extensions a JOIN pg_available_extension_versions v
  ON v.name = a.name AND v.version = a.default_version
WHERE a.name NOT IN ('dblink', 'pgaudit', 'plpgsql') AND NOT v.trusted ORDER BY a.name;
"""

# What it requires is in its way too, with the schema where that is.
OPEN = """
SELECT e.extname FROM pg_catalog.pg_available_extension_versions v
JOIN pg_catalog.pg_available_extensions a ON a.name = v.name AND a.default_version = v.version
JOIN pg_catalog.pg_extension e ON e.extname = ANY (v.requires)
JOIN pg_catalog.pg_namespace n ON n.oid = e.extnamespace
JOIN pg_catalog.pg_roles r ON r.oid = n.nspowner
WHERE v.name = '{}' AND NOT r.rolsuper;
"""


def available(topology: Topology, leader: str) -> dict[str, str]:
    """Return those that the image has, and the schema that each goes to."""
    rows = run_sql(topology, leader, AVAILABLE).splitlines()
    return dict(row.split() for row in rows)


def create(topology: Topology, leader: str, name: str, database: str) -> str:
    """Create one in a schema of its own, which its application may use; return the schema.

    The schema is new, and stays the superuser's: where an application can write, it could set a
    trap for whoever creates or updates an extension.

    Raises:
        CitadelleError: with PostgreSQL's reason, the schema being there already among others.
    """
    if found := run_sql(topology, leader, OPEN.format(name), database=database).split():
        other = found[0]
        raise CitadelleError(
            f"{name} s'appuie sur {other}, que l'application a créée dans un schéma à elle : son "
            "code y aurait les droits du superutilisateur. Supprimez-la (DROP EXTENSION), puis, "
            f"par « invoke psql --path superuser » : \\connect {database}\n"
            f"CREATE SCHEMA ext_{other}; CREATE EXTENSION {other} SCHEMA ext_{other};"
        )
    schema = available(topology, leader)[name]
    order = (
        f'BEGIN; CREATE SCHEMA "{schema}"; CREATE EXTENSION "{name}" SCHEMA "{schema}"; '
        # To all who enter this database: its application's accounts.
        f'GRANT USAGE ON SCHEMA "{schema}" TO PUBLIC; COMMIT;'
    )
    run_sql(topology, leader, order, database=database)
    return schema
