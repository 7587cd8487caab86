"""Run pgBackRest and the programs of docker/backup/ in the repository's jobs container."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from datetime import datetime

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.repository_records import State
from citadelle.model.topology import Topology
from citadelle.shared.repository_layout import LOCK_PATH, PGBACKREST, STANZA

KEEPER = ("python3", "/usr/local/lib/citadelle/backup/keeper.py")
# These files of lock-path make every command of the container fail.
STOP_FILES = f"cd {LOCK_PATH} 2> /dev/null && ls -d all.stop {STANZA}.stop 2> /dev/null; true"
# A repository that is down is reported within this time.
PROBE_SECONDS = 10
# A four-week repository has hundreds of thousands of segments, and may be busy.
READ_SECONDS = 600
# Archiving resumes after this time if the workstation that holds it is cut off.
HELD_SECONDS = 120


def jobs_container(topology: Topology) -> str:
    """Return the container that takes the backups."""
    return topology.container(f"{topology.backup[0]}-jobs")


def state(topology: Topology, seconds: float = READ_SECONDS) -> State:
    """Return the repository's state from docker/backup/keeper.py, or raise CitadelleError."""
    output = engine.execute(jobs_container(topology), *KEEPER, "state", seconds=seconds)
    found: State = json.loads(output)
    if "clock" not in found:
        raise CitadelleError(
            "Le dépôt des sauvegardes date d'avant la version 1.6.0 : « invoke certs up » le met à "
            "niveau."
        )
    return found


def check(topology: Topology) -> None:
    """Check that the files of every backup exist. `state` then lists the damaged backups."""
    engine.execute(jobs_container(topology), *KEEPER, "check", seconds=READ_SECONDS)


def program(name: str) -> tuple[str, str]:
    """Return the command line that runs a program of docker/backup/."""
    return "/usr/bin/python3", f"/usr/local/lib/citadelle/backup/{name}.py"


def record_drill(
    topology: Topology, when: datetime, seconds: float, problems: Sequence[str]
) -> None:
    """Record the result of a restore drill next to the repository.

    ``seconds`` is the time until the restored data could be served.
    """
    words = ("drilled", str(when.timestamp()), str(seconds), *problems)
    engine.execute(jobs_container(topology), *KEEPER, *words, seconds=PROBE_SECONDS)


def damaged_nodes(topology: Topology, seconds: float = PROBE_SECONDS) -> list[str] | None:
    """Return the nodes on which a backup has read a damaged page; None without an answer."""
    if not topology.backup:
        return []
    try:
        return list(state(topology, seconds)["damaged_nodes"])
    except CitadelleError:
        return None


def record_rebuild(topology: Topology, node: str) -> None:
    """Record that a damaged node was rebuilt, so that backups may read from it again."""
    damaged = damaged_nodes(topology, READ_SECONDS)
    if damaged and node in damaged:
        engine.execute(jobs_container(topology), *KEEPER, "rebuilt", node, seconds=PROBE_SECONDS)


def run(topology: Topology, *words: str, seconds: float = 60) -> str:
    """Run a pgBackRest command and return its output."""
    return engine.execute(jobs_container(topology), *PGBACKREST, *words, seconds=seconds)


def new_stanza(topology: Topology, order: str, name: str) -> None:
    """Give an order to docker/backup/new_stanza.py."""
    argv = (*program("new_stanza"), order, name)
    engine.execute(jobs_container(topology), *argv, seconds=READ_SECONDS)


def backups_held(topology: Topology) -> AbstractContextManager[None]:
    """Wait for the backup under way, and let no other start during the block."""
    return _held(jobs_container(topology), "backup.lock", 2 * READ_SECONDS)


def archiving_held(topology: Topology) -> AbstractContextManager[None]:
    """Wait for the WAL being sent, and have the senders try again later during the block."""
    server = topology.container(topology.backup[0])
    return _held(server, f"pgbackrest/{STANZA}-archive-1.lock", HELD_SECONDS)


@contextmanager
def _held(container: str, lock: str, seconds: int) -> Iterator[None]:
    words = (*program("new_stanza"), "hold", f"/tmp/{lock}", str(seconds))  # noqa: S108  # its tmpfs
    argv, pipe = engine.exec_command(container, *words, stdin=True), subprocess.PIPE
    with call_log.Process[bytes](
        argv, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL
    ) as holder:
        if not holder.stdout or holder.stdout.readline() != b"held\n":
            raise CitadelleError(f"{container} ne répond pas : voir « invoke status ».")
        yield
        if holder.poll() is not None:
            raise CitadelleError(f"{container} a rendu son verrou trop tôt : relancez la commande.")


def stopped(topology: Topology, nodes: Sequence[str]) -> list[str]:
    """Return, in French, where `pgbackrest stop` was run: on these nodes or at the repository."""
    names = [name for node in nodes for name in (node, f"{node}-agent")]
    names += [name for node in topology.backup for name in (node, f"{node}-jobs")]

    def messages(name: str) -> list[str]:
        container = topology.container(name)
        try:
            files = engine.execute(container, "sh", "-c", STOP_FILES, seconds=PROBE_SECONDS).split()
        except CitadelleError:  # `status` names a container that does not run
            return []
        # `start` only removes the file that `stop` made with the same --stanza.
        options = ("" if file == "all.stop" else f" --stanza={STANZA}" for file in files)
        return [
            f"pgBackRest a été arrêté dans {name} par « pgbackrest stop » : sur sa machine, "
            f"« docker exec {container} {' '.join(PGBACKREST[:2])}{option} start »"
            for option in options
        ]

    with ThreadPoolExecutor() as pool:
        return [
            line for lines in pool.map(messages, names if topology.backup else ()) for line in lines
        ]
