"""Test that a partial loss of the repository is reported, kept out of the copy, and repaired.

With CITADELLE_PG_IMAGE and CITADELLE_MIRROR_IMAGE, these tests need no cluster.
CITADELLE_LOSS_SEEDS chooses other draws.
"""

import os
import random
import time

import pytest

from citadelle.backup import backups, repository
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Tmpfs
from citadelle.deploy.images import image_build
from citadelle.model.topology.roles import UID, Role
from tests import standalone
from tests.backup import _local_repository
from tests.backup._losses import BACKUPS, COPY, SEGMENTS, History
from tests.unit.factory import CLUSTER

SEEDS = os.environ.get("CITADELLE_LOSS_SEEDS", "1 2").split()
ROUNDS = 5


@pytest.fixture(scope="module")
def image(request):
    """PostgreSQL's image, with the rclone of the copies."""
    name, mirror = "citadelle-losses:test", os.environ.get("CITADELLE_MIRROR_IMAGE")
    mirror = mirror or image_build.provide(request.getfixturevalue("arena"), "mirror")
    recipe = f"FROM {standalone.pg_image(request)}\nCOPY --from={mirror} /usr/bin/rclone /usr/bin/"
    engine.cli.docker("build", f"--tag={name}", "-", stdin=recipe.encode())
    yield name
    engine.images.remove(name)


@pytest.fixture
def history(image):
    """Two full backups and four instants, all copied; a snapshot has the first half."""
    copy_disk = Tmpfs(COPY, UID[Role.COPY], "size=200m")
    with _local_repository.started(image, more_mounts=[copy_disk]) as server:
        found = History(server)
        found.start()
        found.write()
        found.take_snapshot()
        found.backup("full")
        found.write()
        found.copy()
        assert found.promised == {*found.instants}
        yield found


# Each loss gives the instants that stay restorable, and whether a backup must start.
LOSSES = {
    "oldest WAL": (lambda one: one.delete(one.files(SEGMENTS)[:-4]), [2, 3], False),
    "all WAL but the last": (lambda one: one.delete(one.files(SEGMENTS)[:-1]), [], True),
    "last WAL": (lambda one: one.delete(one.files(SEGMENTS)[-1:]), [0, 1, 2], True),
    "all WAL": (lambda one: one.delete(one.files("archive/main/*/")), [], True),
    "all backups": (lambda one: one.delete(one.files(BACKUPS)), [], True),
    "snapshot": (lambda one: (one.roll_back(), one.write()), [0, 1], True),
}


@pytest.mark.parametrize("name", LOSSES)
def test_loss_is_reported_and_repaired_after_the_next_backup(history, name):
    damage, left, is_due = LOSSES[name]
    copied = {*history.copied(f"{SEGMENTS} {BACKUPS}/backup.manifest")}
    damage(history)

    assert history.listed() == {history.instants[index] for index in left}
    known = repository.read(history.state())
    assert [*backups.gap_warnings(known, CLUSTER.settings), *backups.damage_warnings(known)]
    assert (history.due() != "None") is is_due
    history.backup("incr")
    assert history.due() == "None"
    history.copy()
    assert copied <= {*history.copied(f"{SEGMENTS} {BACKUPS}/backup.manifest")}
    assert history.state()["copies"]["sftp"]["lost_count"] > 0

    history.repair()

    assert history.listed() == {*history.instants}
    assert history.state()["copies"]["sftp"]["lost_count"] == 0
    history.require_restores(history.instants[1::2])


def test_loss_that_nobody_repairs_leaves_the_copy_when_it_would_have_expired(history):
    history.delete(history.files(f"{BACKUPS} {SEGMENTS}"))
    history.backup("full")
    history.copy()

    history.expire(time.time())
    history.copy()

    everything = f"{SEGMENTS} {BACKUPS}/backup.manifest"
    assert history.copied(everything) == history.files(everything)
    assert history.state()["copies"]["sftp"]["lost"] == []


def test_what_an_earlier_release_expired_leaves_the_copy(history):
    history.server.pgbackrest("--repo1-retention-full=1 expire")

    history.python("retention.DAY_SECONDS = 0; retention.record_earlier_expiry(contents.state())")
    history.copy()

    everything = f"archive/main/*/*/* {BACKUPS}/backup.manifest"
    assert history.copied(everything) == history.files(everything)
    assert (history.state()["copies"]["sftp"]["lost"], history.state()["gaps"]) == ([], [])


def test_server_that_is_full_of_overdue_files_frees_itself(history):
    overdue = f"$(echo {COPY}/*[0-9]).supprimes/20200101-000000"
    history.server.shell(f"mkdir -p {overdue}; ! cat /dev/zero > {overdue}/filler")
    history.backup("incr")

    history.copy()

    assert history.copied(SEGMENTS) == history.files(SEGMENTS)


def damage_at_random(history, draw):
    segments = history.files(SEGMENTS)
    cut = draw.randrange(len(segments) + 1)
    patterns = (BACKUPS, f"{BACKUPS}/bundle/*", f"{BACKUPS}/backup.manifest", SEGMENTS)
    candidates = history.files(draw.choice(patterns))
    some = draw.sample(candidates, min(len(candidates), draw.randint(1, 2)))
    names = draw.choice([segments[:cut], segments[cut:], some, some, some, None])
    print("lost:", "all since the snapshot" if names is None else names)
    if names is None:
        history.roll_back()
    else:
        history.delete(names)


@pytest.mark.parametrize("seed", SEEDS)
def test_what_is_listed_restores_and_a_repair_brings_back_what_was_copied(history, seed):
    draw = random.Random(seed)  # noqa: S311  # a repeatable draw
    steps = {
        "write": history.write,
        "backup": lambda: history.backup(draw.choice(["full", "diff", "incr"])),
        "expire": lambda: history.expire(draw.choice(history.instants)),
        "copy": history.copy,
        "damage": lambda: damage_at_random(history, draw),
    }
    for number in range(ROUNDS):
        for name in draw.sample([*steps], 4):
            print(name)
            steps[name]()
        history.require_restores(history.listed())
        if number == ROUNDS - 1 or draw.random() < 0.3:
            print("repair")
            history.repair()
            assert history.promised <= history.listed()
            history.require_restores(history.promised)
