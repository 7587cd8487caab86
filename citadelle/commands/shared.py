"""What every command shares: the cluster that it is about, and how its errors are told."""

from __future__ import annotations

import contextlib
import errno
import getpass
import json
import sys
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo

from invoke.exceptions import Exit

from citadelle.base import lock
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, printable
from citadelle.base.signals import terminated_as_interrupted
from citadelle.base.workspace import INSTALLED, home

if TYPE_CHECKING:
    from citadelle.model.cluster import Cluster

# Why faults are not provoked on several machines.
FAULTS = (
    "ici, lancez « invoke drill.node », drill.remote ou drill.site, ou coupez le courant ou le "
    "réseau d'une machine pendant un « invoke stress »."
)

JSON = {"json": "Écrire en JSON (interface stable)."}

# What the system says most often; the rest stays in its own words.
SYSTEM = {
    errno.ENOENT: "fichier introuvable",
    errno.EISDIR: "c'est un dossier",
    errno.EACCES: "accès refusé",
    errno.ENOSPC: "disque plein",
    errno.EDQUOT: "quota du disque atteint",
    errno.EROFS: "disque en lecture seule",
}


@contextlib.contextmanager
def operator(resume: str = "« invoke up » reprend où il en était") -> Iterator[None]:
    """Turn an operator's mistake into a message and exit code 2, Ctrl-C into 130.

    The end of the operator's session counts as Ctrl-C: what was begun is undone.
    """
    try:
        with terminated_as_interrupted():
            yield
    except EOFError:
        raise Exit(
            "erreur : pas de terminal pour confirmer ; rien n'a été touché.", code=2
        ) from None
    except CitadelleError as error:
        # What a component said may stand in it.
        said = "\n".join(map(printable, str(error).splitlines()))
        raise Exit(f"erreur : {said}", code=2) from None
    except OSError as error:
        where = f" ({error.filename})" if error.filename else ""
        said = SYSTEM.get(error.errno or 0, error.strerror or str(error))
        raise Exit(f"erreur : {said}{where}.", code=2) from None
    except KeyboardInterrupt:
        raise Exit(f"Interrompu ; {resume}.", code=130) from None


# They only change this machine's files and images.
LOCAL = ("env", "certs", "build", "vault.export", "vault.import")
# An older Citadelle may run them: they save, start again what is there, or end an outage.
ANY_VERSION = (*LOCAL, "start", "backup", "backup.export", "failover", "dr.promote")
# They may begin in an empty folder.
CREATING = ("env", "certs", "vault.import")


@contextlib.contextmanager
def alone(task: str) -> Iterator[None]:
    """Let no other command change this cluster or its files meanwhile, here or from elsewhere."""
    from citadelle.clients import operator_lock
    from citadelle.model.topology import inventory

    if INSTALLED and task not in CREATING and not home().env_file.exists():
        current_cluster()  # refused, before the lock leaves a build/ in just any folder
    with lock.held(home().lock, f"invoke {task}"):
        known = task not in LOCAL and home().machines.is_file()
        machines = inventory.load(home().machines).machines if known else ()
        with operator_lock.taken(machines, task) if len(machines) > 1 else contextlib.nullcontext():
            if task not in ANY_VERSION:
                from citadelle.apply import applied

                applied.refuse_older_tool(home())
            yield


def current_cluster(*, namesake: bool = False) -> Cluster:
    """Return this home's cluster, as ``.env`` describes it.

    With ``namesake``, another authority's cluster may have the same name.
    """
    from citadelle.machines import site
    from citadelle.model.cluster import Cluster

    cluster = Cluster.load(home())
    if INSTALLED:
        site.refuse_copy(cluster)
        if not namesake:
            site.refuse_namesake(cluster)
    return cluster


def create_env() -> bool:
    """Write ``.env`` unless it exists; return whether it was written."""
    from citadelle.machines import site
    from citadelle.model import env

    own = site.identity(home()) if INSTALLED and not home().env_file.exists() else {}
    created = env.create(home(), own)
    if created and own:
        console.print(f"Nouveau cluster dans {plain(str(home().path))} :", soft_wrap=True)
        for name, value in own.items():
            console.print(f"  {name}={value}")
    return created


def moment(cluster: Cluster, option: str, text: str) -> datetime:
    """Return the moment that an option names; without a time zone, in that of ``.env``."""
    from citadelle.model.parsing import timestamps

    try:
        return timestamps.parse(text, datetime.now(ZoneInfo(cluster.settings.time_zone)))
    except ValueError as error:
        raise CitadelleError(f"{option} : {error}.") from None


def complete_env() -> bool:
    """Bring ``.env`` up to date and say what changed; return whether anything did."""
    from citadelle.model import env

    added, gone = env.complete(home())
    if added:
        console.print(f".env : ajouté à la fin, à relire : {', '.join(added)}.")
    if gone:
        console.print(f".env : retiré, n'existe plus : {', '.join(gone)}.")
    return bool(added or gone)


def on_one_machine(cluster: Cluster, why: str) -> Cluster:
    """Return the cluster; CitadelleError when a command has no meaning on several machines."""
    if cluster.topology.several:
        raise CitadelleError(f"Seulement quand tout est sur une machine : {why}")
    return cluster


def require_container(cluster: Cluster, name: str) -> None:
    """Raise CitadelleError for a container that the cluster does not have."""
    if name not in cluster.topology.container_names:
        known = ", ".join(cluster.topology.container_names)
        raise CitadelleError(f"Conteneur inconnu : {name}. Connus : {known}.")


def warn(warnings: Iterable[str]) -> None:
    """Tell what will need somebody; nothing stops for it."""
    for warning in warnings:
        console.print(f"[yellow]⚠[/] {plain(warning)}")


def write_json(content: object) -> None:
    """Print it for programs; moments are in ISO 8601."""
    text = json.dumps(content, ensure_ascii=False, indent=2, default=datetime.isoformat)
    sys.stdout.write(f"{text}\n")


def confirm(question: str, expected: str, refusal: str) -> None:
    """Have the operator type what shows that he has read the question; else nothing happens."""
    if input(question).strip() != expected:
        raise Exit(refusal, code=2)


def hidden(question: str) -> str:
    """Ask for a secret without showing it; a script gives it on standard input."""
    return getpass.getpass(question) if sys.stdin.isatty() else sys.stdin.readline().rstrip("\n")


def finish(code: int) -> None:
    """End with a command's own exit code."""
    raise Exit("", code=code)


def tools_run(*argv: str) -> None:
    """Run a command in a tools container that lives as long as the command; end with its code."""
    from citadelle.clients import engine
    from citadelle.deploy import toolbox

    line = toolbox.command(current_cluster(), *argv, terminal=sys.stdin.isatty())
    finish(engine.interactive(line))
