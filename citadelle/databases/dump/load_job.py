"""Fill a new database from a dump, under a temporary name until the load is complete.

PostgreSQL decides what can be loaded: a file's schema is first played without its rows, in a
database that is then dropped.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.needs import DECLARATIONS
from citadelle.base.numbers import quantity
from citadelle.clients import locks
from citadelle.clients.postgres import CHECKPOINT_SECONDS, run_sql
from citadelle.databases import declared
from citadelle.databases.comparison import loaded
from citadelle.databases.comparison.loaded import Verdict
from citadelle.databases.dump import left_out, load_state, loader, obstacles, recognise
from citadelle.databases.dump.carry_over import CarryOver, Replacement
from citadelle.databases.dump.chunks import Report
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Items, Rows
from citadelle.databases.dump.load_comparison import LoadComparison
from citadelle.databases.dump.load_outcome import Outcome
from citadelle.databases.dump.load_state import SKIP, KeptLoad, StoredRoles
from citadelle.databases.dump.loader import Run
from citadelle.databases.dump.obstacles import Failure
from citadelle.databases.dump.rewrite import Rewriter, Roles, Step
from citadelle.databases.dump.superuser_steps import RESERVED, SuperuserSteps
from citadelle.databases.state import DATABASE
from citadelle.model.catalog import Database
from citadelle.model.topology import Topology
from citadelle.shared.dumps import LOADER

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
NO_COPY = (
    "Une copie ne laisse jamais de lignes derrière elle. « invoke restore --aside » lit cette base "
    "telle qu'elle est sauvegardée."
)


class ObstaclesError(CitadelleError):
    """A refusal that lists the statements that failed."""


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
        )
        present = [(kind, name) for kind, name in state["present"]]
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

    @property
    def _superuser(self) -> SuperuserSteps:
        return SuperuserSteps(
            self.topology,
            self.leader,
            self.target,
            self.survey,
            same_roles=self.same_roles,
            trusted=self.trusted,
            inherited=self.inherited,
            sql=self.sql,
            notes=self.notes,
        )

    @property
    def _comparison(self) -> LoadComparison:
        return LoadComparison(
            self.topology,
            self.leader,
            self.target,
            self.survey,
            source=self.streamed or self.survey,
            same_roles=self.same_roles,
            trusted=self.trusted,
            replacing=self.replacing,
            strangers=self.strangers,
            former_role=self._carry.former_role,
            monetary=self.settings.get("lc_monetary", ""),
            more=self.more,
            notes=self.notes,
        )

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
            self._superuser.finish(rewriter)
            self.granted = self.survey.privileged - rewriter.roles.ignored - rewriter.roles.merged
            self.sql(
                self.entry() + self._carry.settings_sql(rewriter.roles, self.notes), "postgres"
            )
            report("comparaison")
            found = self._comparison.run(rewriter, failures)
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
        return _Progress(roles, self._superuser.prepare(roles), self.notes)

    def _take_back(self) -> _Progress:
        progress = _Progress.parse(load_state.kept(self.topology, self.leader, self.target.name))
        load_state.take_back(self.topology, self.leader, self.target.name)
        self.notes = progress.notes
        progress.roles = replace(progress.roles, apart=bool(self.family))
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
        self,
        progress: _Progress,
        failures: Sequence[Failure],
        report: Report,
        played: list[Step],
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
