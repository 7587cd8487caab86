"""Read the command lines and environments of each container's processes, as each of its users."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor

from citadelle.audit.controls.rights import Expected
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy.secret_scan import Haystack
from citadelle.model.cluster import Cluster

# This script skips a process that has exited, and reports one whose files it cannot read.
READ_PROCESSES = (
    "for file in /proc/[0-9]*/environ /proc/[0-9]*/cmdline; do "
    'if cat "$file" 2>/dev/null; then echo "=== lu $file"; '
    'elif [ -e "$file" ]; then echo "=== caché $file"; fi; done'
)
MARKER = re.compile(r"=== (lu|caché) (\S+)")


def _process_environments(
    cluster: Cluster, rows: Iterable[Expected], hidden: list[str]
) -> Iterator[Haystack]:
    """Yield the command lines and environments that the host and each container user can read.

    The files that no user of the container can read are appended to ``hidden``: the kernel protects
    those of a process that changed its uid (prctl(2), PR_SET_DUMPABLE).

    Raises:
        CitadelleError: when no user of a container can read the environment of its process 1.
    """
    with ThreadPoolExecutor() as pool:
        for row, texts in pool.map(lambda row: (row, _process_texts(cluster, row)), rows):
            yield from ((place, [text.encode()]) for place, text in texts.items())
            hidden += [f"{row.name}:{file}" for file in _unreadable(row.name, texts.values())]


def _process_texts(cluster: Cluster, row: Expected) -> dict[str, str]:
    """Return one container's command lines and environments, keyed by how they were read."""
    name = cluster.topology.container(row.name)
    found = {f"docker top {name}": engine.containers.processes(name)}
    for uid in sorted({uid for uid, _ in row.rights.processes}):
        text = engine.execute(name, "sh", "-c", READ_PROCESSES, user=str(uid))
        if "=== caché /proc/1/environ" in text:
            # The gid must match too, and docker/log/keep does not use the user's default group.
            text += engine.execute(name, "sh", "-c", READ_PROCESSES, user=f"{uid}:{uid}")
        found[f"/proc de {name} (uid {uid})"] = text
    return found


def _unreadable(name: str, texts: Iterable[str]) -> list[str]:
    """Return the files of /proc that no user of the container could read."""
    states: dict[str, set[str]] = {}
    for text in texts:
        for state, file in MARKER.findall(text):
            states.setdefault(file, set()).add(state)
    if "lu" not in states.get("/proc/1/environ", set()):
        raise CitadelleError(f"{name} : environnement du processus 1 illisible.")
    return sorted(file for file, seen in states.items() if "lu" not in seen)
