"""pgBackRest beside its repository: what there is, and the orders that it takes."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import datetime
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.topology import Topology

STANZA = "main"
COMMAND = ("pgbackrest", "--config=/etc/citadelle/pgbackrest.conf", f"--stanza={STANZA}")
KEEPER = ("python3", "/usr/local/lib/citadelle/backup/keeper.py")
# A repository that is down is told within that time.
LOOK_SECONDS = 10
# One of four weeks has hundreds of thousands of segments, and other work.
READ_SECONDS = 600


def jobs(topology: Topology) -> str:
    """Return the container that takes the backups."""
    return topology.container(f"{topology.backup[0]}-jobs")


def state(topology: Topology, seconds: float = READ_SECONDS) -> dict[str, Any]:
    """Return what docker/backup/keeper.py says of the repository; CitadelleError if it cannot."""
    said = engine.execute(jobs(topology), *KEEPER, "state", seconds=seconds)
    found: dict[str, Any] = json.loads(said)
    return found


def check(topology: Topology) -> None:
    """Look for the files of every backup; `state` then says which are damaged."""
    require_current(topology)
    engine.execute(jobs(topology), *KEEPER, "check", seconds=READ_SECONDS)


def outdated(topology: Topology) -> bool:
    """Tell whether the repository still runs the image of a release without jobs.py."""
    # An absent file is the answer; an absent container still raises.
    return not engine.execute(jobs(topology), "sh", "-c", f"ls {program('jobs')[1]} || true")


def require_current(topology: Topology) -> None:
    """Raise CitadelleError when its image cannot check the backups."""
    if outdated(topology):
        raise CitadelleError(
            "Le dépôt a encore l'image d'une version qui ne contrôle pas ses fichiers : « invoke "
            "certs up » la remplace."
        )


def program(name: str) -> tuple[str, str]:
    """Return the command line of one of docker/backup/."""
    return "/usr/bin/python3", f"/usr/local/lib/citadelle/backup/{name}.py"


def drilled(topology: Topology, when: datetime, seconds: float, problems: Sequence[str]) -> None:
    """Keep, beside the repository, what came out of a backup that was restored to see.

    ``seconds`` is how long its data took to serve.
    """
    words = ("drilled", str(when.timestamp()), str(seconds), *problems)
    engine.execute(jobs(topology), *KEEPER, *words, seconds=LOOK_SECONDS)


def damaged_nodes(topology: Topology, seconds: float = LOOK_SECONDS) -> list[str]:
    """Return the nodes on which a backup has read a damaged page, if the repository answers."""
    try:
        return [*state(topology, seconds).get("damaged_nodes", ())] if topology.backup else []
    except CitadelleError:
        return []


def rebuilt(topology: Topology, node: str) -> None:
    """Let backups read a node again."""
    if node in damaged_nodes(topology, READ_SECONDS):
        engine.execute(jobs(topology), *KEEPER, "rebuilt", node, seconds=LOOK_SECONDS)


def order(topology: Topology, *words: str, seconds: float = 60) -> str:
    """Have pgBackRest do something, and return what it said."""
    return engine.execute(jobs(topology), *COMMAND, *words, seconds=seconds)


def running(topology: Topology) -> dict[str, Any]:
    """Return how far the backup is that is being taken, in bytes; nothing between two."""
    said = order(topology, "info", "--output=json", seconds=LOOK_SECONDS)
    found = json.loads(said, strict=False)  # it may quote what a wrong key made of the repository
    locks = (stanza["status"]["lock"]["backup"] for stanza in found)
    return next((lock for lock in locks if lock["held"]), {})
