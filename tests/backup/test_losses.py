"""Test that damage is reported, kept out of the copy and repaired, and that no clock deletes data.

With CITADELLE_PG_IMAGE, these tests need no cluster.
CITADELLE_LOSS_SEEDS chooses other draws.
"""

import json
import os
import random
import time

import pytest

from citadelle.backup import backups, repository
from citadelle.clients.oneoff.confined import Tmpfs
from citadelle.model.topology.roles import UID, Role
from tests import standalone
from tests.backup import _local_repository
from tests.backup._losses import BACKUPS, COPY, DAY, HOUR, SEGMENTS, History, built_image
from tests.unit.factory import CLUSTER


def variant(*values):
    return pytest.param(*values, marks=pytest.mark.variant)


SEEDS = os.environ.get("CITADELLE_LOSS_SEEDS", "").split() or ["1", variant("2")]
ROUNDS = 5
HISTORIES = "archive/main/*/*.history"
EVERYTHING = f"{SEGMENTS} {BACKUPS}/backup.manifest"
# truncate(1) empties a file, cuts it between two encrypted blocks, or cuts it inside one.
SIZES = ("0", "32", "-16", "-5")


@pytest.fixture(scope="module")
def image(request):
    with built_image(standalone.pg_image(request), "citadelle-losses:test") as name:
        yield name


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


@pytest.mark.parametrize("name", [variant(one) if one == "all WAL" else one for one in LOSSES])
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

    assert history.copied(EVERYTHING) == history.files(EVERYTHING)
    assert history.state()["copies"]["sftp"]["lost"] == []


def test_what_an_earlier_release_expired_leaves_the_copy(history):
    history.server.pgbackrest("--repo1-retention-full=1 expire")

    history.python("retention.DAY_SECONDS = 0; migration.record_expiry(contents.state())")
    history.copy()

    everything = f"archive/main/*/*/* {BACKUPS}/backup.manifest"
    assert history.copied(everything) == history.files(everything)
    assert (history.state()["copies"]["sftp"]["lost"], history.state()["gaps"]) == ([], [])


def test_server_that_is_full_of_overdue_files_frees_itself(history):
    overdue = f"$(echo {COPY}/*[0-9]).supprimes/20200101-000000"
    history.server.shell(f"mkdir -p {overdue}; ! cat /dev/zero > {overdue}/filler")
    history.backup("incr")
    history.python(f"""
        count = {{"uptime": 0, "ages": {{"20200101-000000": {28 * DAY}}}}}
        (copy_reports.COPIES / "deleted-ages.json").write_text(json.dumps(count))
    """)

    history.copy()

    assert history.copied(SEGMENTS) == history.files(SEGMENTS)


def warnings(history):
    known = repository.read(history.state())
    return [*backups.gap_warnings(known, CLUSTER.settings), *backups.damage_warnings(known)]


@pytest.mark.parametrize("primary", [0, 30 * DAY], ids=["repository", "every machine"])
def test_clock_ahead_expires_nothing_before_the_retention_has_passed(history, primary):
    """The retention is one day, in the repository and in the copy's folder of deleted files."""
    before = history.files(EVERYTHING)
    history.backup("incr")
    history.copy()
    deleted = history.files("*.supprimes/*", COPY)
    assert deleted
    history.set_clocks(primary=primary, repository=30 * DAY)

    history.take("full")
    history.run_for(hours=23)
    history.python("retention.expire(); migration.record_expiry(contents.state())")
    history.copy()

    assert {*before} <= {*history.files(EVERYTHING)} & {*history.copied(EVERYTHING)}
    assert {*deleted} <= {*history.files("*.supprimes/*", COPY)}
    labels = history.labels()
    history.run_for(hours=2)
    history.python("retention.expire()")
    assert labels[0] not in history.labels()
    assert not {*deleted} & {*history.files("*.supprimes/*", COPY)}


@pytest.mark.parametrize("ahead", [2 * DAY, -2 * DAY])
def test_wrong_clock_of_the_repository_repeats_no_backup_and_hides_no_instant(history, ahead):
    # The day's scheduled time is far from the present, whenever this test runs.
    schedule = time.strftime("diff * %H:%M", time.gmtime(time.time() + 12 * HOUR))
    for seconds in (ahead, 0):
        history.set_clocks(repository=seconds)
        assert history.due(schedule) == "diff"
        history.backup("diff")

        assert (history.due(schedule), warnings(history)) == ("None", [])
        assert history.listed() == {*history.instants}
        (span,) = repository.read(history.state()).spans()
        assert span.end.timestamp() < time.time()
    history.copy()
    history.fetch()
    assert history.listed() == {*history.instants}
    history.require_restores(history.instants[-2:])


@pytest.mark.parametrize(
    ("ahead", "kind"), [variant(2 * HOUR, "full"), (400 * DAY, "diff"), (-2 * HOUR, "full")]
)
def test_backup_under_a_wrong_clock_of_the_primary_prevents_no_other(history, ahead, kind):
    history.set_clocks(primary=ahead)
    history.take(kind)
    history.server.primary().ask("SELECT pg_current_xact_id(); SELECT pg_switch_wal();")
    history.set_clocks(primary=0)
    history.server.primary().ask("SELECT pg_current_xact_id(); SELECT pg_switch_wal();")
    history.wait_for_archiver()
    assert warnings(history) == []
    # Only a later backup leads past the commit that is dated in the future.
    assert history.due() == ("incr" if ahead > 0 else "None")

    for following in ("incr", "full"):
        history.backup(following)
        assert history.state()["backups"][-1]["type"] == following

    assert (len(history.labels()), history.due(), warnings(history)) == (5, "None", [])
    assert history.listed() == {*history.instants}
    history.require_restores(history.instants[-3:])
    last = history.labels()[-1]
    history.expire(time.time())
    assert history.labels() == [last]
    history.require_restores(history.instants[-1:])


@pytest.mark.parametrize("repository_ahead", [0, 2 * HOUR], ids=["primary", "every machine"])
def test_pitr_that_stops_at_a_commit_of_a_fast_clock_fails(history, repository_ahead):
    """The last commits, which are dated past the fast one, do not reveal the error."""
    before = history.instants[-1]
    history.set_clocks(primary=2 * HOUR, repository=repository_ahead)
    history.write()
    history.write()
    history.set_clocks(primary=0, repository=0)
    history.write()
    during, after = history.instants[-2:]
    history.set_clocks(primary=DAY, repository=DAY)
    history.write()

    for target in (during, after):
        plan = history.server.plan(target=target)
        for _attempt in range(2):
            with history.server.restored(plan) as rows:
                assert "horloge" in rows[-1]["error"]

    with history.server.restored(history.server.plan(target=rows[-1]["reached"])) as rows:
        assert rows[-1]["error"] == ""
    history.require_restores([before])


def test_full_backup_that_lost_its_manifest_is_not_resumed(history):
    lost = history.labels()[-1]
    history.delete([f"backup/main/{lost}/backup.manifest"])

    history.backup("full")
    history.copy()

    assert lost not in history.labels()
    history.fetch()
    assert history.verify()
    assert (lost in history.labels(), history.listed()) == (True, {*history.instants})
    history.require_restores(history.instants[-2:])


@pytest.mark.parametrize("size", [SIZES[0], SIZES[1], variant(SIZES[2])])
def test_truncated_history_file_is_reported_and_repaired(history, size):
    """Until then, a backup of that timeline still restores, but no earlier one enters it."""
    history.change_timeline()
    history.backup("diff")
    history.copy()
    history.truncate(history.files(HISTORIES), size)

    assert "00000002.history" in " ".join(warnings(history))
    assert history.listed() == {*history.instants} - {history.instants[-2]}
    history.require_restores([history.instants[-3], history.instants[-1]])
    history.copy()
    history.repair()

    assert (warnings(history), history.listed()) == ([], {*history.instants})
    history.require_restores([history.instants[-2]])


def test_history_file_that_only_reserves_a_number_is_not_damaged(history):
    history.server.shell("touch /tmp/00000002.history")
    history.server.pgbackrest("archive-push /tmp/00000002.history")

    assert (len(history.files(HISTORIES)), warnings(history)) == (1, [])


@pytest.mark.parametrize("continued", [False, True], ids=["end", "gap"])
def test_backlog_that_arrives_in_part_lists_only_what_arrived(history, continued):
    history.pause_archiver(paused=True)
    for _ in range(3):
        history.commit()
    # The primary gives up the last two segments.
    history.server.shell(
        f"cd {_local_repository.PRIMARY}/pg_wal/archive_status; "
        'for file in $(ls *.ready | tail -n 2); do mv "$file" "${file%ready}done"; done'
    )
    history.pause_archiver(paused=False)
    history.wait_for_archiver()
    arrived = history.instants[:-2]
    if continued:
        history.write()

    assert history.listed() == {*arrived}
    history.require_restores(arrived[-1:])


@pytest.mark.parametrize(
    ("pattern", "size"),
    [("*/main/*.info*", "32"), ("archive/main/*/*/*01-*.zst", "32"), ("backup/main/made", "0")],
    ids=["info files", "oldest segment", "date of creation"],
)
def test_truncated_file_that_stops_everything_is_mended(history, pattern, size):
    names = history.files(pattern)
    assert names
    history.truncate(names, size)

    if pattern.endswith("made"):
        history.python("keeper.refresh_state([])")
    elif "info" in pattern:
        history.python("repair.repair('sftp', None)")
    else:
        assert not history.verify()
        history.repair()

    assert history.verify()
    assert (warnings(history), history.listed()) == ([], {*history.instants})


# The .copy of an info file is spared, since nothing can be archived once both are damaged.
TRUNCATED = (
    SEGMENTS,
    HISTORIES,
    "archive/main/*/*/*.backup",
    "*/main/*.info",
    "backup/main/*.json",
    f"{BACKUPS}/bundle/*",
    f"{BACKUPS}/backup.manifest*",
    f"{BACKUPS}/pg_data/*/*.zst",
    "backup/main/backup.history/*/*",
)


def some_files(history, draw, patterns):
    candidates = history.files(draw.choice(patterns))
    return draw.sample(candidates, min(len(candidates), draw.randint(1, 2)))


def lose_at_random(history, draw):
    segments = history.files(SEGMENTS)
    cut = draw.randrange(len(segments) + 1)
    patterns = (BACKUPS, f"{BACKUPS}/bundle/*", f"{BACKUPS}/backup.manifest", SEGMENTS, HISTORIES)
    some = some_files(history, draw, patterns)
    names = draw.choice([segments[:cut], segments[cut:], some, some, some, None])
    print("lost:", "all since the snapshot" if names is None else names)
    if names is None:
        history.roll_back()
    else:
        history.delete(names)


def truncate_at_random(history, draw):
    for _ in range(2):
        names = some_files(history, draw, TRUNCATED)
        size = draw.choice(SIZES)
        print("truncated:", names, size)
        history.truncate(names, size)


def shift_at_random(history, draw):
    """Set the repository's clock, and sometimes take a backup while the primary's is ahead."""
    seconds = draw.choice([0, HOUR, 30 * DAY, -HOUR, -30 * DAY])
    primary = draw.choice([0, 2 * HOUR, 400 * DAY])
    print("repository:", seconds, "primary:", primary)
    history.set_clocks(repository=seconds)
    if primary:
        history.set_clocks(primary=primary)
        history.take(draw.choice(["full", "diff"]))
        history.set_clocks(primary=0)
        history.write()


def verify(history):
    """Only a verification finds every truncated segment. One that stops it is removed."""
    while not history.verify():
        checked = json.loads(history.python("print(contents.CHECKED.read_text())"))
        history.delete([f"archive/main/{name}" for name in checked["wal"]])


@pytest.mark.parametrize("seed", SEEDS)
def test_what_is_listed_restores_and_a_repair_brings_back_what_was_copied(history, seed):
    draw = random.Random(seed)  # noqa: S311  # a repeatable draw
    steps = {
        "write": history.write,
        "backup": lambda: history.backup(draw.choice(["full", "diff", "incr"])),
        "expire": lambda: history.expire(draw.choice(history.instants)),
        "copy": history.copy,
        "timeline": history.change_timeline,
        "clock": lambda: shift_at_random(history, draw),
        "lose": lambda: lose_at_random(history, draw),
        "truncate": lambda: truncate_at_random(history, draw),
    }
    for number in range(ROUNDS):
        for name in draw.sample([*steps], 5):
            print(name)
            steps[name]()
            if name in ("lose", "truncate"):
                verify(history)
        history.require_restores(history.listed())
        if number == ROUNDS - 1 or draw.random() < 0.3:
            print("repair")
            listed = history.listed()
            history.repair()
            verify(history)
            assert history.promised <= history.listed()
            history.require_restores(history.listed() - listed)
    print("fetch")
    history.fetch()
    verify(history)
    assert history.promised <= history.listed()
    history.require_restores(history.listed())
