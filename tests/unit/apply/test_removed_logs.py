"""The audit trail of a removed node stays searchable, on another server, until its date."""

import configparser
import json
import shutil
from datetime import UTC, datetime
from functools import partial

import pytest
from backup.repository import clocks
from log.intake import Intake

from citadelle.apply.nodes import removed_logs
from citadelle.apply.procedures import leave
from citadelle.base.errors import CitadelleError
from citadelle.clients.oneoff.disk_volumes import Store
from citadelle.observe import trail
from tests.unit import factory, trail_lab
from tests.unit.fake_engines import Engines, read, with_machines, write

OLD, KEEPER, DISK = "srv2", "srv1", "/srv/logs"
FILE = "2026-01-02T000000.json"
START = datetime(2026, 1, 1, tzinfo=UTC)


def line(hour, **fields):
    entry = {"timestamp": f"2026-01-02 {hour:02}:00:00.000 UTC", "line_num": hour, **fields}
    return json.dumps(entry, separators=(",", ":")) + "\n"


def audited(hour, text):
    message = f"AUDIT: SESSION,{hour},1,READ,SELECT,,,{text},<none>"
    return line(hour, user="al", session_id="a.1", message=message, file_name="pgaudit.c")


LOG = {FILE: audited(1, "first") + line(2, message="checkpoint") + audited(5, "last")}
REFUSED = line(3, user="al", access="denied", container="etcd2", program="etcd", message="no")
JOURNAL = {f"etcd2/{FILE}": REFUSED}
EVENTS = [("pg4", "first"), ("etcd2", "no"), ("pg4", "last")]


@pytest.fixture
def engines(certified_cluster, tmp_path, monkeypatch):
    """A cluster whose machines.yml no longer lists pg4, which has its log on a disk."""
    found = Engines(with_machines(certified_cluster), tmp_path / "servers", monkeypatch)
    found.mount(OLD, DISK)
    found.add_volume(KEEPER, "journal-pg1", {})
    found.add_volume(OLD, "data-pg4", {"pgdata/table": "rows"})
    found.add_volume(OLD, "log-pg4", LOG, DISK)
    found.add_volume(OLD, "journal-pg4", JOURNAL)
    monkeypatch.setattr(leave.containers, "inspected", lambda _cluster: {})
    return found


@pytest.fixture
def events(engines, tmp_path, monkeypatch):
    """Return a function that searches pg1's journal, with the programs of the log image."""
    root = tmp_path / "mounts"
    root.mkdir()
    (root / "journal-pg1").symlink_to(engines.folder(KEEPER, "journal-pg1"))

    def search(user=""):
        with monkeypatch.context() as patch:
            trail_lab.search_in(root, patch)
            found = trail.Answer(factory.CLUSTER, trail.Question(START, user=user)).events()
            return [(event.node, event.text) for event in found]

    return search


def remove(engines):
    leave._delete(leave._with_node(engines.cluster, "pg4"), "pg4", lambda _text: None)


def test_trail_and_refusals_are_found_once_the_node_is_gone(engines, events):
    remove(engines)

    assert engines.files(OLD) == {}
    assert [*engines.files(KEEPER)] == ["journal-pg1"]
    assert events() == events("al") == EVENTS
    assert events("bob") == []


def test_only_the_keeper_can_read_them(engines):
    """The exporter mounts the journal too."""
    remove(engines)

    assert (engines.folder(KEEPER, "journal-pg1") / "removed").stat().st_mode & 0o077 == 0


def test_no_line_is_lost_or_doubled_wherever_the_command_is_killed(engines, events):
    for _ in engines.interruptions(partial(remove, engines)):
        remove(engines)

        assert events() == EVENTS
        assert len([*engines.folder(KEEPER, "journal-pg1").glob("removed/*")]) == 2
        assert engines.files(OLD) == {}


def test_second_node_of_the_same_name_and_what_it_had_received_are_added(engines, events):
    remove(engines)
    received = {f"removed/log-pg5-0123/{FILE}": audited(4, "inherited")}
    engines.add_volume(OLD, "log-pg4", {FILE: audited(6, "again")})
    engines.add_volume(OLD, "journal-pg4", received)
    remove(engines)

    assert events() == [*EVENTS[:2], ("pg5", "inherited"), EVENTS[2], ("pg4", "again")]


def test_copy_that_differs_deletes_nothing(engines, monkeypatch):
    before = engines.files(OLD)
    monkeypatch.setattr(removed_logs.Transfer, "_send", lambda *_: None)

    with pytest.raises(CitadelleError, match="diffère de l'original"):
        remove(engines)
    assert engines.files(OLD) == before


def test_removal_is_refused_while_the_disk_of_the_trail_is_not_mounted(engines):
    engines.unmount(OLD, DISK)

    with pytest.raises(CitadelleError, match=r"La trace d'audit de pg4 est sur /srv/logs \(srv2\)"):
        removed_logs.check(engines.cluster, "pg4")


def test_node_whose_log_disk_was_replaced_is_removed(engines, events):
    shutil.rmtree(engines.folder(OLD, "log-pg4"))
    removed_logs.check(engines.cluster, "pg4")
    remove(engines)

    assert events() == [("etcd2", "no")]


def test_removal_is_refused_without_room_for_the_trail(engines, monkeypatch):
    monkeypatch.setattr(Store, "measure_disk", lambda *_: (0, 10))

    with pytest.raises(CitadelleError, match=r"Stockage de Docker \(srv1\).*Faites de la place"):
        removed_logs.check(engines.cluster, "pg4")


@pytest.mark.parametrize(("age_days", "is_kept"), [(6, True), (8, False)])
def test_keeper_deletes_them_by_age_and_never_by_size(engines, monkeypatch, age_days, is_kept):
    """A container's journal is limited to 1 MiB here."""
    large = {f"2026-01-0{day}T000000.json": audited(1, "x" * 999) * 999 for day in (3, 4)}
    write(engines.folder(OLD, "log-pg4"), large)
    remove(engines)
    root = engines.folder(KEEPER, "journal-pg1")
    before = read(root)
    monkeypatch.setattr(clocks, "ages", lambda _, dates: dict.fromkeys(dates, age_days * 86400))
    settings = configparser.ConfigParser()
    settings["files"] = {"days": "7", "each_mib": "1"}

    Intake(root / "spool", root, {}, settings["files"], print).turn()

    logs = {name: text for name, text in read(root).items() if name.endswith(".json")}
    assert logs == (before if is_kept else {})
