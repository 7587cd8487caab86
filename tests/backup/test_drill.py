"""Test `invoke drill.restore`, which checks that backups can really be restored."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from citadelle.backup import backups
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, pgbackrest
from citadelle.lab import restore_drill
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code
from citadelle.observe import status

A_WEEK_LATER = "cd /var/lib/pgbackrest/drill; rm -f found.json; touch --date='8 days ago' since"
# The drill container and the keeper that records its result each poll every twenty seconds.
DRILLED_SECONDS = 180
LATEST = "/var/lib/pgbackrest/backup/main/latest"
# This flips one bit in the middle of a backup's largest file. A second run flips it back.
FLIP = """
set -eu
cd "$1/bundle"
file=$(ls -S | head -n 1)
at=$(($(stat --format=%s "$file") / 2))
byte=$(dd if="$file" bs=1 skip="$at" count=1 status=none | od -An -tu1)
printf "\\\\$(printf %o $((byte ^ 1)))" | dd of="$file" bs=1 seek="$at" conv=notrunc status=none
"""


@pytest.fixture
def corrupted(arena: Cluster) -> Iterator[Cluster]:
    """Yield the cluster while its newest backup has one wrong bit."""
    backups.take(arena, "full", lambda _: None)
    jobs = pgbackrest.jobs_container(arena.topology)
    # The link is resolved once, because a newer backup may arrive meanwhile.
    newest = engine.execute(jobs, "readlink", "-f", LATEST).strip()
    engine.execute(jobs, "sh", "-c", FLIP, "flip", newest)
    yield arena
    engine.execute(jobs, "sh", "-c", FLIP, "flip", newest)


def test_everything_comes_back(arena: Cluster) -> None:
    """Only writes that may not be archived yet are allowed to be missing."""
    drill = restore_drill.run(arena, Steps())
    print(drill)

    assert drill.problems == []
    assert drill.acknowledged > 0
    assert status.observe(arena).select(Code.RESTORE_DRILL) == []


class ArchivingSteps(Steps):
    """Steps that archive all of the cluster's WAL before anything is restored."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self.cluster = cluster

    @contextmanager
    def step(self, title: str) -> Iterator[Callable[[str], None]]:
        """Run the step, and archive the pending WAL if it was the step that writes."""
        with super().step(title) as tell:
            yield tell
        if title.startswith("Écritures"):
            backups.flush(self.cluster)


def test_repository_tries_its_backups_by_itself(arena: Cluster) -> None:
    """The drill runs after a week, without any operator's workstation."""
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


def test_one_wrong_bit_is_found(corrupted: Cluster) -> None:
    """`status` reports the failed drill."""
    drill = restore_drill.run(corrupted, Steps(), writing_seconds=1)

    # The error comes from the cipher, zstd or the checksum, depending on the byte.
    assert re.search("checksum|zst error|cipher header|unable to flush", drill.problems[0])
    assert "a échoué" in status.observe(corrupted).select(Code.RESTORE_DRILL)[0].text


def test_drill_that_succeeds_ends_the_warning(arena: Cluster) -> None:
    """The backup is repaired, and WAL written after the drill's target must not be replayed.

    A segment may end just after the target, and contain the drill's own cleanup.
    """
    assert restore_drill.run(arena, ArchivingSteps(arena), writing_seconds=1).problems == []
    assert status.observe(arena).select(Code.RESTORE_DRILL) == []
