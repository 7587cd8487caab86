"""Fill a new database from a dump, under a temporary name until the load is complete.

PostgreSQL decides what can be loaded: a file's schema is first played without its rows, in a
database that is then dropped.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.needs import DECLARATIONS
from citadelle.base.numbers import count, quantity
from citadelle.clients import locks
from citadelle.clients.oneoff.jobs import MEBI
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import comparison, declared, extensions, role_settings
from citadelle.databases.comparison import loaded
from citadelle.databases.comparison.loaded import Verdict
from citadelle.databases.dump import (
    left_out,
    load_state,
    loader,
    obstacles,
    recognise,
)
from citadelle.databases.dump.carry_over import CarryOver, Replacement
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Items, Rows
from citadelle.databases.dump.load_state import SKIP, KeptLoad, StoredOutcome, StoredRoles
from citadelle.databases.dump.loader import Run
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Rewriter, Roles, Step
from citadelle.databases.dump.source import Source
from citadelle.databases.state import DATABASE
from citadelle.deploy import render
from citadelle.model.catalog import DBA, Database, Extension
from citadelle.model.catalog.secret_settings import may_hold_key, revealed
from citadelle.model.parsing.quoting import identifier
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER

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
NO_COPY = (
    "Une copie ne laisse jamais de lignes derrière elle. « invoke restore --aside » lit cette base "
    "telle qu'elle est sauvegardée."
)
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
    compared: str = ""
    unchecked: Sequence[str] = ()

    @property
    def verdict(self) -> str:
        """The result of the comparison, if there was one."""
        if self.differences is None:
            return ""
        return comparison.verdict(self.differences, self.compared, self.unchecked)

    def stored(self) -> StoredOutcome:
        """Return the record from which an interrupted command gets this outcome back."""
        return StoredOutcome(
            relations=self.relations,
            rows=self.rows,
            notes=self.notes,
            differences=self.differences,
            skipped=self.skipped,
            compared=self.compared,
            unchecked=self.unchecked,
        )

    def shown(self, name: str) -> str:
        """Return the summary that a command prints at the end."""
        rows = f" ; lignes copiées : {count(self.rows)}" if self.rows else ""  # COPY rows only
        summary = (
            f"« {name} » est prête. Tables, vues et séquences : {count(self.relations)}{rows}."
        )
        return "\n".join(filter(None, (summary, self.verdict, self.skipped)))


class ObstaclesError(CitadelleError):
    """A refusal that lists the statements that failed."""


def with_progress(sql: Iterable[bytes], report: Report) -> Chunks:
    """Yield chunks whose total size is unknown, and report how much has been read."""
    done = 0
    for chunk in sql:
        done += len(chunk)
        report(f"{count(done / MEBI)} Mio de SQL")
        yield chunk


@dataclass(frozen=True)
class FileOptions:
    """How a load treats its input.

    ``stamp`` changes with the file, and ``lines`` is false for an archive. With ``skip``, what
    fails is written to the file ``left_out`` instead of ending the load, except the rows of an
    ``encrypted`` file.
    """

    stamp: str
    left_out: Path
    lines: bool = True
    skip: bool = False
    encrypted: bool = False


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
    def parse(cls, state: KeptLoad) -> _Progress:
        stored = state["roles"]
        roles = Roles(
            owner=stored["owner"],
            kept=frozenset(stored["kept"]),
            merged=frozenset(stored["merged"]),
            ignored=frozenset(stored["ignored"]),
            new=frozenset(stored["new"]),
            cluster=stored["cluster"],
            former=stored["former"],
            same=stored["same"],
            apart=stored.get("apart", False),
        )
        present = [(kind, name) for kind, name in state["present"]]
        present += [("FOREIGN SERVER", name) for kind, name in present if kind == "SERVER"]  # 1.2.0
        return cls(roles, present, state["notes"], state["rows"], state["failed"])

    def stored(self, identity: list[str], unlogged: str) -> KeptLoad:
        roles = StoredRoles(
            owner=self.roles.owner,
            kept=sorted(self.roles.kept),
            merged=sorted(self.roles.merged),
            ignored=sorted(self.roles.ignored),
            new=sorted(self.roles.new),
            cluster=dict(self.roles.cluster),
            former=self.roles.former,
            same=self.roles.same,
            apart=self.roles.apart,
        )
        return KeptLoad(
            roles=roles,
            present=[[kind, name] for kind, name in self.present],
            notes=self.notes,
            rows=self.rows,
            failed=self.failed,
            identity=identity,
            unlogged=unlogged,
        )


def _of_large_object(step: Step) -> bool:
    one = step.statement
    return one.kind == "large_object" or recognise.target(one)[0] == "LARGE OBJECT"


@dataclass
class LoadJob:
    """The load of one dump.

    With ``same_roles``, existing roles keep what they owned. Otherwise the dump cannot act as any
    of them, because other databases may trust them, and their objects go to the target's owner.
    ``strangers`` are granted nothing. With ``command``, the completed load is recorded so that this
    command can be resumed. ``items`` reads the dump from its start.
    """

    topology: Topology
    leader: str
    target: Database
    survey: Survey
    items: Callable[[Report], Items]
    file: FileOptions
    same_roles: bool = False
    # For a dump that we take from our own server, the survey that reading ``items`` fills.
    streamed: Survey | None = None
    strangers: Collection[str] = ()
    command: str = ""
    notes: list[str] = field(default_factory=list)
    # The roles created from the same pg_dumpall: they keep what they owned.
    family: Collection[str] = ()
    # The extensions of the empty database that this one replaces, each with its schema.
    inherited: Mapping[str, str] = field(default_factory=dict)
    # Returns SQL that copies another database's privileges and settings to this one.
    entry: Callable[[], str] = str
    # Returns the differences that a dump does not show.
    more: Callable[[], Verdict] = Verdict
    # False if there was no trial: a failure is then reported without keeping anything.
    tried: bool = True
    # The settings of the load's sessions, which rows and materialized views depend on.
    settings: dict[str, str] = field(default_factory=dict, repr=False)
    # True if the dump replaces a database in service, whose roles and settings stay.
    replacing: bool = False
    # After the load, the roles that have received the dump's grants.
    granted: Collection[str] = ()

    @property
    def trusted(self) -> bool:
        """Whether the dump comes from one of our servers."""
        return self.streamed is not None

    @property
    def _carry(self) -> CarryOver:
        place = (self.topology, self.leader, self.target, self.survey)
        kind = Replacement if self.replacing else CarryOver
        return kind(*place, self.same_roles, self.trusted, self.strangers, self.family)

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
        self.settings = self._carry.session_settings(lambda: self.items(report))
        with self._temporary():
            progress = self._create(creation)
            rewriter = self._rewriter(progress)
            run = self._run(progress, trial=True)
            if self.survey.script:
                items = self.items(report)
            else:
                items = (replace(item) for item in self.survey.schema)
            with closing(items):
                run.play(self.topology, self.leader, rewriter.steps(items))
        failures = [
            failure
            for failure in run.failures
            if not (self._is_appended(failure) and failure.code.startswith(ABOUT_ROWS))
        ]
        self._require_allowed(failures)
        notes = [*self.notes, *rewriter.notes]
        if obstacles.blocking(failures):
            notes.append(self._listed("Ne seront pas chargés :", failures))
        return notes

    def _is_appended(self, failure: Failure) -> bool:
        """Tell whether a statement that failed was written by hand after the end of the dump."""
        return 0 < self.survey.appended <= failure.line

    def resumable(self) -> bool:
        """Tell whether this command has already copied the rows of this very file."""
        state = load_state.kept(self.topology, self.leader, self.target.name)
        if state.get("identity") != self._identity:
            return False
        return bool(self.sql(UNLOGGED, load_state.kept_name(self.target.name)) == state["unlogged"])

    @property
    def _identity(self) -> list[str]:
        return [self.command, self.file.stamp, self.target.owner]

    @contextmanager
    def loaded_database(self, creation: str, report: Report) -> Iterator[Outcome]:
        """Create the database ``LOADER`` with ``creation``, load it, and yield the outcome.

        The caller renames the database inside the ``with`` block; otherwise it is dropped.
        """
        self.settings = self.settings or self._carry.session_settings(lambda: self.items(report))
        if not (resumable := self.resumable()):
            load_state.discard(self.topology, self.leader, self.target.name)
        before = self._circumstances()
        with self._temporary():
            progress = self._take_back() if resumable else self._create(creation)
            played: list[Step] = []
            rewriter, failures = self._play(progress, report, played)
            skipped = self._write_left_out(progress, failures, report, played)
            self._finish(rewriter)
            self.granted = self.survey.privileged - rewriter.roles.ignored - rewriter.roles.merged
            self.sql(
                self.entry() + self._carry.settings_sql(rewriter.roles, self.notes), "postgres"
            )
            report("comparaison")
            found = self._compare(rewriter, failures)
            notes = [*self.notes, *rewriter.notes, *self._minor(failures)]
            outcome = Outcome(int(self.sql(RELATIONS)), progress.rows, notes, None, skipped)
            if self.survey.complete:
                rows = "sommes de contrôle des lignes" if self.trusted else "lignes"
                outcome = replace(outcome, compared=loaded.COMPARED.format(rows), **asdict(found))
            else:
                notes += found.differences
            with locks.holding(DECLARATIONS, patient=True):
                if self._circumstances() != before:
                    raise CitadelleError(
                        "Pendant le chargement, le primaire a redémarré ou la déclaration de cette "
                        "base a changé. Rien n'est chargé : relancez la même commande."
                    )
                if self.command:
                    load_state.note(self.topology, self.leader, self.command, outcome.stored())
                yield outcome

    def _circumstances(self) -> tuple[str, object]:
        """Return what must not change under a load: a restore or a restart may lose its rows."""
        started = self.sql("SELECT extract(epoch FROM pg_postmaster_start_time());", "postgres")
        applied = declared.observe(self.topology, self.leader).applied
        return started, applied.get((DATABASE, self.target.name))

    @contextmanager
    def _temporary(self) -> Iterator[None]:
        """Remove the temporary database and roles before and after the block."""
        loader.clear(self.topology, self.leader)
        try:
            yield
        except BaseException as error:
            with ignoring(CitadelleError):  # if the primary is lost, the next load cleans up
                loader.clear(self.topology, self.leader)
            if isinstance(error, UnicodeError):
                raise CitadelleError(
                    "Un nom de ce dump n'est pas dans son encodage : pg_dump --encoding."
                ) from None
            raise
        loader.clear(self.topology, self.leader)

    def _create(self, creation: str) -> _Progress:
        self.notes = []
        roles = self._carry.roles(self.notes)
        loader.create_roles(self.topology, self.leader, roles)
        self.sql(creation, "postgres")
        return _Progress(roles, self._prepare(roles), self.notes)

    def _take_back(self) -> _Progress:
        progress = _Progress.parse(load_state.kept(self.topology, self.leader, self.target.name))
        load_state.take_back(self.topology, self.leader, self.target.name)
        self.notes = progress.notes
        progress.roles = replace(progress.roles, apart=bool(self.family))  # 1.2.0 did not record it
        return progress

    def _keep(self, progress: _Progress) -> None:
        state = progress.stored(self._identity, self.sql(UNLOGGED))
        load_state.keep(self.topology, self.leader, self.target.name, self.command, state)

    def _rewriter(self, progress: _Progress) -> Rewriter:
        encoding, reserved = self.sql(f"SHOW server_encoding;{RESERVED}").split("\n", 1)
        rights = {tuple(key): rights for key, rights in json.loads(reserved)}
        found = Rewriter(progress.roles, {*progress.present}, rights, self.trusted, encoding)
        found.script, found.database = self.survey.script, self.survey.subject
        found.own_collations = self.survey.own_collations
        return found

    def _run(self, progress: _Progress, *, trial: bool = False) -> Run:
        script = self.survey.script
        handwritten = 1 if script else self.survey.appended
        run = Run(progress.roles, self.file.skip, handwritten, trial and not script)
        run.settings, run.all_rows = self.settings, self.trusted
        return run

    def _play(
        self, progress: _Progress, report: Report, played: list[Step]
    ) -> tuple[Rewriter, list[Failure]]:
        """Play the dump, or only the statements that failed last time; return what fails.

        A server's dump cannot be read twice, so its definitions are added to ``played``.
        """
        rewriter = self._rewriter(progress)
        run = self._run(progress)

        def steps(items: Items) -> Iterator[Step | Rows]:
            again = [range(number, number + 1) for number in progress.failed]
            every = rewriter.steps(items)
            for step in left_out.only(every, again) if again else every:
                if self.trusted and isinstance(step, Step) and not _of_large_object(step):
                    played.append(replace(step, statement=replace(step.statement)))
                yield step
            report("index, contraintes et statistiques")

        try:
            with closing(self.items(report)) as items:
                run.play(self.topology, self.leader, steps(items))
            if progress.failed and any(failure.stopped for failure in run.failures):
                self._require_allowed(run.failures)
        except BaseException:
            if progress.failed:  # the rows came from an earlier run, and are still worth keeping
                with ignoring(CitadelleError):
                    loader.release(self.topology, self.leader, progress.roles)
                with ignoring(CitadelleError):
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
        if not (blocking and self.tried) or self.file.skip or survey.script or self.replacing:
            return False
        return not any(failure.stopped or self._is_appended(failure) for failure in blocking)

    def _set_aside(self, progress: _Progress, failures: Sequence[Failure]) -> None:
        progress.failed = [one.number for one in failures if one.number and not one.nothing_to_drop]
        self._keep(progress)
        kept = load_state.kept_name(self.target.name)
        head = f"Les lignes sont copiées, et gardées dans « {kept} », mais ces ordres échouent :"
        raise ObstaclesError(
            f"{self._listed(head, failures)}\nLa même commande avec {SKIP} finit sans "
            "rien recopier : une clé étrangère ou un CHECK violés arrivent NOT VALID, et ce qui "
            f"échoue va dans un fichier SQL à relire. « invoke db.drop {kept} » y renonce."
        )

    @property
    def _lines(self) -> bool:
        return self.file.lines

    def _listed(self, head: str, failures: Sequence[Failure]) -> str:
        found = obstacles.listed(self.topology.settings, failures, lines=self._lines)
        return "\n".join((head, *found))

    def _require_allowed(self, failures: Sequence[Failure]) -> None:
        """Raise ObstaclesError unless the failures are harmless, or can be skipped as asked."""
        blocking, skip = obstacles.blocking(failures), self.file.skip
        # A replacement drops the former database, so it never goes without some rows.
        lost = self.replacing and any(one.rows for one in blocking)
        if blocking and (lost or not skip or any(one.stopped for one in blocking)):
            listed = self._listed("Rien n'est chargé, car ces ordres échouent :", blocking)
            way_on = obstacles.way_on(blocking, lines=self._lines, offered=not (skip or lost))
            raise ObstaclesError("\n".join((listed, *([NO_COPY] if self.trusted else way_on))))

    def _write_left_out(
        self, progress: _Progress, failures: Sequence[Failure], report: Report, played: list[Step]
    ) -> str:
        """Write the statements that were skipped, and return the text that says so."""
        if not (blocking := obstacles.blocking(failures)):
            return ""
        path, owner = self.file.left_out, progress.roles.owner
        if self.trusted:
            left_out.write(path, played, failures, owner)
        else:
            written = left_out.without_values(failures) if self.file.encrypted else failures
            with closing(self.items(report)) as items:
                left_out.write(path, self._rewriter(progress).steps(items), written, owner)
        total = quantity(sum(len(one.numbers) for one in blocking), "ordre")
        head = f"Non chargé : {total}, à relire puis à jouer en superutilisateur, dans {path}"
        if self.file.encrypted and any(one.rows for one in blocking):
            head += " (sans les lignes, car le dump est chiffré)"
        return self._listed(head, blocking)

    def _minor(self, failures: Sequence[Failure]) -> Iterator[str]:
        """Yield a note for each statement that was left out without changing any behavior."""
        filed = bool(obstacles.blocking(failures))  # those of the dump are then in the file
        minor = (one for one in failures if not (one.nothing_to_drop or (filed and one.number)))
        yield from (f"Non repris : {one.shown(lines=self._lines)}" for one in minor)

    def _compare(self, rewriter: Rewriter, failures: Sequence[Failure]) -> Verdict:
        """Compare the result with a dump; of a script, only the settings can be compared."""
        source, roles = self.streamed or self.survey, rewriter.roles
        monetary = self.settings.get("lc_monetary", "")
        database = replace(Source.node(self.topology, self.leader, LOADER), monetary=monetary)
        # The declared settings are applied later, once the database has its final name.
        pairs = () if self.same_roles else self.target.settings
        later = role_settings.parse([f"{name}={revealed(text)}" for name, text in pairs])
        result = loaded.read_back(database, source.contents, rewriter.encoding, later)
        result.inventory.secret = {name for name, text in pairs if may_hold_key(name, text)}
        application = self._carry.former_role, roles.owner
        if source.complete:
            ours = ("citadelle_audit", DBA, *roles.cluster, *self.strangers)
            ours += (*roles.ignored, *roles.merged) if self.replacing else ()
            found = loaded.compare(source, result, application, ours, rewriter.translated)
        else:
            changed = comparison.setting_differences(
                source.inventory, result.inventory, application
            )
            found = Verdict([*changed])
        more = self.more()
        found.differences += (*more.differences, *self._changes(rewriter, failures))
        found.unchecked += more.unchecked
        shown = result.inventory.settings_of(roles.owner).get("lc_monetary")
        if source.money and not (self.trusted or shown or monetary in ("", "C")):
            self.notes.append(
                f"Les montants (money) ont été lus en {monetary}. Pour qu'ils s'affichent ainsi, "
                "donnez cette valeur au réglage lc_monetary de la base, dans databases.yml."
            )
        return found

    def _changes(self, rewriter: Rewriter, failures: Sequence[Failure]) -> Iterator[str]:
        """Yield the differences that the load itself has made."""
        for failure in failures:
            if failure.unvalidated:
                yield f"NOT VALID ici : {failure.label}."
        if self.trusted:
            return
        yield from comparison.collation_differences(self.survey.collations, rewriter.encoding)
        if tables := dict.fromkeys(failure.label for failure in failures if failure.rows):
            yield f"Lignes absentes : {' ; '.join(tables)}."
        for text, role in self.survey.decided.items():
            if not role or role not in (self._carry.former_role, self.target.owner):
                yield f"Non repris : {text}"
        versions = self.survey.contents.versions
        if versions and 0 < versions[0] < PUBLIC_CLOSED:
            yield "PUBLIC ne crée rien dans le schéma public, comme depuis PostgreSQL 15."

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

    def _prepare(self, roles: Roles) -> list[tuple[str, str]]:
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

    def _finish(self, rewriter: Rewriter) -> None:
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
