"""Load one database for `db.load`, and check and declare the target of a load or a clone."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from citadelle.apply.plan import planner
from citadelle.apply.record import applied, applied_inputs
from citadelle.backup import repository
from citadelle.base.errors import CitadelleError
from citadelle.base.needs import DECLARATIONS
from citadelle.base.progress import Steps, console, plain, warn
from citadelle.clients import locks
from citadelle.clients.patroni import Patroni
from citadelle.commands.db.manage import declare, give_password, valid_name
from citadelle.commands.shared import available_cluster
from citadelle.databases import accounts, declared, kept_databases
from citadelle.databases.dump import (
    dumpall,
    encrypted,
    left_out,
    load_state,
    loader,
    loading,
    reader,
)
from citadelle.databases.dump.chunks import Report
from citadelle.databases.dump.dump_survey import Survey
from citadelle.databases.dump.dump_text import Items
from citadelle.databases.dump.load_job import FileOptions, LoadJob, ObstaclesError
from citadelle.databases.dump.load_outcome import Outcome
from citadelle.databases.dump.loading import Space
from citadelle.databases.dump.reader import DumpFile, Kind
from citadelle.model import catalog_edit
from citadelle.model.catalog import FILE, Database, Pairs
from citadelle.model.catalog.secret_settings import FOLDER, SecretSetting
from citadelle.model.cluster import Cluster
from citadelle.model.env import identity, keyring
from citadelle.model.parsing.variables import WORKLOAD_DATABASES
from citadelle.model.validation.catalog_rules import SYSTEM_DATABASES
from citadelle.shared.dumps import MANIFEST_SUFFIX

CHECKED = (
    "Essai réussi ; rien n'est chargé. Seule la copie dira si les lignes respectent leurs "
    "contraintes."
)
KEPT = "Les lignes de « {} » sont déjà copiées : seuls les ordres en échec sont rejoués."
# An archive is measured before its load unless this many times its size would fit.
COMPRESSION = 20
# A file smaller than this is read and loaded at once: what spares a long wait would only add to it.
SMALL_BYTES = 1 << 20
# The trial of one statement takes about as long as the load of this much of a file.
TRIAL_BYTES = 10_000


@dataclass(frozen=True)
class Request:
    """What `db.load` is asked to do with a file: only ``check`` it, or ``skip`` what fails."""

    cluster: Cluster
    dump: DumpFile
    check: bool
    skip: bool

    def job(
        self, target: Database, survey: Survey, items: Callable[[Report], Items], command: str
    ) -> LoadJob:
        """Return the load of one database of the file."""
        dump = self.dump
        path = left_out.path_of(self.cluster.home, target.name)
        lines = dump.kind is not Kind.ARCHIVE
        options = FileOptions(dump.stamp, path, lines, self.skip, bool(dump.identity))
        return LoadJob(dump.topology, dump.leader, target, survey, items, options, command=command)


def open_dump(cluster: Cluster, path: Path, key_file: str, *, script: bool) -> DumpFile:
    """Return the file to load; an encrypted one is first checked from end to end."""
    key = None
    if cluster.settings.load_masked_only == "oui":
        _require_masked(path)
    if encrypted.is_encrypted(path):
        if not (key_file or identity.is_set()):
            raise CitadelleError(
                f"{path} est chiffré par age : donnez votre clé privée par --identity FICHIER, ou "
                f"par {identity.FILE_VARIABLE}."
            )
        key = identity.from_file(key_file, "--identity") if key_file else identity.current()
        with Steps().step("Vérification du fichier chiffré") as report:
            manifest = reader.verify(path, key, report)
        if manifest:
            when = repository.format_time(manifest.instant, cluster.settings)
            masked = "pseudonymisée" if manifest.masked else "non pseudonymisée"
            text = f"Le fichier est conforme à son manifeste : « {manifest.database} » au {when}"
            console.print(plain(f"{text}, {masked}."), soft_wrap=True)
    elif key_file:
        warn(f"{path} n'est pas chiffré : --identity ne sert pas.")
    return DumpFile(cluster.topology, Patroni(cluster).require_writable_leader(), path, script, key)


def _require_masked(path: Path) -> None:
    """Refuse a file unless its manifest says that it is masked; its checksum is verified next."""
    if not encrypted.is_encrypted(path):
        reason = "n'est pas un dump chiffré de Citadelle"
    elif not (manifest := encrypted.Manifest.beside(path)):
        reason = f"n'a pas son manifeste, {path.name}{MANIFEST_SUFFIX}"
    elif not manifest.masked:
        reason = "a été écrit sans --mask, et contient les vraies données"
    else:
        return
    raise CitadelleError(
        f"{path} {reason}. Rien n'est chargé, car ce site n'accepte que des dumps pseudonymisés "
        "(LOAD_MASKED_ONLY=oui) : copiez ici les fichiers qu'écrit « invoke db.dump --recipient "
        "CLÉ --mask MASQUE »."
    )


def try_schema(job: LoadJob) -> list[str]:
    """Run a job's trial as a step, and return its notes."""
    what = "script" if job.survey.script else "schéma"
    with Steps().step(f"Essai du {what} de « {plain(job.target.name)} »") as report:
        return loading.trial(job, report)


def load_one(request: Request, base: str, owner: str, source: str) -> None:
    """Load the file, or the database ``source`` of a pg_dumpall."""
    cluster, dump = request.cluster, request.dump
    topology, leader, path = cluster.topology, dump.leader, dump.path.resolve()
    # A different file under the same name must not resume the earlier load.
    words = ["load", str(path), path.stat().st_mtime_ns, owner]
    command = json.dumps(words + ([source] if source else []))
    keys: dict[str, object] = {"owner": valid_name(owner) if owner else ""}
    # Check the target before reading an SQL file, which can take a long time.
    early = base and dump.kind is not Kind.ARCHIVE and dump.size >= SMALL_BYTES
    if early and not load_state.find(topology, leader, valid_name(base), command):
        checked_target(cluster, leader, valid_name(base), keys)
    with closing(dumpall.Cursor(dump.items)) as cursor, ExitStack() as held:
        survey, items = read_survey(dump, source, cursor)
        name = valid_name(base or survey.name or path.name.partition(".")[0])
        held.enter_context(locks.holding(locks.database(name)))
        if new := name not in cluster.settings.databases:
            keys |= loading.declaration(name, survey)
        if request.check or not (outcome := resumed(cluster, leader, name, command)):
            job = request.job(checked_target(cluster, leader, name, keys), survey, items, command)
            prepare(request, job)
            if request.check:
                console.print(CHECKED, soft_wrap=True)
                return
            outcome = run_load(job)
        declare_loaded(cluster, name, keys if new else {}, outcome)


def run_load(job: LoadJob, load: Callable[[LoadJob, Report], Outcome] = loading.load) -> Outcome:
    """Load a database; if it had no trial and fails, a trial lists every obstacle."""
    try:
        with Steps().step(f"Chargement de « {plain(job.target.name)} »") as report:
            return load(job, report)
    except ObstaclesError:
        if job.tried:
            raise
    job.tried = True
    try_schema(job)
    return run_load(job, load)


def read_survey(
    dump: DumpFile, source: str, cursor: dumpall.Cursor
) -> tuple[Survey, Callable[[Report], Items]]:
    """Return the survey of the database to load, and the function that reads it again."""
    with Steps().step("Lecture du dump") as report, closing(dump.definitions(report)) as items:
        if not source:
            return Survey.of(items, script=dump.script), dump.items
        survey, rank = dumpall.one_database(items, source)
    return survey, partial(cursor.database, rank)


def prepare(request: Request, job: LoadJob) -> None:
    """Raise CitadelleError for all that can be known to fail before any row is copied."""
    dump, survey = request.dump, job.survey
    if not request.check and job.resumable():
        console.print(plain(KEPT.format(job.target.name)), soft_wrap=True)
        return
    if not survey.script:
        warn(*loading.locale_warnings(job.topology, job.leader, job.target, survey))
    space = Space.of(job.topology, job.leader, dump.size if dump.path.is_dir() else 0)
    space.require(dump.size if dump.kind is Kind.ARCHIVE else survey.size)
    # The trial of a script would be its whole load, which already lists every obstacle.
    is_long = dump.size >= max(SMALL_BYTES, TRIAL_BYTES * len(survey.schema))
    job.tried = request.check or survey.script or is_long
    if request.check or (job.tried and not survey.script):
        notes = try_schema(job)
        if request.check:
            warn(*notes)
    if dump.kind is Kind.ARCHIVE:
        items = job.items
        job.items = lambda report: space.guard(items(report))
        if request.check or space.lacking(COMPRESSION * dump.size):
            with Steps().step("Lecture des lignes") as report:
                space.require(sum(map(len, dump.chunks(report))))


def resumed(cluster: Cluster, leader: str, name: str, command: str) -> Outcome | None:
    """Return the outcome of an earlier run that loaded this database and was then interrupted."""
    if not (found := load_state.find(cluster.topology, leader, name, command)):
        return None
    message = f"« {name} » a été remplie par cette commande, interrompue : rien n'est recopié."
    console.print(plain(message), soft_wrap=True)
    loader.clear(cluster.topology, leader)
    return Outcome(**found)


def made_role(cluster: Cluster, leader: str, name: str, role: str = "") -> bool:
    """Tell whether a role, by default a database's namesake, came from its unfinished load."""
    kept = load_state.kept(cluster.topology, leader, name)
    return bool(kept) and (role or name) in kept["roles"]["new"]


def checked_target(
    cluster: Cluster, leader: str, name: str, keys: Mapping[str, object]
) -> Database:
    """Return the database to load; CitadelleError if loading or declaring it would fail."""
    with Steps().step("Vérification du cluster"):
        return _checked_target(cluster, leader, name, keys)


def _checked_target(
    cluster: Cluster, leader: str, name: str, keys: Mapping[str, object]
) -> Database:
    topology, s = cluster.topology, cluster.settings
    given = {key: value for key, value in keys.items() if value}
    loader.clear(topology, leader)
    found = declared.observe(topology, leader)
    if name in s.databases:
        target = s.catalog.database(name)
        if given.get("owner", target.owner) != target.owner:
            raise CitadelleError(f"« {name} » est à « {target.owner} » : ôtez --owner.")
        if name in found.databases:
            loading.require_empty(topology, leader, name)
    else:
        if name in (*SYSTEM_DATABASES, *WORKLOAD_DATABASES):
            raise CitadelleError(f"« {name} » est réservé au cluster : prenez un autre nom.")
        try:
            future = catalog_edit.added(cluster, name, given)[1]
        except CitadelleError as error:
            raise CitadelleError(catalog_edit.without_lines(error)) from None
        if name in found.databases:
            kept_databases.refuse_returned(topology, leader, name)
            raise CitadelleError(
                f"PostgreSQL a déjà une base « {name} », non déclarée : « invoke db.add » la "
                "déclare, « invoke db.drop » la supprime."
            )
        if "owner" not in given and name in found.roles and not made_role(cluster, leader, name):
            raise CitadelleError(
                f"PostgreSQL a déjà un rôle « {name} » : prenez un autre nom de base, ou dites à "
                "qui elle sera (db.load --owner)."
            )
        declared.check(future.topology, leader)
        target = future.settings.catalog.database(name)
    planner.refuse_pending(cluster, online=True)
    return target


def warn_secrets(cluster: Cluster, settings: Pairs) -> None:
    """Say where each of these settings went, if it is kept out of databases.yml."""
    how = "chiffrée" if keyring.exists(cluster.home) else "en clair (mode 0600)"
    warn(
        *(
            f"Le réglage {name} peut être une clé : sa valeur est {how} dans "
            f"{FOLDER}/{value.file}, que {FILE} ne fait que nommer."
            for name, value in settings
            if isinstance(value, SecretSetting)
        )
    )


def reloaded(before: Cluster) -> Cluster:
    """Read the files again after a load, refusing edits made meanwhile that nobody has applied."""
    cluster = available_cluster()
    record = applied.read(cluster) if cluster != before else None
    if record and record.inputs != applied_inputs.inputs(cluster):
        raise CitadelleError(
            "Les fichiers ont changé pendant le chargement : « invoke plan » montre ces "
            "changements, « invoke up » les applique."
        )
    return cluster


def declare_loaded(
    cluster: Cluster, name: str, keys: Mapping[str, object], outcome: Outcome
) -> None:
    """Declare a fully loaded database, and print how to connect to it."""
    warn(*outcome.notes)
    with locks.holding(DECLARATIONS, patient=True):
        try:
            cluster = declare(reloaded(cluster), name, keys)
        except CitadelleError as error:
            raise CitadelleError(
                f"{error}\n« {name} » est chargée : la même commande finit de l'ouvrir."
            ) from None
        one = cluster.settings.catalog.database(name)
        leader = Patroni(cluster).require_leader()
        warn_secrets(cluster, one.settings if keys else ())
        console.print(plain(outcome.shown(one.name)), soft_wrap=True)
        if accounts.was_opened(cluster.topology, leader, one.owner):
            console.print(plain(f"« {one.owner} » garde son mot de passe."))
        else:
            give_password(cluster, one.name, one.owner)
        load_state.forget(cluster.topology, leader, name)
