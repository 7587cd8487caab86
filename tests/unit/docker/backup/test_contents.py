"""Test how gaps in the WAL archive are found, and which backup and timeline reach a time."""

import os
import random
import time

import pytest
from backup.repository import clocks, commits, contents, integrity, retention, stanzas, wal_index
from backup.restore import planner
from backup.restore.replay import RestoreError

STATE = {"archived": 0, "stanzas": {"main": 0}, "locked": {}}
SECOND, THIRD = "main-20260101-000000", "main-20270101-000000"
HISTORIES = {
    "17-1/00000002.history": "1\t0/3000100\tbefore 2026-12-17 10:41:00+00\n",
    "17-1/00000003.history": "1\t0/3000100\tbefore 2026\n\n2\t0/6000100\tno recovery target\n",
}


@pytest.fixture(autouse=True)
def empty_archive(monkeypatch, tmp_path):
    """Start each test with an empty archive."""
    monkeypatch.setattr(stanzas, "ROOT", tmp_path)
    monkeypatch.setattr(contents, "HISTORIES", tmp_path / "histories.json")
    monkeypatch.setattr(contents, "history", lambda p: HISTORIES.get(f"{p.parent.name}/{p.name}"))
    monkeypatch.setattr(wal_index, "CACHE", tmp_path / "cache.json")
    monkeypatch.setattr(integrity, "missing", lambda _: None)


def archive_file(timeline, segment, at, folder="17-1", stanza="main"):
    """Archive a segment, or the timeline's history if ``segment`` is None."""
    name = wal_index.name(timeline, segment or 0)
    file = f"{timeline:08X}.history" if segment is None else f"{name[:16]}/{name}-a.zst"
    path = stanzas.archive(stanza) / folder / file
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    os.utime(path, (at, at))
    return path


def gaps(offsets=None):
    """Return the gaps in the archive."""
    return [*contents.gaps(*contents.followed(contents.trees(offsets or STATE["stanzas"]), {})[1:])]


@pytest.fixture
def archive(empty_archive):
    """Archive segments 1 to 6, then a restore to 3, the loss of 5 and a failover."""
    files = [*((1, n) for n in range(1, 7)), (2, None), (2, 3), (2, 4), (3, None), (3, 6)]
    for at, file in enumerate(files, 100):
        archive_file(*file, at)


def test_gaps_are_exactly_the_missing_segments():
    """This holds across folders and timelines, and with a cached listing."""
    dice = random.Random(28)  # noqa: S311
    files = {n: archive_file(1 + n // 300, n, n) for n in range(200, 700)}
    for _ in range(5):
        for folder in stanzas.archive("main").glob("*/*"):
            os.utime(folder, (0, dice.random()))
        gaps()
        for lost in dice.sample(sorted(files)[1:-1], 20):
            files.pop(lost).unlink()
        found = {n % contents.RETURN for gap in gaps() for n in range(gap["last"] + 1, gap["next"])}
        assert found == {*range(200, 700)} - files.keys()


def test_return_in_time_hides_no_gap(archive):
    """The abandoned timeline has a segment with the same number as the missing one."""
    (found,) = gaps()

    assert (found["segment"], found["since"]) == ("000000020000000000000005", 108.0)
    # A backup taken just after the restore sorts after the abandoned WAL, and before the gap.
    assert contents.place(1, 1, 6, [(1, 2)]) < contents.place(1, 2, 3, [(1, 2)]) < found["last"]


def test_other_version_ends_what_can_be_replayed(archive):
    """The upgrade and its rollback each make a gap, although 17 resumes at lower numbers."""
    for folder, number, at in (("18-2", 240, 120), ("17-3", 7, 130), ("vol", 238, 140)):
        archive_file(3, number, at, folder)
    *_, there, back = gaps()

    assert (there["since"], back["since"], back["segment"]) == (110.0, 120.0, None)
    assert contents.place(3, 3, 7, [(1, 2)]) == back["next"]


def backup(label, timeline, segment, stop, damage=""):
    """Return a backup as `contents.state` describes it."""
    row = {"label": label, "stop": stop, "size": 1, "version": "17", "database": 1, "needs": []}
    row |= {"wal": wal_index.name(timeline, segment), "lsn": f"0/{segment:X}000200"}
    return row | {
        "last": contents.place(1, timeline, segment, [(1, 2)]),
        "damage": damage,
        "error": False,
    }


EARLY, GIVEN_UP = backup("early", 1, 1, 100), backup("given up", 1, 5, 104)


@pytest.mark.parametrize(
    ("target", "expected"),
    [
        (105.5, ("given up", "current", 6)),
        # Within its last second, a backup may not be consistent yet.
        (104.5, ("early", "current", 6)),
        # The later backup is not in the history of this timeline.
        (107, ("early", "3", 6)),
        (None, ("early", "3", 6)),
    ],
)
def test_plan_follows_the_timeline_of_the_target_time(archive, target, expected):
    """The plan follows the timeline that the cluster was on at the target time."""
    plan = planner.plan({**STATE, "backups": [EARLY, GIVEN_UP], "gaps": gaps()}, target)

    assert (plan["label"], plan["timeline"], plan["last"]) == expected


def test_damaged_backup_gives_way_but_not_in_a_drill(archive):
    """The damaged backup is named in both cases."""
    known = {
        **STATE,
        "backups": [EARLY, backup("bad", 1, 2, 101, "bundle/1 manque")],
        "gaps": [],
    }
    plan = planner.plan(known, 103)

    assert (plan["label"], "bad" in plan["skipped"][0]) == ("early", True)
    with pytest.raises(RestoreError, match="bad est abîmée"):
        planner.plan(known, 103, fallback=False)


def test_damaged_pages_are_a_last_resort(archive):
    """A backup with a few damaged pages is better than no backup."""
    flawed = backup("flawed", 1, 2, 101) | {"error": True}
    for backups, expected in (([EARLY, flawed], ("early", False)), ([flawed], ("flawed", True))):
        plan = planner.plan({**STATE, "backups": backups, "gaps": []}, 103)
        assert (plan["label"], plan["damaged_pages"]) == expected


def test_branches_of_an_earlier_release(monkeypatch):
    """No record says that timeline 2 was a trial, so the primary or the operator must decide."""
    monkeypatch.setattr(contents, "history", lambda _: "1\t0/2000100\tno recovery target\n")
    for at, file in enumerate([(1, 1), (2, None), (2, 2), (1, 2), (1, 3)], 100):
        archive_file(*file, at)
    known = {**STATE, "backups": [EARLY], "gaps": [], "database": 1}

    with pytest.raises(RestoreError, match=r"1 \(dernier WAL.*, 2 \(.*--timeline"):
        planner.plan(known, None)
    for told, expected in (({"leader": 1}, ("current", 3, 3)), ({"timeline": 2}, ("2", 2, 3))):
        plan = planner.plan(known, None, **told)
        assert (plan["timeline"], plan["last"], plan["free"]) == expected


@pytest.mark.parametrize("flaw", ["damage", "error", "abandoned"])
@pytest.mark.parametrize(
    ("kinds", "gone"), [("FdFdF", 2), ("FdXdX", 0), ("FFXdF", 1), ("XdXdF", 0)]
)
def test_last_sound_backup_never_expires(flaw, kinds, gone):
    """X is a full backup with a flaw, and only the last backup is within the retention."""
    sound = dict.fromkeys(("damage", "error", "abandoned"), False) | {"stanza": "main"}
    rows = [
        sound | {"type": "diff" if kind == "d" else "full", "label": str(at), flaw: kind == "X"}
        for at, kind in enumerate(kinds)
    ]

    assert retention.expired(rows, "0123") == gone


def test_full_backup_does_not_expire_while_a_recent_one_depends_on_it():
    """The second full backup was lost when the differential one was taken, then repaired."""
    sound = dict.fromkeys(("damage", "error", "abandoned"), False) | {"stanza": "main"}
    kinds = {"1F": "full", "2F": "full", "1F_3D": "diff"}
    rows = [sound | {"label": label, "type": kind} for label, kind in kinds.items()]

    assert retention.expired(rows, {"1F", "2F"}) == 0


def test_backups_are_in_the_order_of_the_wal():
    """A backup on a stray timeline, whose number is higher, does not become the last one."""
    ends = {"b": (1, 9), "a": (1, 2), "stray": (5, 3), "c": (2, 4)}
    rows = [
        backup(label, *end, stop=0) | {"abandoned": label == "stray"} for label, end in ends.items()
    ]

    assert [row["label"] for row in contents.in_order(rows)] == ["a", "b", "stray", "c"]


@pytest.mark.parametrize(
    ("primary", "repository", "expected"),
    [
        # The primary was late for the second backup.
        ([5000, 1000], [5000, 6000], [5000, 6000]),
        # It was ahead for the first.
        ([9000, 6000], [5000, 6000], [9000, 6000]),
        # The repository was ahead for the second.
        ([5000, 6000], [5000, 9000], [5000, 6000]),
    ],
)
def test_only_a_backup_dated_before_an_earlier_one_gets_a_later_date(primary, repository, expected):
    dates = zip(primary, repository, strict=True)
    rows = [{"start": own, "stop": own, "taken": taken} for own, taken in dates]
    contents.redate(rows)

    assert [row["stop"] for row in rows] == expected


def test_search_for_the_last_commit_goes_on_at_each_reading(monkeypatch):
    """A bulk load leaves many segments without a commit, which one reading has no time to open."""
    stanzas.backups("main").mkdir(parents=True)
    opened = []

    def last_in(_offsets, _major, _version, segment):
        opened.append(segment)
        return {"3": 30.0, "1": 10.0}.get(segment, 0)

    def reading(last):
        search = commits.Search({})
        found = search.last("17", 1, map(str, range(last, 0, -1)))
        search.save()
        return found

    monkeypatch.setattr(commits, "last_in", last_in)

    assert [reading(1), reading(9), reading(9), reading(50)] == [10, 10, 30, 30]
    assert len(opened) == len({*opened}) == 12


def test_segment_dated_in_the_future_does_not_hide_the_last_arrival():
    archive_file(1, 1, time.time() + 365 * 86400)
    archive_file(2, 2, time.time() + 365 * 86400)
    archive_file(2, 3, 100)

    assert contents._archived(wal_index.ranges({stanzas.archive("main"): 0})) == 100


def test_gap_is_refused_before_any_work(archive, monkeypatch):
    """Any time up to the last commit before the gap can be restored."""
    monkeypatch.setattr(planner, "_last_commit", lambda *_: 107.9)
    known = {**STATE, "backups": [backup("new", 2, 3, 107)], "gaps": gaps()}

    assert planner.plan(known, 107.9)["label"] == "new"
    for target in (108, None):
        with pytest.raises(RestoreError, match="000000020000000000000005") as refused:
            planner.plan(known, target)
        assert refused.value.reached == 107.9


def test_stanzas_make_one_history_after_a_major_upgrade():
    """Version 2 of the first stanza is version 1 of the next; a replica sent segment 3 twice."""
    found = {"backup": [], "db": [], "stanzas": {}}
    for name, versions in (("main", ("17", "18")), (SECOND, ("18",))):
        rows = [{"id": n, "version": v, "system-id": v} for n, v in enumerate(versions, 1)]
        contents._append(found, name, {"db": rows, "backup": []})
    for segment in (1, 2, 3):
        archive_file(1, segment, segment, "18-2")
    files = {n: archive_file(1, n, at, "18-1", SECOND) for n, at in ((3, 99), (4, 4), (5, 5))}

    (tree,) = contents.trees(found["stanzas"]).values()
    assert [(one.first, one.last, one.since) for one in tree.segments] == [(1, 3, 1), (4, 5, 4)]
    assert gaps(found["stanzas"]) == []
    files[4].unlink()
    assert [gap["segment"] for gap in gaps(found["stanzas"])] == [wal_index.name(1, 4)]


@pytest.mark.parametrize(
    ("days", "left", "trimmed"),
    [
        (35, ["main", SECOND, THIRD], []),
        (25, ["main", SECOND, THIRD], [("main", 1)]),
        (15, [THIRD], []),
        (5, [THIRD], [(THIRD, 2)]),
    ],
)
def test_former_stanza_stays_while_a_restore_needs_it(monkeypatch, tmp_path, days, left, trimmed):
    """The second stanza has no backup, but the WAL that follows those of the first."""
    sound = dict.fromkeys(("damage", "error", "abandoned"), False) | {"type": "full"}
    ages = {40: "main", 30: "main", 20: THIRD, 10: THIRD, 0: THIRD}
    rows = [sound | {"stanza": s, "stop": time.time() - age * 86400} for age, s in ages.items()]
    known = {"backups": rows, "stanza": THIRD, "stanzas": dict.fromkeys(("main", SECOND, THIRD), 0)}
    for name in known["stanzas"]:
        archive_file(1, 1, 1, stanza=name)
        stanzas.backups(name).mkdir(parents=True)
        (stanzas.backups(name) / "backup.info").touch()
    for day, row in enumerate(rows, 1):
        row.update(label=f"2027010{day}-020000F", database=1, first_wal=wal_index.name(1, day))
        (folder := stanzas.backups(row["stanza"]) / row["label"]).mkdir()
        (folder / "backup.manifest").touch()
    monkeypatch.setattr(stanzas, "CONFIGURATION", tmp_path / "conf")
    stanzas.CONFIGURATION.write_text(f"[global]\nrepo1-retention-full={days}\n")
    calls = []
    monkeypatch.setattr(clocks, "LONGEST_INTERVAL_SECONDS", 11 * 86400)
    monkeypatch.setattr(retention, "state", lambda: STATE | known)
    monkeypatch.setattr(retention, "full", lambda: False)
    monkeypatch.setattr(retention, "run_expire", lambda *call: calls.append(call))

    retention.expire()

    assert stanzas.having() == sorted(path.name for path in tmp_path.glob("archive/*")) == left
    assert (calls, {*stanzas.expired()}) == (trimmed, known["stanzas"].keys() - left)


def test_stanza_that_lost_its_lists_refuses_the_latest_restore(monkeypatch):
    """The restore would otherwise end at the rotation, and report success."""
    for at, name in enumerate(("main", SECOND), 1):
        archive_file(1, at, 100 + at, stanza=name)
        stanzas.backups(name).mkdir(parents=True)
    rows = {"main": [{"id": 1}], SECOND: []}
    monkeypatch.setattr(stanzas, "info", lambda name: {"db": rows[name], "backup": []})
    locked = {name: contents._last_arrival(name) for name in contents.info()["locked"]}
    known = STATE | {"archived": 101, "backups": [EARLY], "gaps": [], "locked": locked}

    with pytest.raises(RestoreError, match=SECOND):
        planner.plan(known, None)


def test_pitr_to_before_a_failover_gives_up_what_followed(monkeypatch):
    """Timeline 3 left timeline 1 in segment 3, though its history names 2 as its parent."""
    failover = "1\t0/6000100\tno recovery target\n"
    texts = {"00000002": failover, "00000003": f"{failover}\n2\t0/3000100\tbefore 2026\n"}
    monkeypatch.setattr(contents, "history", lambda path: texts[path.stem])
    files = [*((1, n) for n in range(1, 6)), (2, None), (2, 6), (3, None), (3, 3), (3, 4)]
    for at, file in enumerate(files, 100):
        archive_file(*file, at)

    plan = planner.plan(STATE | {"backups": [EARLY, GIVEN_UP], "gaps": gaps()}, None)

    assert (plan["label"], plan["timeline"], plan["last"], gaps()) == ("early", "3", 4, [])
