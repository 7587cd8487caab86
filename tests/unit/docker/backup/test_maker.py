"""The maker of archives leaves only results: no restored rows, and no part of a failed dump."""

import json
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from backup.archives import maker, ordering
from backup.archives.ordering import ERROR, Order
from backup.archives.sealed_dump import DumpError, SealedDump
from backup.archives.storage import DUMP
from backup.restore.replay import RestoreError

from citadelle.shared.dumps import MANIFEST_SUFFIX, ROLES_SUFFIX
from tests.unit.fake_engines import read, write

# The period has two backups, which end at these instants.
FIRST, LAST = 10, 20
SOUND = {"damage": "", "error": False, "abandoned": False, "lsn": "0/1"}
# The keeper has yet to collect this result of an earlier order.
WAITING = {f"earlier/{DUMP}": "an archive"}


def archive(database):
    """Return the files of a database's finished archive."""
    path = f"{database}/{DUMP}"
    return {path: "encrypted", path + ROLES_SUFFIX: "encrypted", path + MANIFEST_SUFFIX: "{}"}


@pytest.fixture
def failures(tmp_path, monkeypatch):
    """Order archives of dpi and labo; return the errors to raise, by instant or by database."""
    errors = {}
    monkeypatch.setattr(ordering, "ORDERS", tmp_path / "orders.json")
    monkeypatch.setattr(ordering, "RESULTS", tmp_path / "results")
    orders = [Order(name, name, 0, 30, pitr=False)._asdict() for name in ("earlier", "dpi", "labo")]
    request = {"orders": orders, "recipients": ["key"], "citadelle": "1.6.0", "reserve": 0}
    ordering.ORDERS.write_text(json.dumps(request))
    write(ordering.RESULTS, WAITING)

    @contextmanager
    def restored(restore, *_):
        write(restore.data, {"base/table": "rows in the clear"})
        if error := errors.get(restore.plan["label"]):
            raise error
        yield

    def encrypt(_self, _argv, database, _stdin, write_block):
        write_block(b"encrypted")
        if error := errors.get(database):
            raise error

    backups = [SOUND | {"stop": stop} for stop in (FIRST, LAST)]
    monkeypatch.setattr(maker, "state", lambda: {"backups": backups})
    monkeypatch.setattr(maker.planner, "plan", lambda _known, at: {"label": at, "size": 0})
    monkeypatch.setattr(maker.selection, "narrow", lambda plan, *_: plan)
    monkeypatch.setattr(
        maker, "Restore", lambda plan, data, *_: SimpleNamespace(plan=plan, data=data)
    )
    monkeypatch.setattr(maker, "restored", restored)
    monkeypatch.setattr(SealedDump, "ask", lambda *_: "1")
    monkeypatch.setattr(SealedDump, "_encrypt", encrypt)
    monkeypatch.setattr(SealedDump, "manifest", lambda *_: {})
    return errors


def test_failed_restore_is_erased_before_the_next_backup_is_tried(failures):
    failures[FIRST] = RestoreError("un fichier manque")

    maker.work("postgres")

    assert read(ordering.RESULTS) == WAITING | archive("dpi") | archive("labo")


@pytest.mark.parametrize("kind", [RestoreError, OSError])
def test_orders_that_no_restore_can_serve_leave_only_their_reason(failures, kind):
    failures[FIRST] = failures[LAST] = kind("un fichier manque")

    maker.work("postgres")

    reasons = {f"{name}/{ERROR}": "un fichier manque" for name in ("dpi", "labo")}
    assert read(ordering.RESULTS) == WAITING | reasons


def test_failed_dump_is_erased_and_the_other_archive_is_kept(failures):
    failures["labo"] = DumpError("page abîmée")

    maker.work("postgres")

    assert read(ordering.RESULTS) == WAITING | archive("dpi") | {f"labo/{ERROR}": "page abîmée"}


def test_what_a_killed_maker_left_is_erased_and_never_becomes_a_result(failures):
    write(ordering.RESULTS, {"tmp/copy/pgdata/table": "rows", f"tmp/dpi/{DUMP}": "encr"})

    maker.work("postgres")

    assert read(ordering.RESULTS) == WAITING | archive("dpi") | archive("labo")
