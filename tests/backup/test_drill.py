"""Test `invoke drill.restore`, which checks that backups can really be restored."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from citadelle.backup import backups
from citadelle.base.progress import Steps, wait_until
from citadelle.clients import engine, pgbackrest
from citadelle.lab import restore_drill
from citadelle.model.cluster import Cluster
from citadelle.observe import status

A_WEEK_LATER = "cd /var/lib/pgbackrest/drill; rm -f found.json; touch --date='8 days ago' since"
# Who restores, and who keeps what came out, each look every twenty seconds.
DRILLED_SECONDS = 180
LATEST = "/var/lib/pgbackrest/backup/main/latest"
# Changes one byte in the middle of the largest file of a backup, and changes it back.
FLIP = """
set -eu
cd "$1/bundle"
file=$(ls -S | head -n 1)
at=$(($(stat --format=%s "$file") / 2))
byte=$(dd if="$file" bs=1 skip="$at" count=1 status=none | od -An -tu1)
printf "\\\\$(printf %o $((byte ^ 1)))" | dd of="$file" bs=1 seek="$at" conv=notrunc status=none
"""


@pytest.fixture
def spoilt(arena: Cluster) -> Iterator[Cluster]:
    """The cluster while its newest backup has one wrong bit."""
    backups.take(arena, "full", lambda _: None)
    jobs = pgbackrest.jobs_container(arena.topology)
    # Resolved once: a newer one may come meanwhile.
    newest = engine.execute(jobs, "readlink", "-f", LATEST).strip()
    engine.execute(jobs, "sh", "-c", FLIP, "flip", newest)
    yield arena
    engine.execute(jobs, "sh", "-c", FLIP, "flip", newest)


def test_everything_comes_back(arena: Cluster) -> None:
    """But for what may be late; and `status` has no reason to complain."""
    drill = restore_drill.run(arena, Steps())
    print(drill)

    assert drill.problems == []
    assert drill.acknowledged > 0
    assert status.observe(arena).unfinished == []


class Archived(Steps):
    """Has the repository know all of the cluster's WAL before anything is restored."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster = cluster

    @contextmanager
    def step(self, title: str) -> Iterator[Callable[[str], None]]:
        """Do the step; after the writes, archive what there is."""
        with super().step(title) as tell:
            yield tell
        if title.startswith("Écritures"):
            backups.flush(self.cluster)


def test_repository_tries_its_backups_by_itself(arena: Cluster) -> None:
    """A week later, without anybody's machine; `status` tells what came out."""
    start, topology = time.time(), arena.topology
    tester = topology.container(f"{topology.backup[0]}-drill")
    engine.execute(tester, "sh", "-c", A_WEEK_LATER)

    def told() -> str | None:
        drill = pgbackrest.state(topology)["drill"]
        return None if drill and drill["date"] > start else "rien encore"

    wait_until(told, "Essai du dépôt", DRILLED_SECONDS)
    drill = pgbackrest.state(topology)["drill"]
    print(drill)
    assert drill["problems"] == []
    assert drill["seconds"] > 0


def test_one_wrong_bit_is_found(spoilt: Cluster) -> None:
    """And told by `status` until a drill succeeds."""
    drill = restore_drill.run(spoilt, Steps(), writing_seconds=1)

    # Deciphered, decompressed or neither, depending on which byte it is.
    assert re.search("checksum|zst error|cipher header|unable to flush", drill.problems[0])
    assert "a échoué" in status.observe(spoilt).unfinished[0]


def test_drill_that_succeeds_ends_the_warning(arena: Cluster) -> None:
    """The same backup, repaired; and what came after the drill's moment takes nothing away.

    A segment may end just after it, with whatever the drill did to clear up.
    """
    assert restore_drill.run(arena, Archived(arena), writing_seconds=1).problems == []
    assert status.observe(arena).unfinished == []
