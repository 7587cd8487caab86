"""Test the answers of `invoke trace` over months of logs, which only written files can show.

tests/databases/test_trail_answer.py has the same search on PostgreSQL's own lines and catalogs.
"""

import json
import os
import shutil
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import pytest
from backup.repository import clocks
from log import log_files

from citadelle.base.errors import CitadelleError
from citadelle.clients import streams
from citadelle.deploy import containers
from citadelle.observe import trail
from citadelle.observe.trail import formats
from citadelle.observe.trail.gaps import Cause
from tests.unit import factory, trail_lab

DAY, DAYS = 86400, 40
# The cluster was created at midnight, on day 0, and the last day is today.
START = time.time() // DAY * DAY - DAYS * DAY
PATIENTS = trail.parse_table("public.patients")
READ = "AUDIT: OBJECT,{},1,READ,SELECT,TABLE,public.patients,{},<none>"
STOP = {"func_name": "UnlinkLockFiles"}


def at(day):
    return datetime.fromtimestamp(START + day * DAY, UTC)


def facts(created=0, version="7", boot="a", members=("pg1", "pg2")):
    """Return what a check finds on a node that audits the reads of the patients."""
    return {
        ("server", "", str(int(at(created).timestamp())), boot, "ddl,role,function"),
        ("boot", "", boot),
        ("traced", "dpi"),
        ("trigger", "dpi", version),
        ("table", "dpi", "16400", "public", "patients", "", "read", version),
        *(("member", "", name) for name in members),
    }


class Node:
    """The log volume of a node, with a file and a read for each day that it runs."""

    def __init__(self, root, name):
        self.folder = root / f"log-{name}"
        self.record = self.folder / ".traced"
        self.folder.mkdir(parents=True)
        self.facts, self.checked = set(), 0

    def file(self, day):
        return self.folder / f"{at(day):{log_files.NAME}}.json"

    def log(self, day, message="", file=None, **fields):
        stamp = f"{at(day).isoformat(' ', 'milliseconds')[:23]} UTC"
        entry = {"timestamp": stamp, "user": "al", "dbname": "dpi", "line_num": 1, **fields}
        with (file or self.file(int(day))).open("a") as stream:
            stream.write(json.dumps(entry | {"message": message}, separators=(",", ":")) + "\n")

    def read(self, day, text, **more):
        self.log(day, READ.format(day, text), file_name="pgaudit.c", **more)

    def run(self, first=0, end=DAYS, found=None):
        """Run until a minute before the ``end`` day, with a monitor that finds these facts."""
        for day in range(first, end):
            self.read(day + 0.5, f"day {day}")
            self.log(day + 1 - 60 / DAY)
            if found is not None:
                self.check(day, found | {("file", "", self.file(day).name)})
                self.check(day + 1 - 65 / DAY, self.facts)
        return self

    def check(self, day, found):
        self.record.mkdir(exist_ok=True)
        file = min(self.record.glob("*.json"), default=self.record / self.file(day).name)
        change = {"added": sorted(found - self.facts), "removed": sorted(self.facts - found)}
        now = at(day).timestamp()
        if found != self.facts:
            with file.open("a") as stream:
                stream.write(json.dumps({"previous": self.checked, "time": now, **change}) + "\n")
        (self.record / "checked").write_text(json.dumps({"time": now}))
        self.facts, self.checked = found, now


@pytest.fixture
def nodes(tmp_path, monkeypatch):
    trail_lab.search_in(tmp_path, monkeypatch)
    return Node(tmp_path, "pg1"), Node(tmp_path, "pg2")


@pytest.fixture
def whole(nodes):
    """Both nodes have always run and audited the patients."""
    return [node.run(found=facts()) for node in nodes]


def ask(since=10, until=20, cluster=factory.CLUSTER, **options):
    """Return the texts of the events, and the gaps with their days."""
    options = options or {"table": PATIENTS, "kind": "lecture"}
    answer = trail.Answer(cluster, trail.Question(at(since), at(until), **options))
    texts = [event.text for event in answer.events()]
    gaps = [(g.cause, _day(g.start), _day(g.end), *g.nodes) for g in answer.gaps]
    return texts, gaps


def _day(seconds):
    return round((seconds - START) / DAY, 1)


@pytest.mark.usefixtures("whole")
def test_nodes_are_merged_in_order_and_only_the_period_is_read(monkeypatch):
    opened, original = set(), Path.open

    def spy(path, *arguments, **options):
        opened.add(path.name[:10])
        return original(path, *arguments, **options)

    monkeypatch.setattr(Path, "open", spy)

    assert ask(10, 12) == (["day 10", "day 10", "day 11", "day 11"], [])
    # Day 0 names the record, and the first line of day 13 shows that the period is over.
    assert opened == {"checked", *(f"{at(day):%F}" for day in (0, 10, 11, 12, 13))}


@pytest.mark.parametrize("options", [{}, {"kind": "droit"}, {"about": "day"}])
def test_logs_of_an_earlier_release_are_searched_but_prove_nothing(nodes, options):
    nodes[0].run()

    texts, gaps = ask(**options)

    assert len(texts) == (0 if "kind" in options else 10)
    assert gaps == [(Cause.UNRECORDED, 10, 20, "pg1")]


def test_upgraded_site_is_covered_from_its_first_check(nodes):
    for node in nodes:
        node.run(end=15).run(first=15, found=facts())

    assert ask()[1] == [(Cause.UNRECORDED, 10, 15, "pg1", "pg2")]
    assert ask(since=15.1)[1] == []


@pytest.mark.usefixtures("whole")
def test_time_before_the_cluster_is_a_gap_only_for_a_table():
    assert ask(-5, 5)[1] == [(Cause.NO_CLUSTER, -5, 0)]
    assert ask(-5, 5, kind="refus")[1] == []


def test_data_restored_after_the_loss_of_every_machine_have_no_earlier_trail(nodes):
    for node in nodes:
        node.run(first=15, found=facts(created=0))

    assert ask(kind="droit")[1] == [(Cause.NO_LOG, 10, 15)]


def test_node_that_was_added_or_stopped_leaves_no_gap(nodes):
    """The audit was applied again while pg2 was stopped."""
    pg1, pg2 = nodes
    pg1.run(end=12, found=facts(members=["pg1"])).run(12, 14, facts())
    pg1.run(14, 17, facts(version="9", members=["pg1"])).run(17, found=facts(version="9"))
    pg2.run(12, 14, facts()).log(14 - 30 / DAY, **STOP)
    pg2.run(17, 18, facts(version="9", boot="b"))
    pg2.run(18, found=facts(version="9", boot="b"))

    assert ask()[1] == []


def test_power_cut_may_have_lost_the_last_lines(nodes):
    pg1, pg2 = nodes
    pg1.run(found=facts())
    pg2.run(end=14, found=facts()).run(17, found=facts(boot="b"))

    assert ask()[1] == [(Cause.CRASH, 14, 14, "pg2")]


def test_node_whose_log_was_lost_with_its_machine_is_named_by_the_others(nodes):
    pg1, pg2 = nodes
    pg1.run(found=facts())
    pg2.run(first=15, found=facts())

    assert ask()[1] == [(Cause.MISSING, 10, 15, "pg2")]


def test_node_that_ran_without_its_monitor_proves_nothing(nodes):
    pg1, pg2 = nodes
    pg1.run(end=12, found=facts()).run(12, 14).run(14, found=facts(version="9"))
    pg2.run(end=18, found=facts()).run(18)

    assert ask()[1] == [(Cause.UNCHECKED, 12, 14, "pg1"), (Cause.UNCHECKED, 18, 20, "pg2")]


def test_full_disk_is_a_gap_between_the_checks_around_it(nodes):
    """The engine's disk holds the refusals of the entries, but no read."""
    pg1, _ = nodes
    alone = facts(members=["pg1"])
    pg1.run(end=12, found=alone).run(12, 13, alone | {("full", "", "postgresql")})
    pg1.run(13, 14, alone | {("full", "", "journal")}).run(14, found=alone)

    assert ask()[1] == [(Cause.FULL, 12, 13, "pg1")]
    assert ask(kind="refus")[1][1:] == [(Cause.JOURNAL_FULL, 13, 14, "pg1")]


def test_file_deleted_by_hand_is_missed(whole):
    whole[1].file(12).unlink()

    assert ask()[1] == [(Cause.MISSING, 12, 13, "pg2")]


def test_expired_files_are_named(whole, monkeypatch):
    monkeypatch.setattr(clocks, "ages", lambda _, dates: dict.fromkeys(dates, 99 * DAY))
    list(log_files.bound(whole[0].folder, 25, 1 << 30))

    assert ask(cluster=factory.cluster(LOG_DAYS=25))[1] == [(Cause.EXPIRED, 10, 15, "pg1")]


def _size(node):
    return sum(path.stat().st_size for path in node.folder.glob("*.json"))


def test_trimmed_file_lacks_refusals_but_no_read(whole):
    pg1, size = whole[0], _size(whole[0])
    pg1.log(12.7, "x" * 9999)
    list(log_files.bound(pg1.folder, 365, size))

    assert ask()[1] == []
    assert ask(kind="refus")[1] == [(Cause.TRIMMED, 12, 13, "pg1")]


def test_files_that_the_size_limit_deletes_before_any_check_are_named(whole):
    pg1, size = whole[0], _size(whole[0])
    for day in (12.6, 12.7, 12.8):
        pg1.read(day, "x" * 9999, file=pg1.file(day))
    list(log_files.bound(pg1.folder, 365, size + 11_000))

    assert ask()[1] == [(Cause.LOST, 12, 12.8, "pg1")]
    assert len([*pg1.folder.glob("*.lost")]) == 1


def test_file_that_ends_in_the_middle_of_a_line_is_a_gap(whole):
    path = whole[0].file(12)
    os.truncate(path, path.stat().st_size - 10)

    assert ask()[1] == [(Cause.TORN, 13, 13, "pg1")]


def test_line_in_a_file_that_a_wrong_clock_has_named_is_found(whole):
    whole[0].read(15.7, "misnamed", file=whole[0].file(9000))

    assert "misnamed" in ask()[0]


@pytest.mark.usefixtures("whole")
def test_silent_node_is_named_once(tmp_path, monkeypatch):
    shutil.rmtree(tmp_path / "log-pg2")
    monkeypatch.setattr(containers, "unreachable", lambda *_: ["pg2"])

    assert ask()[1] == [(Cause.SILENT, 10, 20)]


@pytest.mark.usefixtures("whole")
def test_search_that_fails_is_a_gap(monkeypatch):
    @contextmanager
    def failing(*_, **__):
        yield [b'[{"node":']
        raise CitadelleError("docker a échoué (code 125).")

    monkeypatch.setattr(streams, "command", failing)

    assert ask()[1] == [(Cause.UNREADABLE, 10, 20, "pg1", "pg2", "pg3")]


def test_a_name_that_is_no_text_hides_nothing(whole):
    """Anyone can try to log in with a name that is not UTF-8, which PostgreSQL logs as it is."""
    whole[0].log(12.7, "no entry", user="NAME", state_code="28000")
    whole[0].file(12).write_bytes(whole[0].file(12).read_bytes().replace(b"NAME", b"\xff"))

    assert ask(kind="refus") == (["no entry"], [])


@pytest.mark.parametrize("about", ['"é" = \\', "SELECT public.patients x", "4711", "192.0.2.7"])
def test_text_is_found_although_the_log_escapes_it(whole, about):
    text = 'x "é" = \\ 4711'
    whole[0].read(12.7, '"{}"'.format(text.replace('"', '""')), remote_host="192.0.2.7")

    assert ask(about=about, kind="lecture")[0] == [text]


def test_long_statement_is_cut_and_fits_in_a_cell(whole):
    whole[0].read(12.7, "x" * 200_000)
    question = trail.Question(at(12.6), at(12.8), table=PATIENTS)

    _, row = formats.event_rows(trail.Answer(factory.CLUSTER, question).events())

    assert row[-1] == "x" * formats.CELL_LENGTH + "…"


def test_operator_who_logged_in_before_the_period_is_known(whole):
    session = {"remote_host": "[local]", "session_id": "a.1"}
    login = "connection authorized: user=postgres application_name=exploitant:al@poste"
    whole[0].log(12.6, login, file_name="postinit.c", **session)
    whole[0].read(12.8, "signed", application_name="autre", **session)

    assert ask(12.7, operator="al", about="signed") == (["signed"], [])
    assert ask(12.7, kind="connexion")[0] == ask(10, 12.5, kind="connexion")[0] == []


@pytest.mark.parametrize(("kind", "wanted"), [("refus", "pooler server"), ("connexion", "page")])
def test_refusals_of_every_entry_are_merged_and_logins_come_on_request(whole, kind, wanted):
    """The pooler's line had waited in its spool until after the period."""
    pg1 = whole[0]
    pg1.log(12.7, "server", state_code="28P01")
    for name, access, text in (
        ("pgbouncer1", "denied", "pooler"),
        ("haproxy1", "accepted", "page"),
    ):
        file = pg1.folder.with_name("journal-pg1") / name / pg1.file(21).name
        file.parent.mkdir(parents=True)
        pg1.log(12.6, text, file, container=name, program="x", access=access)

    assert ask(kind=kind, user="al") == (wanted.split(), [])
    assert ask(kind=kind, user="bob") == ([], [])
