"""Helpers shared by the tasks: loading the cluster, locking, prompts and error reporting."""

from __future__ import annotations

import contextlib
import errno
import functools
import getpass
import json
import os
import platform
import select
import sys
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo

from invoke.exceptions import Exit

from citadelle.base import call_log, log_file, program, terminal
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.needs import DECLARATIONS
from citadelle.base.progress import console, plain, printable, warn
from citadelle.base.signals import terminated_as_interrupted
from citadelle.base.workspace import INSTALLED, home
from citadelle.commands.needs import FOR_OLDER_CLUSTERS, NEEDS

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster

# This advice is shown when fault injection is refused on several machines.
FAULTS_ADVICE = (
    "ici, lancez « invoke drill.node », drill.remote ou drill.site, ou coupez le courant ou le "
    "réseau d'une machine pendant un « invoke stress »."
)

JSON = {"json": "Écrire en JSON (interface stable)."}
YES = {"yes": "Ne pas demander de confirmation."}
UNLOGGED_HELP = {
    "discard_unlogged": "Accepter qu'un changement de primaire vide les tables UNLOGGED."
}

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
        with terminated_as_interrupted(), call_log.errors_logged():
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
    finally:
        # The next task of the same command line tries every machine again.
        if ssh := sys.modules.get("citadelle.clients.ssh"):
            ssh.given_up.clear()


@contextlib.contextmanager
def cluster_lock(command: str, *databases: str, when: bool = True) -> Iterator[None]:
    """Hold what this row of `NEEDS` declares, and these databases, against every workstation."""
    from citadelle.clients import locks
    from citadelle.model.env import identity, keyring, repository

    needs = NEEDS[command]
    if needs is None or not when:
        yield
        return
    if platform.system() != "Linux":  # the locks need flock(1)
        raise CitadelleError(
            f"Citadelle demande Linux, et ce système est {platform.system()}. Lancez-la dans une "
            "machine virtuelle Debian ou Ubuntu (docs/installation.md#le-moteur)."
        )
    if keyring.is_expected(home()):
        repository.refuse_foreign(home())  # the lock itself may be a link
    if INSTALLED and not needs.creates and not home().env_file.exists():
        current_cluster()  # fail before the lock creates build/ in an unrelated folder
    if keyring.exists(home()):
        if not needs.local:
            repository.refuse_conflicts(home())
        with ignoring(CitadelleError):  # the command reports this itself
            identity.current()  # its passphrase is asked before anything is held
    task = command.partition(" ")[0]
    log_file.keep(home())
    with locks.running(home(), task, needs, databases), _shared_home(local=needs.local):
        if not needs.any_version:
            from citadelle.apply.record import conflicts
            from citadelle.deploy.migration import older_images

            conflicts.refuse_older_tool(home())
            if task not in FOR_OLDER_CLUSTERS:
                older_images.refuse(home())
        # A vault's files are compared, byte for byte, with those that the folder already has.
        if DECLARATIONS in needs.resources and task != "vault.import":
            convert_folder(urgent=needs.urgent)
        yield


def convert_folder(*, urgent: bool = False) -> bool:
    """Convert a folder of an earlier format, and print the changes; return whether it did.

    An invalid folder stays as it is, for the command to report or repair. An ``urgent`` command
    does without a conversion that cannot be written, as on a full disk.
    """
    from citadelle.model.cluster import Cluster
    from citadelle.model.env import env_file, migration

    try:
        if not migration.is_needed(home()):
            return False
        Cluster.load(home())
    except env_file.NewerFormatError:
        raise
    except CitadelleError:
        return False
    try:
        former = migration.write(home())
    except OSError as error:
        if not urgent:
            raise
        reason = OS_ERRORS.get(error.errno or 0, error.strerror)
        _remark(f"Le dossier n'a pas pu être converti ({reason}) : « invoke env » le fera.")
        return False
    _remark(f"Dossier converti ; ses anciens fichiers sont dans {former}.")
    remark_conversion()
    return True


def conversion_report() -> str:
    """Return, in French, the changes of a conversion that `up` has yet to apply, if any."""
    from citadelle.model.env import env_file, migration

    if notes := migration.pending(home()):
        return f"Passage du dossier au format {env_file.FORMAT} :\n{migration.describe(notes)}"
    return ""


def remark_conversion() -> None:
    """Print `conversion_report`, unless this command line has already printed it."""
    if report := conversion_report():
        _remark(report)


@contextlib.contextmanager
def _shared_home(*, local: bool) -> Iterator[None]:
    """Where secrets are encrypted, follow what git brought, and say when it has more to take."""
    from citadelle.model.env import encryption, keyring, repository

    if keyring.exists(home()) and not local:
        from citadelle.apply.record import workstation

        workstation.follow_pull(home())
    try:
        yield
    finally:
        # Also after a failure: the new passwords of an interrupted rotation exist only here.
        with ignoring(CitadelleError, OSError):  # a damaged folder is not to be pushed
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


def available_cluster() -> Cluster:
    """Load the cluster for a command that can do without its absent nodes."""
    from citadelle.observe import absence

    return absence.find(current_cluster())


def require_unchanged(cluster: Cluster) -> None:
    """Raise CitadelleError if the files have changed since they were read, before the lock."""
    if current_cluster() != cluster:
        raise CitadelleError("Les fichiers du cluster viennent de changer : relancez la commande.")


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
    """Append to ``.env`` what it lacks, and convert the folder; return whether it changed."""
    from citadelle.model import env

    if added := env.complete(home()):
        console.print(f".env : ajouté à la fin, à relire : {', '.join(added)}.")
    converted = convert_folder()
    return bool(added) or converted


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


def messages_to_stderr(*, when: bool) -> contextlib.AbstractContextManager[object]:
    """Print the block's steps and warnings on standard error, to keep standard output for JSON."""
    return contextlib.redirect_stdout(sys.stderr) if when else contextlib.nullcontext()


def write_json(content: object) -> None:
    """Print JSON on standard output, with timestamps in ISO 8601."""
    text = json.dumps(content, ensure_ascii=False, indent=2, default=datetime.isoformat)
    sys.stdout.write(f"{terminal.exact_json(text)}\n")


def _waiting_for_operator() -> contextlib.AbstractContextManager[None]:
    """Give way to urgent commands during a prompt, unless a script has already sent its answer."""
    from citadelle.clients import locks

    with contextlib.suppress(OSError, ValueError):  # standard input may be closed
        if not sys.stdin.isatty() and select.select([sys.stdin], [], [], 0)[0]:
            return contextlib.nullcontext()
    return locks.idle("Votre réponse n'a pas été suivie d'effet : relancez la commande.")


def ask(question: str) -> str:
    """Return the operator's answer."""
    with _waiting_for_operator():
        return input(question).strip()


def confirm(question: str, expected: str, refusal: str) -> None:
    """Exit with code 2 unless the operator types the expected answer."""
    if ask(question) != expected:
        raise Exit(refusal, code=2)


def is_attended() -> bool:
    """Tell whether somebody typed this command, would see a question, and could answer it."""
    if not (sys.stdin and sys.stdin.isatty() and sys.stdout.isatty()):
        return False
    try:
        foreground = os.tcgetpgrp(sys.stdin.fileno())
        typed = os.fsdecode(Path(f"/proc/{foreground}/cmdline").read_bytes())
    except OSError:  # this terminal has no jobs
        return True
    # A script that was started by hand has the terminal too, but its command line is another one.
    task = "".join(sys.argv[1:2])
    was_typed = foreground == os.getpid() or task in typed.replace("\0", " ").split()
    return was_typed and foreground == os.getpgrp()


def confirm_on_terminal(consequence: str, *, yes: bool) -> None:
    """Have an operator accept what will be destroyed or cut; a script is not asked."""
    if not yes and is_attended():
        warn(consequence)
        if ask("Tapez « oui » pour continuer : ").lower() not in ("oui", "o", "yes", "y"):
            raise Exit("Rien n'a été touché.", code=2)


def confirm_outage(consequence: str, *, yes: bool) -> None:
    """Announce an outage and have it accepted, even by a script."""
    warn(consequence)
    try:
        if not yes:
            confirm("Tapez « oui » pour continuer : ", "oui", "Rien n'a été touché.")
    except EOFError:
        raise CitadelleError("--yes accepte cette coupure ; rien n'a été touché.") from None


def settle_records(cluster: Cluster) -> None:
    """Ask whether the operations that only this folder's records know of are over."""
    from citadelle.observe import operations

    if doubts := operations.unconfirmed(cluster):
        warn(*doubts.values())
        sentence = "cette opération est finie"
        confirm(f"Tapez « {sentence} » : ", sentence, "Rien n'a été touché.")
        operations.set_aside(cluster, doubts)


def ask_secret(question: str) -> str:
    """Ask for a secret without echo; without a terminal, read it from standard input."""
    with _waiting_for_operator():
        try:
            line = getpass.getpass(question) if sys.stdin.isatty() else sys.stdin.readline()
            # Depending on the locale, bytes that are not UTF-8 are an error or become surrogates.
            is_text = b"\0" not in line.encode()
        except UnicodeError:
            is_text = False
    if not is_text:
        raise CitadelleError(
            "Le secret reçu n'est pas en UTF-8 : tapez-le, ou réenregistrez son fichier en UTF-8."
        )
    # A file from Windows may begin with a byte order mark, and ends its lines with CRLF.
    return line.removeprefix("\ufeff").rstrip("\r\n")


def exit_with(code: int) -> None:
    """Exit silently with this code."""
    raise Exit("", code=code)


def run_in_toolbox(*argv: str) -> None:
    """Run a command in a temporary tools container, and exit with its code."""
    from citadelle.clients import engine
    from citadelle.deploy import compose

    line = compose.tools_command(current_cluster(), *argv, terminal=sys.stdin.isatty())
    exit_with(engine.interactive(line))
