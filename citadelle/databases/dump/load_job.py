"""Fill a new database from a dump, under a temporary name until the load is complete."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from itertools import chain

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.clients.oneoff.jobs import MEBI
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import comparison, declared, extensions, role_settings
from citadelle.databases.dump import dump_text, load_state, loader
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.loader import LOADER
from citadelle.databases.dump.rewrite import Rewriter, Roles
from citadelle.databases.dump.source import Source
from citadelle.deploy import render
from citadelle.model.catalog import DBA, FILE, Database, Extension
from citadelle.model.parsing.quoting import identifier, literal, parse_list
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

Report = Callable[[str], None]
Lines = Generator[bytes, None, None]
NOT_LOADED = {
    "dblink": "refusée ici, elle connecte n'importe qui n'importe où",
    "pgaudit": "Citadelle trace sans elle",
    "pg_cron": f"elle n'existe que dans la base où {FILE} la déclare",
    "timescaledb": "ses tables ne se rechargent que sous un superutilisateur",
}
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
# Ends the last statement, and fails inside an open transaction, which psql would silently roll
# back.
SCRIPT_END = b"\n;\nDISCARD ALL;\n"
RELATIONS = """
SELECT count(*) FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p', 'v', 'm', 'S', 'f');
"""
# A note lists at most this many objects, since the superuser may own the whole dump.
MAX_NAMES = 20
PUBLIC_CLOSED = 15
OPEN = "SELECT nspname FROM pg_namespace WHERE has_schema_privilege('public', oid, 'CREATE');"


@dataclass(frozen=True)
class Outcome:
    """The result of a load; ``notes`` say, in French, what was changed from the source."""

    relations: int
    rows: int
    notes: Sequence[str] = ()
    # None when there is no source to compare with.
    differences: Sequence[str] | None = None

    def shown(self, name: str) -> str:
        """Return the summary that a command prints at the end."""
        rows = f" ; lignes copiées : {count(self.rows)}" if self.rows else ""  # COPY rows only
        summary = (
            f"« {name} » est prête. Tables, vues et séquences : {count(self.relations)}{rows}."
        )
        return (
            summary
            if self.differences is None
            else f"{summary}\n{comparison.verdict(self.differences)}"
        )


def with_progress(sql: Iterable[bytes], report: Report) -> Lines:
    """Yield lines whose total size is unknown, and report how much has been read."""
    done = due = 0
    for line in sql:
        if (done := done + len(line)) > due:
            due = done + MEBI
            report(f"{count(done / MEBI)} Mio de SQL")
        yield line


def is_internal_role(s: Settings, role: str) -> bool:
    """Tell whether a role is PostgreSQL's or the cluster's own."""
    own = (s.postgres_user, s.replicator_user, s.rewind_user, s.pgbouncer_auth_user)
    if role in (one.name for one in s.catalog.roles):
        return False
    return role in (*own, s.monitoring_user, "postgres") or role.startswith(("pg_", "citadelle_"))


@dataclass
class LoadJob:
    """The load of one dump.

    With ``same_roles``, existing roles keep what they owned. Otherwise the dump cannot act as any
    of them, because other databases may trust them, and their objects go to the target's owner.
    ``strangers`` are granted nothing. A ``trusted`` dump is one that we take from our own server.
    With ``command``, the completed load is recorded so that this command can be resumed.
    """

    topology: Topology
    leader: str
    target: Database
    survey: Survey
    same_roles: bool = False
    trusted: bool = False
    strangers: Collection[str] = ()
    command: str = ""
    notes: list[str] = field(default_factory=list)
    # The roles created from the same pg_dumpall: they keep what they owned.
    family: Collection[str] = ()
    # True for a plain SQL script, which the owner runs unchanged.
    script: bool = False
    # Returns SQL that copies another database's privileges and settings to this one.
    entry: Callable[[], str] = str

    def sql(self, sql: str, database: str = LOADER) -> str:
        """Run Citadelle's own SQL as the superuser; it never reads a table of the dump."""
        return run_sql(
            self.topology, self.leader, sql, database=database, seconds=CHECKPOINT_SECONDS
        )

    def check(self) -> None:
        """Raise CitadelleError listing everything in the dump that could not be loaded."""
        known, problems = extensions.available(self.topology, self.leader), []
        for name in self.survey.extensions:
            if name in NOT_LOADED or name not in known:
                why = NOT_LOADED.get(name, "PG_EXTENSIONS, dans .env, ajoute celles de Debian")
                problems.append(f"extension {name} : {why}")
        problems += [
            f"serveur étranger {name} : à déclarer d'abord pour cette base ({FILE}, servers)"
            for name in self.survey.servers
            if name not in (server.name for server in self.target.servers)
        ]
        problems += [f"{one} : réservé au superutilisateur" for one in self.survey.obstacles]
        if problems:
            raise CitadelleError("\n  ".join(("Rien n'est chargé, car il manquerait :", *problems)))

    @contextmanager
    def loaded_database(self, creation: str, lines: Lines, report: Report) -> Iterator[Outcome]:
        """Create the database ``LOADER`` with ``creation``, load it, and yield the outcome.

        The caller renames the database inside the ``with`` block; otherwise it is dropped.
        """
        self.check()
        loader.clear(self.topology, self.leader)
        try:
            roles = self._roles()
            loader.create_roles(self.topology, self.leader, roles)
            self.sql(creation, "postgres")
            rewriter = self._prepare(roles)
            outcome = (
                self._load_script(roles, lines)
                if self.script
                else self._load_dump(rewriter, lines, report)
            )
            if self.command:
                load_state.note(self.topology, self.leader, self.command, asdict(outcome))
            yield outcome
        except BaseException as error:
            lines.close()
            with suppress(CitadelleError):  # if the primary is lost, the next load cleans up
                loader.clear(self.topology, self.leader)
            if isinstance(error, UnicodeError):
                raise CitadelleError(
                    "Un nom de ce dump n'est pas dans son encodage : pg_dump --encoding."
                ) from None
            raise
        loader.clear(self.topology, self.leader)

    def _load_dump(self, rewriter: Rewriter, lines: Lines, report: Report) -> Outcome:
        def items() -> Iterator[dump_text.Statement | dump_text.Rows]:
            yield from dump_text.read(lines)
            report("index, contraintes et statistiques")

        rows = loader.run(self.topology, self.leader, rewriter.roles, rewriter.sql(items()))
        self._verify(rewriter, rows)
        self._finish(rewriter)
        self.sql(self.entry() + self._settings_sql(rewriter.roles), "postgres")
        report("comparaison")
        notes = (*self.notes, *rewriter.notes)
        return Outcome(len(rewriter.relations), rows, notes, [*self._differences(rewriter)])

    def _load_script(self, roles: Roles, lines: Lines) -> Outcome:
        start = [
            roles.set_role_sql(),
            *(role_settings.assignment(*one) for one in self.target.settings),
        ]
        sql = chain(["\n".join([*start, ""]).encode()], lines, [SCRIPT_END])
        try:
            rows = loader.run(self.topology, self.leader, roles, sql)
        except CitadelleError as error:
            if "DISCARD ALL" in str(error):
                raise CitadelleError("Ce script finit sans COMMIT : rien n'est chargé.") from None
            raise
        self.sql(self.entry(), "postgres")
        return Outcome(int(self.sql(RELATIONS)), rows)

    @property
    def _former_role(self) -> str:
        """The application's role at the source, or "" if that is ambiguous."""
        found, s = self.survey, self.topology.settings
        if self.trusted or self.family:
            return found.owner if self.trusted else self.target.owner
        roles = {
            role for role in {found.owner, *found.owners} if role and not is_internal_role(s, role)
        }
        # In a dump made with --no-owner, a schema named after the database identifies the role.
        roles = roles or {found.name} - {""}
        return role_settings.application_role(
            found.inventory, roles, self.target.owner, found.owner
        )

    def _settings_sql(self, roles: Roles) -> str:
        if self.same_roles:
            return ""
        source, known = self.survey.inventory, dict(self.target.settings)
        others = source.settings.keys() & {*roles.new, *self.family}
        homes = sorted(role for role in self.survey.owners if f"SCHEMA {role}" in source.objects)
        path = parse_list(source.settings_of(self._former_role).get("search_path", ""))
        if homes := [
            role for role in homes if role not in (self._former_role, *self.family, *path)
        ]:
            self.notes.append(f"Pas dans le search_path de {roles.owner} : {', '.join(homes)}.")
        sql = "".join(
            role_settings.apply_sql(role, LOADER, source.settings[role]) for role in others
        )
        return sql + role_settings.carry_over_sql(
            source, self._former_role, roles.owner, LOADER, known
        )

    def _differences(self, rewriter: Rewriter) -> Iterator[str]:
        """Compare the schema dumps of source and result; `_verify` has counted the rows."""
        loaded = Source.node(self.topology, self.leader, LOADER)
        result, roles = (
            Survey.read(loaded.dump("--schema-only", "--create")).inventory,
            rewriter.roles,
        )
        # The declared settings are applied later, once the database has its final name.
        later = role_settings.parse([f"{name}={value}" for name, value in self.target.settings])
        result.settings.setdefault(comparison.EVERYBODY, {}).update(later)
        ours = ("citadelle_audit", DBA, *roles.cluster, *self.strangers)
        yield from comparison.differences(
            self.survey.inventory, result, (self._former_role, roles.owner), ours
        )
        yield from comparison.collation_differences(self.survey.collations, rewriter.encoding)
        if not self.trusted:
            own = (f" TO {self._former_role};", f" TO {identifier(self._former_role)};")
            yield from (
                f"Non repris : {one}" for one in self.survey.decided if not one.endswith(own)
            )
        if 0 < self.survey.version < PUBLIC_CLOSED:
            yield "PUBLIC ne crée rien dans le schéma public, comme depuis PostgreSQL 15."

    def _roles(self) -> Roles:
        s, found, owner = self.topology.settings, self.survey, self.target.owner
        there = declared.observe(self.topology, self.leader).roles
        if is_internal_role(s, owner) or there.get(owner):
            raise CitadelleError(f"« {owner} » est un rôle du cluster : prenez un autre nom.")
        named = {*found.owners, *found.actors, *found.grantees} - {owner}
        ours = {role for role in named if is_internal_role(s, role) or there.get(role)}
        barred = ours if self.same_roles else ours | (named & there.keys()) - {*self.family}
        merged = barred & found.owners | ours & {"postgres", s.postgres_user, "pg_database_owner"}
        ignored = (
            {"citadelle_audit", DBA, *self.strangers} | (set() if self.trusted else ours)
        ) - merged
        if given := sorted(merged & found.owners - ours):
            self.notes.append(f"Ce qui était à {', '.join(given)} est à {owner}.")
        if lost := sorted(ignored & ours - {"citadelle_audit", DBA}):
            self.notes.append(f"Les rôles du cluster ne reçoivent rien : {', '.join(lost)}.")
        new = {*(named - ours - ignored), owner} - there.keys()
        if brought := sorted(new - {owner}):
            self.notes.append(f"Rôles créés, sans connexion : {', '.join(brought)}.")
        kept = (found.owners | found.actors) - barred - ignored - {owner}
        # A clone's strangers are its source's accounts; a file does not say which were those.
        former = [role for role in given if not self.strangers or role in self.strangers]
        return replace(
            Roles(owner, frozenset(kept), frozenset(merged), frozenset(ignored), frozenset(new)),
            cluster={role: role if role in there else s.postgres_user for role in merged & ours},
            former=former[0] if len(former) == 1 and owner not in found.owners else "",
            same=self.same_roles,
        )

    def _prepare(self, roles: Roles) -> Rewriter:
        """Create the extensions and foreign servers before any SQL of the dump has run."""
        owner, wanted = identifier(roles.owner), self.survey.extensions
        schemas = {"public", *(name for name in wanted.values() if name != "pg_catalog")}
        self.sql(
            "".join(
                f"CREATE SCHEMA IF NOT EXISTS {name}; ALTER SCHEMA {name} OWNER TO {owner};\n"
                for name in map(identifier, schemas - {"information_schema"})
            )
            + f"GRANT CONNECT, CREATE, TEMPORARY ON DATABASE {LOADER} TO {owner};"
        )
        asked = [Extension(name, schema) for name, schema in wanted.items()]
        made = extensions.create(self.topology, self.leader, LOADER, roles.owner, asked)
        if moved := [name for name, schema in wanted.items() if made.get(name) != schema]:
            raise CitadelleError(f"Pas dans le schéma où le dump l'attend : {', '.join(moved)}.")
        servers = tuple(one for one in self.target.servers if one.name in self.survey.servers)
        if servers:
            one = replace(self.target, slots=(), servers=servers)
            relay = self.topology.address("import", "pg")
            self.sql(render.template("postgresql/acces.sql.j2", d=one, relay=relay))
            names = ", ".join(identifier(one.name) for one in servers)
            others = ", ".join(map(identifier, (roles.owner, *roles.kept)))
            self.sql(f"GRANT USAGE ON FOREIGN SERVER {names} TO {others};")
        present = {("SCHEMA", name) for name in schemas} | {("EXTENSION", name) for name in made}
        present |= {("SERVER", one.name) for one in servers}
        encoding = self.sql(f"{declared.COLLATIONS}SHOW server_encoding;").split()[-1]
        reserved = {tuple(key): rights for key, rights in json.loads(self.sql(RESERVED))}
        return Rewriter(roles, present, reserved, self.trusted, encoding)

    def _verify(self, rewriter: Rewriter, rows: int) -> None:
        names = ", ".join(map(literal, rewriter.relations))
        absent = f"SELECT n FROM unnest(ARRAY[{names}]::text[]) n WHERE to_regclass(n) IS NULL;"  # noqa: S608  # literals
        problems = [f"{name} n'existe pas" for name in self.sql(absent).splitlines()]
        problems += [f"réservé au superutilisateur : {text}" for text in rewriter.refused]
        if rows != rewriter.rows:
            problems.append(f"{rows} lignes reçues sur {rewriter.rows}")
        if problems:
            raise CitadelleError("\n  ".join(("Rien n'est chargé, car il manquerait :", *problems)))

    def _finish(self, rewriter: Rewriter) -> None:
        roles = rewriter.roles
        self.sql("\n".join(rewriter.later))
        if given := rewriter.given:
            shown = given if self.same_roles else given[:MAX_NAMES]
            more = f"… ({len(given)} en tout)" if shown != given else "."
            self.notes.append(
                f"Ce qui était à un rôle du cluster est à {roles.owner} : {', '.join(shown)}{more}"
            )
        if self.same_roles:
            return
        if opened := self.sql(OPEN + CLOSED).splitlines():
            self.notes.append(f"PUBLIC ne crée plus rien dans le schéma {', '.join(opened)}.")
        if roles.kept and not self.family:  # all of them are new and own nothing elsewhere
            owners = ", ".join(map(identifier, roles.kept))
            self.sql(f"GRANT {owners} TO {identifier(roles.owner)};")
