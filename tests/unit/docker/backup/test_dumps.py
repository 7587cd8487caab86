"""Test the monthly and yearly archives with a simulated clock, on real files.

Only PostgreSQL is simulated: the restore of a copy, and the programs that read it.
"""

import io
import json
import os
import shutil
from contextlib import nullcontext
from datetime import datetime, timedelta
from types import SimpleNamespace
from zoneinfo import ZoneInfo

import pytest
from backup.archives import collector, maker, ordering, sealed_dump, storage
from backup.archives.sealed_dump import DumpError, SealedDump
from backup.archives.storage import DUMP
from backup.restore.replay import RestoreError

from citadelle.backup import dump_archives, repository
from citadelle.base.progress import console
from citadelle.shared.dumps import AGE_HEADER
from tests.unit import repository_states
from tests.unit.factory import CLUSTER

PARIS = ZoneInfo("Europe/Paris")
SOUND = {"damage": "", "error": False, "abandoned": False, "stored": 2**30, "lsn": "0/1"}


class Site:
    """A repository that keeps 28 daily backups, taken at 2:00, and its two containers."""

    def __init__(self):
        self.now = datetime(2027, 3, 15, 4, tzinfo=PARIS)
        self.databases = {"dpi": (3, 2)}
        self.failing, self.free = set(), 2**36
        self.copied = []

    def state(self):
        """Return what the archives need of the repository's state."""
        stops = (self.now.replace(hour=2) - timedelta(days=n) for n in reversed(range(28)))
        rows = [
            SOUND | {"stop": stop.timestamp(), "age": (self.now - stop).total_seconds()}
            for stop in stops
        ]
        return {"backups": rows, "archived": self.now.timestamp()}

    def plan(self, known, target):
        """Refuse an instant before the oldest backup."""
        if target < known["backups"][0]["stop"]:
            raise RestoreError("aucune sauvegarde")
        return {}

    def encrypt(self, _argv, database, _stdin, write):
        """Stand for a client that is piped through age."""
        if database in self.failing:
            raise DumpError("pg_dump a échoué : page\x1b abîmée")
        return sealed_dump.checksum(io.BytesIO(AGE_HEADER + b"\n" + os.urandom(40)), write)

    def keep(self, ahead=0):
        """Run a pass of the keeper, whose clock may be some seconds ahead."""
        now = self.now.timestamp() + ahead
        backups = self.state()["backups"]
        collector.Pass(backups, now, PARIS, self.databases, ["k"], "1.3", self.copied).run()

    def on(self, day):
        """Run both containers on a day, until no order is left."""
        self.now = datetime.fromisoformat(day).replace(hour=4, tzinfo=PARIS)
        self.keep()
        while json.loads(ordering.ORDERS.read_text())["orders"]:
            maker.work("postgres")
            self.keep()
        maker.work("postgres")
        self.keep()

    def until(self, month):
        """Run them on the first day of each month, up to this one."""
        while f"{self.now:%Y-%m}" < month:
            self.on(f"{self.now.replace(day=28) + timedelta(days=4):%Y-%m}-01")


@pytest.fixture
def site(tmp_path, monkeypatch):
    """A site that declared its archives on 15 March 2027, and got the first one the next day."""
    found = Site()
    paths = {storage: "STORE VERIFIED EXPIRED", ordering: "ORDERS RESULTS"}
    for module, names in (paths | {collector: "MISSING MEASURES LOST"}).items():
        for name in names.split():
            monkeypatch.setattr(module, name, tmp_path / name)
    monkeypatch.setattr(maker, "state", found.state)
    monkeypatch.setattr(maker.planner, "plan", found.plan)
    monkeypatch.setattr(maker.Maker, "_copy", lambda *_: nullcontext())
    monkeypatch.setattr(SealedDump, "ask", lambda *_: "17")
    monkeypatch.setattr(SealedDump, "_encrypt", found.encrypt)
    monkeypatch.setattr("subprocess.check_output", lambda *_, **__: "pg_dump (PostgreSQL) 17.2")
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(used=0, free=found.free))
    monkeypatch.setattr(os, "fsync", lambda _: None)
    found.on("2027-03-15")
    found.on("2027-03-16")
    return found


def archive_values(database="dpi", key="period"):
    """Return one field of each archive of a database."""
    return [one[key] for one in collector.report()["archives"] if one["database"] == database]


def repository_state():
    """Return the repository's state as the operator's commands read it."""
    return repository.read(repository_states.state() | collector.report())


def alerts():
    """Return the metrics: how many archives are overdue, and how many are damaged."""
    return tuple(map(int, collector.MEASURES.read_text().split()[1::2]))


def test_three_years_of_retention(site):
    """The first archive of a year is its yearly one."""
    site.databases |= {"annuelle": (0, 3), "mensuelle": (1, 0)}
    site.on("2027-03-17")
    for month, expected in {
        "2027-12": "2027-03 2027-10 2027-11 2027-12",
        "2028-12": "2027-03 2028-01 2028-10 2028-11 2028-12",
        "2029-01": "2028-01 2028-11 2028-12 2029-01",
        "2030-04": "2029-01 2030-01 2030-02 2030-03 2030-04",
    }.items():
        site.until(month)
        assert (archive_values(), archive_values("mensuelle"), alerts()) == (
            expected.split(),
            [month],
            (0, 0),
        )

    assert archive_values("annuelle") == ["2028-01", "2029-01", "2030-01"]
    assert archive_values(key="expires")[:3] == ["2031-01-01", "2032-01-01", "2030-05-01"]
    assert not any(ordering.RESULTS.iterdir())


def test_missed_month_is_made_up(site):
    """It has its first instant while that is restorable, and else its first remaining backup."""
    site.on("2027-05-20")

    assert archive_values(key="instant")[1:] == [
        "2027-04-23T00:00:00+00:00",
        "2027-04-30T22:00:00+00:00",
    ]


def test_lost_month_raises_the_alert_for_as_long_as_its_rule_asks_for_it(site):
    """A change of the rule does not hide it."""
    site.on("2027-06-10")
    assert (archive_values(), alerts()) == (["2027-03", "2027-05", "2027-06"], (1, 0))
    site.on("2027-06-18")
    assert alerts() == (1, 0)
    site.databases["dpi"] = (4, 2)
    site.on("2027-07-31")
    assert "2027-04 de « dpi » manque" in next(dump_archives.warnings(repository_state()))

    site.on("2027-08-01")
    assert alerts() == (0, 0)


def test_first_archive_that_failed_until_it_was_lost_keeps_the_alert(site):
    site.databases["labo"] = (12, 0)
    site.failing = {"labo"}
    site.on("2027-03-17")
    site.on("2027-03-18")
    site.failing = set()
    site.on("2027-05-10")
    site.on("2027-09-01")

    rows = repository_state().missing_archives
    assert ("labo", "2027-03", True) in [(r["database"], r["period"], r["late"]) for r in rows]


def test_rule_declared_after_the_last_backup_of_a_month_owes_nothing_for_it(site):
    site.databases["labo"] = (12, 0)
    site.on("2027-03-31")
    site.on("2027-04-01")

    assert (archive_values("labo"), repository_state().missing_archives) == (["2027-04"], ())


def test_operator_gives_up_a_lost_archive_by_declaring_the_rule_anew(site):
    site.on("2027-06-10")
    rules, site.databases = site.databases, {}
    site.keep()
    site.databases = rules
    site.on("2027-06-11")

    assert (archive_values(), alerts()) == (["2027-03", "2027-05", "2027-06"], (0, 0))


def test_failure_expires_nothing_and_blocks_no_other_database(site):
    """The alert comes after two days, and ends once the month is made up."""
    site.databases["labo"] = (1, 0)
    site.until("2027-06")
    site.failing = {"dpi"}
    site.on("2027-07-01")
    assert alerts() == (0, 0)
    site.on("2027-07-04")
    assert (archive_values()[1], archive_values("labo"), alerts()) == (
        "2027-04",
        ["2027-07"],
        (1, 0),
    )
    assert "page  abîmée" in next(dump_archives.warnings(repository_state()))

    site.failing = set()
    site.on("2027-07-05")
    assert (archive_values()[1:], alerts()) == (["2027-05", "2027-06", "2027-07"], (0, 0))


def test_undeclared_database_keeps_its_last_rule(site):
    """The store alone holds it, since `backup.fetch` brings back no state file."""
    site.until("2027-06")
    site.databases = {}
    collector.MISSING.unlink()
    site.until("2027-08")
    assert (archive_values(), alerts()) == (["2027-03", "2027-06"], (0, 0))
    site.until("2029-01")
    assert archive_values() == []


def lose_first_archive(site):
    """Delete March's archive. The keeper runs before a copy reports that it still has it."""
    folder = storage.listed()[0].folder
    shutil.rmtree(folder)
    site.keep()
    site.copied = [folder.name]
    return folder.name


def test_lost_archive_is_reported_until_its_rule_expires_it(site):
    """It was the last archive of a database that is no longer declared."""
    site.databases = {}
    name = lose_first_archive(site)
    site.on("2028-12-31")
    assert (archive_values(), alerts(), storage.expired()) == (["2027-03"], (0, 1), set())
    assert f"--repair » reprend {name}" in next(dump_archives.warnings(repository_state()))

    site.on("2029-01-01")
    assert (archive_values(), alerts(), storage.expired()) == ([], (0, 0), {name})


def test_lost_archive_that_was_made_again_raises_no_alert_and_still_expires(site):
    name = lose_first_archive(site)
    site.on("2027-03-17")
    assert (archive_values(), alerts(), storage.expired()) == (["2027-03"], (0, 0), set())
    site.on("2029-01-01")
    assert name in storage.expired()


def test_names_from_a_copy_expire_no_stored_archive(site):
    """An archive of January would take the place of March's as the yearly one."""
    march = storage.listed()[0]
    site.copied = [f"{march.key}.2027-01.00000000", march.folder.name, "../main", "regles"]
    site.on("2027-12-01")

    assert (march in storage.listed(), storage.expired()) == (True, set())


def test_archive_put_back_under_a_longer_rule_is_no_longer_expired(site, tmp_path):
    folder = storage.listed()[0].folder
    exported = shutil.copytree(folder, tmp_path / "export")
    site.on("2029-01-01")
    assert storage.expired() == {folder.name}
    site.databases["dpi"] = (3, 10)
    exported.rename(folder)
    site.keep()

    assert storage.expired() == set()


def test_changed_rule_deletes_only_after_a_week(site):
    """A longer rule does not count what has already expired as lost."""
    site.until("2027-10")
    site.databases["dpi"] = (12, 2)
    site.on("2027-10-02")
    assert repository_state().missing_archives == ()
    site.databases["dpi"] = (0, 0)
    site.on("2027-10-03")
    site.on("2027-10-09")
    assert len(archive_values()) == 4
    site.on("2027-10-11")
    assert archive_values() == []


def test_wrong_clock_or_unreadable_rule_deletes_nothing(site):
    """Neither shows that an archive has expired."""
    site.databases = {}
    site.keep(ahead=10**9)
    next(storage.STORE.glob("regles/*")).write_text('{"dpi": {"monthly": 0}}')
    site.on("2040-01-01")

    assert archive_values(key="expires") == [None]


@pytest.mark.parametrize("days", [25, 10_000])
def test_backup_taken_under_a_wrong_clock_deletes_nothing(site, days):
    """March's archive expires in sixteen days."""
    site.databases = {"dpi": (1, 0)}
    site.on("2027-03-16")
    ahead = site.now.timestamp() + days * 86400
    backups = [*site.state()["backups"], SOUND | {"stop": ahead, "age": 0}]

    collector.Pass(backups, ahead, PARIS).run()

    assert archive_values() == ["2027-03"]


def test_awkward_names_get_distinct_plain_folders(site):
    """An export may go to a disk that ignores case."""
    names = ["DPI", "../..", "é" * 31, "日本", "a.tmp", "regles", "-x;[/red]'\"\\"]
    site.databases |= dict.fromkeys(names, (1, 0))
    site.on("2027-03-17")
    site.on("2027-03-18")
    with console.capture() as table:
        console.print(dump_archives.as_table(repository_state(), CLUSTER.settings))

    assert [archive_values(name) for name in names] == [["2027-03"]] * len(names)
    assert len({one.key.lower() for one in storage.listed()}) == 1 + len(names)
    assert "[/red]" in table.get()


def flip(path):
    """Change the last bit of a file."""
    content = path.read_bytes()
    path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))


@pytest.mark.parametrize("name", [DUMP, f"{DUMP}.roles.age", f"{DUMP}.json"])
@pytest.mark.parametrize("damage", [flip, os.unlink, lambda path: os.truncate(path, 9)])
def test_damaged_archive_is_reported_kept_and_made_again(site, name, damage):
    """Its period is still restorable."""
    folder = storage.listed()[0].folder
    damage(folder / name)
    storage.verify(lambda **_: None)
    site.on("2027-03-17")

    assert (len(storage.listed()), alerts()) == (2, (0, 1))
    assert folder.name in next(dump_archives.warnings(repository_state()))


@pytest.fixture
def result(site):
    """The folder of April's archive, which the keeper has yet to collect."""
    site.now = site.now.replace(month=4)
    site.keep()
    maker.work("postgres")
    return next(ordering.RESULTS.glob("dpi*"))


def refusal(site):
    """Return why the keeper takes nothing."""
    site.keep()
    assert archive_values() == ["2027-03"]
    assert not storage.STORE.with_suffix(".tmp").exists()
    return repository_state().missing_archives[0]["error"]


def link(path):
    """Replace a file or a folder with a link to it."""
    path.symlink_to(path.rename(path.with_name("moved")))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (flip, "ne correspond pas"),
        (lambda path: os.truncate(path, 2**30), "ne correspond pas"),
        (lambda path: path.write_bytes(b"PGDMP"), "pas chiffré"),
        (lambda path: path.unlink() or os.mkfifo(path), "pas un fichier ordinaire"),
        (link, "symbolic links"),
        (lambda path: link(path.parent), "symbolic links"),
        (lambda path: link(path.parents[1]), "symbolic links"),
    ],
)
def test_bad_file_from_the_drill_is_refused(site, result, change, reason):
    """That container runs the applications' code."""
    change(result / DUMP)

    assert reason in refusal(site)


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"database": "labo"}, "autre base"),
        ({"instant": "2027-01-01T00:00:00+00:00"}, "autre période"),
        *(({key: "../\n"}, "illisible") for key in ("size", "sha256", "roles", "pg_dump")),
    ],
)
def test_bad_manifest_from_the_drill_is_refused(site, result, fields, reason):
    """An earlier instant would displace the year's archive."""
    path = result / f"{DUMP}.json"
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))

    assert reason in refusal(site)


def test_neither_container_takes_the_reserved_space(site, result):
    """One more backup and 2 GiB of WAL must fit."""
    site.free = 3 * 2**30
    assert "3072 réservés aux sauvegardes" in refusal(site)
    site.now += timedelta(days=1)
    site.keep()
    maker.work("postgres")

    assert [path.name for path in result.parent.glob("*/*")] == [ordering.ERROR]
    assert "la place manque" in refusal(site)
