"""Helpers shared by the tasks: loading the cluster, locking, prompts and error reporting."""

from __future__ import annotations

import contextlib
import errno
import functools
import getpass
import json
import sys
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo

from invoke.exceptions import Exit

from citadelle.base import files, program, terminal
from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.progress import console, plain, printable
from citadelle.base.signals import terminated_as_interrupted
from citadelle.base.workspace import INSTALLED, home

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster

# This advice is shown when fault injection is refused on several machines.
FAULTS_ADVICE = (
    "ici, lancez « invoke drill.node », drill.remote ou drill.site, ou coupez le courant ou le "
    "réseau d'une machine pendant un « invoke stress »."
)

JSON = {"json": "Écrire en JSON (interface stable)."}

# These translate the most common OS errors; the others keep the system's own text.
OS_ERRORS = {
    errno.ENOENT: "fichier introuvable",
    errno.EISDIR: "c'est un dossier",
    errno.EACCES: "accès refusé",
    errno.ENOSPC: "disque plein",
    errno.EDQUOT: "quota du disque atteint",
    errno.EROFS: "disque en lecture seule",
}


@contextlib.contextmanager
def handle_errors(resume: str = "« invoke up » reprend où il en était") -> Iterator[None]:
    """Turn an expected error into a message and exit code 2, and Ctrl-C into exit code 130.

    The end of the operator's session counts as Ctrl-C, so the same cleanup runs.
    """
    try:
        with terminated_as_interrupted():
            yield
    except EOFError:
        raise Exit(
            "erreur : pas de terminal pour confirmer ; rien n'a été touché.", code=2
        ) from None
    except CitadelleError as error:
        # The message may quote a component's output, so escape its control characters.
        message = "\n".join(map(printable, str(error).splitlines()))
        raise Exit(f"erreur : {message}", code=2) from None
    except OSError as error:
        where = f" ({error.filename})" if error.filename else ""
        message = OS_ERRORS.get(error.errno or 0, error.strerror or str(error))
        raise Exit(f"erreur : {message}{where}.", code=2) from None
    except KeyboardInterrupt:
        raise Exit(f"Interrompu ; {resume}.", code=130) from None


# These tasks only change this machine's files and images.
LOCAL_TASKS = ("env", "certs", "build", "vault.export", "vault.import", "secrets")
# These tasks only run SQL on the primary.
SQL_TASKS = ("db.password", "db.extension", "db.slot", "db.import")
# An older Citadelle may also run these tasks: they back up, restart what exists, or end an outage.
ANY_VERSION_TASKS = (
    *(*LOCAL_TASKS, *SQL_TASKS),
    *("start", "backup", "backup.export", "failover", "dr.promote"),
)
# These tasks may run in an empty folder.
CREATING_TASKS = ("env", "certs", "vault.import")
# These tasks neither restart a node nor replace a database or a role.
HARMLESS_TASKS = (
    *LOCAL_TASKS,
    *("backup", "backup.export", "backup.fetch", "drill.restore", "certs.renew"),
    *("db.add", "db.clone", "db.dump", *SQL_TASKS),
)


@contextlib.contextmanager
def cluster_lock(task: str) -> Iterator[None]:
    """Lock the cluster and its files against other commands, from this folder or any other."""
    from citadelle.model.env import keyring, repository

    if keyring.is_expected(home()):
        repository.refuse_foreign(home())  # the lock itself may be a link
    if INSTALLED and task not in CREATING_TASKS and not home().env_file.exists():
        current_cluster()  # fail before the lock creates build/ in an unrelated folder
    with files.locked(home().lock, f"invoke {task}"), _shared_home(task), _operator_lock(task):
        if task not in ANY_VERSION_TASKS:
            from citadelle.apply import applied

            applied.refuse_older_tool(home())
        yield


def _operator_lock(task: str) -> contextlib.AbstractContextManager[None]:
    """Lock all the machines of a cluster that has several, and else that cluster alone."""
    from citadelle import pki
    from citadelle.clients.ssh import operator_lock
    from citadelle.model.topology import inventory

    if task in LOCAL_TASKS:
        return contextlib.nullcontext()
    machines = inventory.load(home().machines).machines if home().machines.is_file() else ()
    if len(machines) > 1:
        return operator_lock.acquire(machines, task)
    try:
        identity = pki.fingerprint(home())[:16]
    except CitadelleError:  # without certificates, this folder cannot reach a cluster
        return contextlib.nullcontext()
    return operator_lock.acquire(machines or [inventory.HERE], task, identity)


@contextlib.contextmanager
def sql_lock(task: str, *, beside_load: bool = True) -> Iterator[None]:
    """Do as `cluster_lock`, but run beside a command that cannot undo a change made by SQL."""
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(cluster_lock(task))
        except BusyError as busy:
            if busy.task not in (*HARMLESS_TASKS, *["db.load"] * beside_load):
                raise
        yield


@contextlib.contextmanager
def _shared_home(task: str) -> Iterator[None]:
    """Where secrets are encrypted, follow what git brought, and say when it has more to take."""
    from citadelle.model.env import encryption, keyring, repository

    if keyring.exists(home()) and task not in LOCAL_TASKS:
        from citadelle.apply import applied

        repository.refuse_conflicts(home())
        applied.follow_pull(home())
    try:
        yield
    finally:
        # Also after a failure: the new passwords of an interrupted rotation exist only here.
        with contextlib.suppress(CitadelleError, OSError):  # a damaged folder is not to be pushed
            if keyring.exists(home()) and repository.is_modified(home()):
                _remark(encryption.commit_advice(home()))


@functools.cache
def _remark(text: str) -> None:
    """Print a remark once, on standard error, so that JSON output stays whole."""
    print(f"⚠ {program.rewrite_commands(text)}", file=sys.stderr)


def current_cluster(*, namesake: bool = False) -> Cluster:
    """Load the cluster of the current home from ``.env``.

    With ``namesake``, tolerate a cluster of the same name that belongs to another authority.
    """
    from citadelle.machines import coexistence
    from citadelle.model.cluster import Cluster
    from citadelle.model.env import keyring

    cluster = Cluster.load(home())
    if (ring := keyring.load(cluster.home)) and ring.pending:
        _remark(f"{ring.resume} a été interrompu : relancez-le.")
    if INSTALLED:
        coexistence.refuse_copy(cluster)
        if not namesake:
            coexistence.refuse_namesake(cluster)
    return cluster


def create_env() -> bool:
    """Write ``.env`` unless it exists; return whether it was written."""
    from citadelle.machines import coexistence
    from citadelle.model import env

    own = coexistence.identity(home()) if INSTALLED and not home().env_file.exists() else {}
    created = env.create(home(), own)
    if created and own:
        console.print(f"Nouveau cluster dans {plain(str(home().path))} :", soft_wrap=True)
        for name, value in own.items():
            console.print(f"  {name}={value}")
    return created


def parse_moment(cluster: Cluster, option: str, text: str) -> datetime:
    """Parse an option's timestamp; the time zone defaults to that of ``.env``."""
    from citadelle.model.parsing import timestamps

    try:
        return timestamps.parse(text, datetime.now(ZoneInfo(cluster.settings.time_zone)))
    except ValueError as error:
        raise CitadelleError(f"{option} : {error}.") from None


def complete_env() -> bool:
    """Update ``.env`` and print the changes; return whether there were any."""
    from citadelle.model import env

    added, gone = env.migrate(home())
    if added:
        console.print(f".env : ajouté à la fin, à relire : {', '.join(added)}.")
    if gone:
        console.print(f".env : retiré, n'existe plus : {', '.join(gone)}.")
    return bool(added or gone)


def require_one_machine(cluster: Cluster, why: str) -> Cluster:
    """Return the cluster; raise CitadelleError if it spans several machines."""
    if cluster.topology.several:
        raise CitadelleError(f"Seulement quand tout est sur une machine : {why}")
    return cluster


def require_container(cluster: Cluster, name: str) -> None:
    """Raise CitadelleError for a container that the cluster does not have."""
    if name not in cluster.topology.container_names:
        known = ", ".join(cluster.topology.container_names)
        raise CitadelleError(f"Conteneur inconnu : {name}. Connus : {known}.")


def warn(warnings: Iterable[str]) -> None:
    """Print warnings without stopping the command."""
    for warning in warnings:
        console.print(f"[yellow]⚠[/] {plain(warning)}")


def messages_to_stderr(*, when: bool) -> contextlib.AbstractContextManager[object]:
    """Print the block's steps and warnings on standard error, to keep standard output for JSON."""
    return contextlib.redirect_stdout(sys.stderr) if when else contextlib.nullcontext()


def write_json(content: object) -> None:
    """Print JSON on standard output, with timestamps in ISO 8601."""
    text = json.dumps(content, ensure_ascii=False, indent=2, default=datetime.isoformat)
    sys.stdout.write(f"{terminal.exact_json(text)}\n")


def confirm(question: str, expected: str, refusal: str) -> None:
    """Exit with code 2 unless the operator types the expected answer."""
    if input(question).strip() != expected:
        raise Exit(refusal, code=2)


def settle_records(cluster: Cluster) -> None:
    """Ask whether the operations that only this folder's records know of are over."""
    from citadelle.observe import operations

    if doubts := operations.unconfirmed(cluster):
        warn(doubts.values())
        sentence = "cette opération est finie"
        confirm(f"Tapez « {sentence} » : ", sentence, "Rien n'a été touché.")
        operations.set_aside(cluster, doubts)


def ask_secret(question: str) -> str:
    """Ask for a secret without echo; without a terminal, read it from standard input."""
    return getpass.getpass(question) if sys.stdin.isatty() else sys.stdin.readline().rstrip("\n")


def exit_with(code: int) -> None:
    """Exit silently with this code."""
    raise Exit("", code=code)


def run_in_toolbox(*argv: str) -> None:
    """Run a command in a temporary tools container, and exit with its code."""
    from citadelle.clients import engine
    from citadelle.deploy import compose

    line = compose.tools_command(current_cluster(), *argv, terminal=sys.stdin.isatty())
    exit_with(engine.interactive(line))
