"""Do what only the superuser may in a database that is loaded, before and after its dump."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

from citadelle.base.errors import CitadelleError
from citadelle.databases import declared, extensions
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.rewrite import Rewriter, Roles
from citadelle.deploy import render
from citadelle.model.catalog import Database, Extension
from citadelle.model.parsing.quoting import identifier
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER

# Selects the superuser's objects, with the privileges that a dump may grant on them: those that
# PUBLIC already has, and write access where PostGIS expects the application's rows.
RESERVED = r"""
SELECT json_agg(json_build_array(key, rights)) FROM (
  SELECT ARRAY['FUNCTION', nspname, proname], CASE
    WHEN bool_and(has_function_privilege('public', p.oid, 'EXECUTE')) THEN '{EXECUTE}'
    ELSE '{}'::text[] END
  FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace WHERE proowner = 10 GROUP BY 1
  UNION ALL SELECT ARRAY[CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END, nspname, relname],
    CASE WHEN c.oid IN (SELECT unnest(extconfig) FROM pg_extension WHERE extname ~ '^postgis')
      THEN CASE relkind WHEN 'S' THEN '{SELECT,USAGE,UPDATE}'::text[]
        ELSE '{SELECT,INSERT,UPDATE,DELETE}' END
    WHEN has_table_privilege('public', c.oid, 'SELECT') THEN '{SELECT}' ELSE '{}' END
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
  WHERE relowner = 10 AND relkind IN ('r', 'p', 'v', 'm', 'S')
  UNION ALL SELECT ARRAY['TYPE', nspname, typname], '{USAGE}'
  FROM pg_type JOIN pg_namespace n ON n.oid = typnamespace WHERE typowner = 10 AND typrelid = 0
  UNION ALL SELECT ARRAY['SCHEMA', nspname], '{USAGE}' FROM pg_namespace WHERE nspowner = 10
  UNION ALL SELECT ARRAY['LANGUAGE', lanname], '{USAGE}' FROM pg_language WHERE lanpltrusted
  UNION ALL SELECT ARRAY['FOREIGN SERVER', srvname], '{USAGE}' FROM pg_foreign_server
  UNION ALL SELECT ARRAY['FOREIGN DATA WRAPPER', fdwname], '{}' FROM pg_foreign_data_wrapper
) AS reserved (key, rights);
"""
CLOSED = r"""
SELECT format('REVOKE CREATE ON SCHEMA %I FROM PUBLIC', nspname) FROM pg_namespace
WHERE has_schema_privilege('public', oid, 'CREATE') \gexec
"""
# A note lists at most this many objects, since the superuser may own the whole dump.
MAX_NAMES = 20
OPEN = "SELECT nspname FROM pg_namespace WHERE has_schema_privilege('public', oid, 'CREATE');"


@dataclass(frozen=True)
class SuperuserSteps:
    """These steps for one load, which add to its ``notes``; `LoadJob` describes the fields."""

    topology: Topology
    leader: str
    target: Database
    survey: Survey
    same_roles: bool
    trusted: bool
    inherited: Mapping[str, str]
    # Runs SQL as the superuser, in the temporary database.
    sql: Callable[[str], str]
    notes: list[str]

    def _extensions(self) -> dict[str, str]:
        """Return the extensions that the superuser creates; PostgreSQL refuses the others later."""
        if self.trusted or not (self.survey.extensions or self.inherited):
            return self.survey.extensions
        known = {*extensions.available(self.topology, self.leader)} - extensions.BARRED.keys()
        if self.survey.script:  # it creates the others itself, wherever its search path says
            known &= {*self.sql(extensions.UNTRUSTED).split()}
        own = {name: schema for name, schema in self.survey.extensions.items() if name in known}
        # The dump's order and schemas come first.
        return {**own, **self.inherited, **own}

    def prepare(self, roles: Roles) -> list[tuple[str, str]]:
        """Create the extensions and foreign servers before any SQL of the dump has run."""
        owner = identifier(roles.owner)
        wanted = self._extensions()
        schemas = {"public", *wanted.values()} - {"", "pg_catalog"}
        self.sql(
            "".join(
                f"CREATE SCHEMA IF NOT EXISTS {name}; ALTER SCHEMA {name} OWNER TO {owner};\n"
                for name in map(identifier, schemas - {"information_schema"})
            )
            + f"GRANT CONNECT, CREATE, TEMPORARY ON DATABASE {LOADER} TO {owner};"
            + declared.COLLATIONS
        )
        asked = [Extension(name, schema) for name, schema in wanted.items()]
        made = extensions.create(self.topology, self.leader, LOADER, roles.owner, asked)
        moved = [name for name, schema in wanted.items() if schema not in ("", made[name])]
        if moved and not self.survey.script:  # rewrite.py checks where a script wanted each
            raise CitadelleError(f"Pas dans le schéma où le dump l'attend : {', '.join(moved)}.")
        if "timescaledb" in wanted:
            self.sql(f"SELECT {identifier(made['timescaledb'])}.timescaledb_pre_restore();")
        servers = tuple(
            server for server in self.target.servers if server.name in self.survey.servers
        )
        if servers:
            database = replace(self.target, slots=(), servers=servers)
            relay = self.topology.address("import", "pg")
            self.sql(render.template("postgresql/acces.sql.j2", d=database, relay=relay))
            names = ", ".join(identifier(server.name) for server in servers)
            others = ", ".join(map(identifier, (roles.owner, *roles.kept)))
            self.sql(f"GRANT USAGE ON FOREIGN SERVER {names} TO {others};")
        present = {("SCHEMA", name) for name in schemas} | {("EXTENSION", name) for name in made}
        return sorted(present | {("FOREIGN SERVER", server.name) for server in servers})

    def _apply_deferred(self, statements: Sequence[str]) -> None:
        """Run as the superuser; an extension may no longer have the function that a dump names."""
        sql = "".join(f"{statement}\n\\echo :ERROR\n" for statement in statements)
        errors = self.sql(f"\\set ON_ERROR_STOP off\n{sql}").split()
        for statement, error in zip(statements, errors, strict=True):
            if error == "true":
                self.notes.append(f"Non repris, car PostgreSQL le refuse ici : {statement}")

    def finish(self, rewriter: Rewriter) -> None:
        """Run what the dump's role could not, and keep PUBLIC from creating objects."""
        roles = rewriter.roles
        if rewriter.extension_rows:
            self.sql("".join(rewriter.extension_rows))
        if ("EXTENSION", "timescaledb") in rewriter.present:
            self.sql(f"ALTER DATABASE {LOADER} RESET timescaledb.restoring;")
        if rewriter.later:
            self._apply_deferred(rewriter.later)
        if given := rewriter.given:
            shown = given if self.same_roles else given[:MAX_NAMES]
            more = f"… ({len(given)} en tout)" if shown != given else "."
            self.notes.append(
                f"Ce qui était à un rôle du cluster est à {roles.owner} : {', '.join(shown)}{more}"
            )
        if self.trusted:
            return
        if opened := self.sql(OPEN + CLOSED).splitlines():
            self.notes.append(f"PUBLIC ne crée plus rien dans le schéma {', '.join(opened)}.")
