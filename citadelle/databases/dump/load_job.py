"""Fill a new database from a dump, under a temporary name until the load is complete.

PostgreSQL decides what can be loaded: the schema is first played without its rows, in a database
that is then dropped.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count, quantity
from citadelle.clients.oneoff.jobs import MEBI
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import comparison, declared, extensions, role_settings
from citadelle.databases.dump import dump_text, left_out, load_state, loader, obstacles
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Items, Rows
from citadelle.databases.dump.loader import LOADER, Run
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Rewriter, Roles, Step
from citadelle.databases.dump.source import Source
from citadelle.deploy import render
from citadelle.model.catalog import DBA, Database, Extension
from citadelle.model.parsing.quoting import identifier, parse_list, suffixed
from citadelle.model.parsing.variables import READER_SUFFIX, SECOND_SUFFIX
from citadelle.model.settings import Settings
from citadelle.model.topology import Topology

Report = Callable[[str], None]
Chunks = Generator[bytes, None, None]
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
RELATIONS = """
SELECT count(*) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
WHERE nspname !~ '^(pg_|information_schema$)' AND relkind IN ('r', 'p', 'v', 'm', 'S', 'f')
AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (c.tableoid, c.oid, 'e'));
"""
# A crash or a failover empties the unlogged tables.
UNLOGGED = """
SELECT count(*) FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r'
AND pg_relation_size(oid) > 0;
"""
# In handwritten SQL, these classes of SQLSTATE may only mean that the trial has no rows.
ABOUT_ROWS = ("21", "22", "23", "P0")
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
    # Says what was skipped on request, and names the file that holds it.
    skipped: str = ""

    def shown(self, name: str) -> str:
        """Return the summary that a command prints at the end."""
        rows = f" ; lignes copiées : {count(self.rows)}" if self.rows else ""  # COPY rows only
        summary = (
            f"« {name} » est prête. Tables, vues et séquences : {count(self.relations)}{rows}."
        )
        compared = "" if self.differences is None else comparison.verdict(self.differences)
        return "\n".join(filter(None, (summary, compared, self.skipped)))


class ObstaclesError(CitadelleError):
    """A refusal that lists the statements that failed."""


def with_progress(sql: Iterable[bytes], report: Report) -> Chunks:
    """Yield chunks whose total size is unknown, and report how much has been read."""
    done = 0
    for chunk in sql:
        report(f"{count((done := done + len(chunk)) / MEBI)} Mio de SQL")
        yield chunk


@dataclass(frozen=True)
class FileOptions:
    """What only the load of a file has.

    ``stamp`` changes with the file, and ``lines`` is false for an archive. With ``skip``, what
    fails is written to the file ``left_out`` instead of ending the load.
    """

    stamp: str
    left_out: Path
    lines: bool = True
    skip: bool = False


@dataclass
class _Progress:
    """The state of the temporary database, which is recorded if the load is set aside."""

    roles: Roles
    # The kind and name of the objects that the superuser created before the dump ran.
    present: list[tuple[str, str]]
    notes: list[str]
    rows: int = 0
    # The numbers of the statements to try again.
    failed: list[int] = field(default_factory=list)

    @classmethod
    def parse(cls, state: Mapping[str, Any]) -> _Progress:
        roles: dict[str, Any] = {
            k: frozenset(v) if isinstance(v, list) else v for k, v in state["roles"].items()
        }
        present = [(kind, name) for kind, name in state["present"]]
        return cls(Roles(**roles), present, state["notes"], state["rows"], state["failed"])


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
    With ``command``, the completed load is recorded so that this command can be resumed. ``items``
    reads the dump from its start.
    """

    topology: Topology
    leader: str
    target: Database
    survey: Survey
    items: Callable[[Report], Items]
    file: FileOptions | None = None
    same_roles: bool = False
    trusted: bool = False
    strangers: Collection[str] = ()
    command: str = ""
    notes: list[str] = field(default_factory=list)
    # The roles created from the same pg_dumpall: they keep what they owned.
    family: Collection[str] = ()
    # The extensions of the empty database that this one replaces, each with its schema.
    inherited: Mapping[str, str] = field(default_factory=dict)
    # Returns SQL that copies another database's privileges and settings to this one.
    entry: Callable[[], str] = str

    def sql(self, sql: str, database: str = LOADER) -> str:
        """Run Citadelle's own SQL as the superuser; it never reads a table of the dump."""
        return run_sql(
            self.topology, self.leader, sql, database=database, seconds=CHECKPOINT_SECONDS
        )

    def trial(self, creation: str, report: Report) -> list[str]:
        """Play the schema in a database that is then dropped; return notes on what will change.

        A script is played whole, because its statements may depend on its rows.

        Raises:
            ObstaclesError: with every statement that fails, unless they can be skipped as asked.
        """
        with self._temporary():
            progress = self._create(creation)
            rewriter, run = self._rewriter(progress), self._run(progress, trial=True)
            items = self.items(report) if self.survey.script else (i for i in self.survey.schema)
            with closing(items):
                run.play(self.topology, self.leader, rewriter.steps(items))
        failures = [
            one
            for one in run.failures
            if not (0 < self.survey.appended <= one.line and one.code.startswith(ABOUT_ROWS))
        ]
        self._require_allowed(failures)
        skipped = self._listed("Ne seront pas chargés :", failures)
        return [*self.notes, *rewriter.notes, *([skipped] if obstacles.blocking(failures) else [])]

    def resumable(self) -> bool:
        """Tell whether this command has already copied the rows of this very file."""
        state = load_state.kept(self.topology, self.leader, self.target.name) if self.file else {}
        if state.get("identity") != self._identity:
            return False
        return bool(self.sql(UNLOGGED, load_state.kept_name(self.target.name)) == state["unlogged"])

    @property
    def _identity(self) -> list[str]:
        return [self.command, self.file.stamp if self.file else "", self.target.owner]

    @contextmanager
    def loaded_database(self, creation: str, report: Report) -> Iterator[Outcome]:
        """Create the database ``LOADER`` with ``creation``, load it, and yield the outcome.

        The caller renames the database inside the ``with`` block; otherwise it is dropped.
        """
        if not (resumable := self.resumable()) and self.file:
            load_state.discard(self.topology, self.leader, self.target.name)
        with self._temporary():
            progress = self._take_back() if resumable else self._create(creation)
            rewriter, failures = self._play(progress, report)
            skipped = self._write_left_out(progress, failures, report)
            self._finish(rewriter)
            self.sql(self.entry() + self._settings_sql(rewriter.roles), "postgres")
            report("comparaison")
            differences = [*self._differences(rewriter, failures)] if self.survey.complete else None
            notes = (*self.notes, *rewriter.notes, *self._minor(failures, differences))
            relations = int(self.sql(RELATIONS))
            outcome = Outcome(relations, progress.rows, notes, differences, skipped)
            if self.command:
                load_state.note(self.topology, self.leader, self.command, asdict(outcome))
            yield outcome

    @contextmanager
    def _temporary(self) -> Iterator[None]:
        """Remove the temporary database and roles before and after the block."""
        loader.clear(self.topology, self.leader)
        try:
            yield
        except BaseException as error:
            with suppress(CitadelleError):  # if the primary is lost, the next load cleans up
                loader.clear(self.topology, self.leader)
            if isinstance(error, UnicodeError):
                raise CitadelleError(
                    "Un nom de ce dump n'est pas dans son encodage : pg_dump --encoding."
                ) from None
            raise
        loader.clear(self.topology, self.leader)

    def _create(self, creation: str) -> _Progress:
        self.notes = []
        roles = self._roles()
        loader.create_roles(self.topology, self.leader, roles)
        self.sql(creation, "postgres")
        return _Progress(roles, self._prepare(roles), self.notes)

    def _take_back(self) -> _Progress:
        progress = _Progress.parse(load_state.kept(self.topology, self.leader, self.target.name))
        load_state.take_back(self.topology, self.leader, self.target.name)
        self.notes = progress.notes
        return progress

    def _keep(self, progress: _Progress) -> None:
        state = json.loads(json.dumps(asdict(progress), default=sorted))
        state |= {"identity": self._identity, "unlogged": self.sql(UNLOGGED)}
        load_state.keep(self.topology, self.leader, self.target.name, self.command, state)

    def _rewriter(self, progress: _Progress) -> Rewriter:
        encoding, reserved = self.sql(f"SHOW server_encoding;{RESERVED}").split("\n", 1)
        rights = {tuple(key): rights for key, rights in json.loads(reserved)}
        present, script = {*progress.present}, self.survey.script
        return Rewriter(progress.roles, present, rights, self.trusted, encoding, script)

    def _run(self, progress: _Progress, *, trial: bool = False) -> Run:
        script, skip = self.survey.script, bool(self.file and self.file.skip)
        start = [role_settings.assignment(*one) for one in self.target.settings if script]
        handwritten = 1 if script else self.survey.appended
        return Run(progress.roles, skip, handwritten, trial and not script, start)

    def _play(self, progress: _Progress, report: Report) -> tuple[Rewriter, list[Failure]]:
        """Play the dump, or only the statements that failed last time; return what fails."""
        rewriter, run = self._rewriter(progress), self._run(progress)

        def steps(items: Items) -> Iterator[Step | Rows]:
            again = [range(number, number + 1) for number in progress.failed]
            every = rewriter.steps(items)
            yield from left_out.only(every, again) if again else every
            report("index, contraintes et statistiques")

        try:
            with closing(self.items(report)) as items:
                run.play(self.topology, self.leader, steps(items))
            if progress.failed and any(one.stopped for one in run.failures):
                self._require_allowed(run.failures)
        except BaseException:
            if progress.failed:  # the rows came from an earlier run, and are still worth keeping
                with suppress(CitadelleError):
                    loader.release(self.topology, self.leader, progress.roles)
                with suppress(CitadelleError):
                    self._keep(progress)
            raise
        progress.rows += run.rows
        if self._can_keep(run.failures):
            self._set_aside(progress, run.failures)
        self._require_allowed(run.failures)
        return rewriter, run.failures

    def _can_keep(self, failures: Sequence[Failure]) -> bool:
        """Tell whether only statements that pg_dump wrote stand in the way of a complete copy."""
        blocking, survey = obstacles.blocking(failures), self.survey
        if not (self.file and blocking) or self.file.skip or survey.script:
            return False
        return not any(one.stopped or 0 < survey.appended <= one.line for one in blocking)

    def _set_aside(self, progress: _Progress, failures: Sequence[Failure]) -> None:
        progress.failed = [one.number for one in failures if not one.nothing_to_drop]
        self._keep(progress)
        kept = load_state.kept_name(self.target.name)
        head = f"Les lignes sont copiées, et gardées dans « {kept} », mais ces ordres échouent :"
        raise ObstaclesError(
            f"{self._listed(head, failures)}\nLa même commande avec {obstacles.SKIP} finit sans "
            "rien recopier : une clé étrangère ou un CHECK violés arrivent NOT VALID, et ce qui "
            f"échoue va dans un fichier SQL à relire. « invoke db.drop {kept} » y renonce."
        )

    @property
    def _lines(self) -> bool:
        return bool(self.file and self.file.lines)

    def _listed(self, head: str, failures: Sequence[Failure]) -> str:
        found = obstacles.listed(self.topology.settings, failures, lines=self._lines)
        return "\n".join((head, *found))

    def _require_allowed(self, failures: Sequence[Failure]) -> None:
        """Raise ObstaclesError unless the failures are harmless, or can be skipped as asked."""
        blocking, skip = obstacles.blocking(failures), bool(self.file and self.file.skip)
        if blocking and (not skip or any(one.stopped for one in blocking)):
            listed = self._listed("Rien n'est chargé, car ces ordres échouent :", blocking)
            way_on = obstacles.way_on(blocking, lines=self._lines, offered=not skip)
            raise ObstaclesError("\n".join((listed, *(way_on if self.file else ()))))

    def _write_left_out(
        self, progress: _Progress, failures: Sequence[Failure], report: Report
    ) -> str:
        """Write the statements that were skipped, and return the text that says so."""
        if not (self.file and (blocking := obstacles.blocking(failures))):
            return ""
        path, rewriter = self.file.left_out, self._rewriter(progress)
        with closing(self.items(report)) as items:
            left_out.write(path, rewriter.steps(items), failures, progress.roles.owner)
        total = quantity(sum(len(one.numbers) for one in blocking), "ordre")
        head = f"Non chargé : {total}, à relire puis à jouer en superutilisateur, dans {path}"
        return self._listed(head, blocking)

    def _minor(self, failures: Sequence[Failure], differences: object) -> Iterator[str]:
        """Yield a note for each statement that was left out without changing any behavior."""
        if not obstacles.blocking(failures):  # otherwise they are in the file, with their cause
            minor = (one for one in failures if not one.nothing_to_drop)
            yield from (f"Non repris : {one.shown(lines=self._lines)}" for one in minor)
        if differences is None:
            yield from (f"Non repris : {one}" for one in self.survey.decided)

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
        sql = role_settings.carry_over_sql(source, self._former_role, roles.owner, LOADER, known)
        # Another role may be named like one of the owner's other accounts.
        theirs = {one.name for one in self.topology.settings.catalog.roles}
        accounts = {suffixed(roles.owner, end) for end in (SECOND_SUFFIX, READER_SUFFIX)}
        for role in accounts & {*roles.new, *self.family, *theirs}:
            sql += f"ALTER ROLE {identifier(role)} IN DATABASE {LOADER} RESET ALL;\n"
        return sql + "".join(
            role_settings.apply_sql(role, LOADER, source.settings[role]) for role in others
        )

    def _differences(self, rewriter: Rewriter, failures: Sequence[Failure]) -> Iterator[str]:
        """Compare the schema dumps of source and result; the player has counted the rows."""
        loaded = Source.node(self.topology, self.leader, LOADER).dump("--schema-only", "--create")
        result, roles = Survey.of(dump_text.read(loaded)).inventory, rewriter.roles
        # The declared settings are applied later, once the database has its final name.
        later = role_settings.parse([f"{name}={value}" for name, value in self.target.settings])
        result.settings.setdefault(comparison.EVERYBODY, {}).update(later)
        ours = ("citadelle_audit", DBA, *roles.cluster, *self.strangers)
        yield from comparison.differences(
            self.survey.inventory, result, (self._former_role, roles.owner), ours
        )
        yield from comparison.collation_differences(self.survey.collations, rewriter.encoding)
        yield from (f"NOT VALID ici : {one.label}." for one in failures if one.unvalidated)
        if tables := dict.fromkeys(one.label for one in failures if one.rows):
            yield f"Lignes absentes : {' ; '.join(tables)}."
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
        if not found.script and (lost := sorted(ignored & ours - {"citadelle_audit", DBA})):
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

    def _extensions(self) -> dict[str, str]:
        """Return the extensions that the superuser creates; PostgreSQL refuses the others later."""
        known = {*extensions.available(self.topology, self.leader)} - extensions.BARRED.keys()
        if self.survey.script:  # it creates the others itself, wherever its search path says
            known &= {*self.sql(extensions.UNTRUSTED).split()}
        own = {name: schema for name, schema in self.survey.extensions.items() if name in known}
        # The dump's order and schemas come first.
        return {**own, **self.inherited, **own}

    def _prepare(self, roles: Roles) -> list[tuple[str, str]]:
        """Create the extensions and foreign servers before any SQL of the dump has run."""
        owner, wanted = identifier(roles.owner), self._extensions()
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
        if moved := [name for name, schema in wanted.items() if schema not in ("", made[name])]:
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
        return sorted(present | {("SERVER", one.name) for one in servers})

    def _apply_deferred(self, statements: Sequence[str]) -> None:
        """Run as the superuser; an extension may no longer have the function that a dump names."""
        if self.trusted:
            self.sql("\n".join(statements))
            return
        sql = "".join(f"{one}\n\\echo :ERROR\n" for one in statements)
        errors = self.sql(f"\\set ON_ERROR_STOP off\n{sql}").split()
        for one, error in zip(statements, errors, strict=True):
            self.notes += [f"Non repris, car PostgreSQL le refuse ici : {one}"] * (error == "true")

    def _finish(self, rewriter: Rewriter) -> None:
        roles = rewriter.roles
        if rewriter.later:
            self._apply_deferred(rewriter.later)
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
