"""Test that a restore drill counts a gap as data loss, but not an end that is not yet archived."""

from __future__ import annotations

from contextlib import nullcontext
from datetime import UTC, datetime
from unittest.mock import Mock
from uuid import uuid4

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine
from citadelle.lab import restore_drill
from citadelle.lab.load.ledger import Entry
from citadelle.recovery.restore import target
from tests.unit.factory import CLUSTER


def test_gap_is_a_loss_but_unarchived_last_writes_are_not() -> None:
    """Timestamps play no part, and none of the second client's writes is archived yet."""
    sent = [Entry(1, client, n, at=0) for client, n in ((1, 1), (1, 2), (1, 3), (1, 4), (2, 1))]

    assert list(restore_drill._missing(sent, {(1, 1), (1, 2), (1, 3)})) == []
    assert "1 écriture" in " ".join(restore_drill._missing(sent, {(1, 1), (1, 3)}))


@pytest.mark.parametrize(
    ("acknowledged", "restored", "problem"),
    [
        (3, {(0, 1), (0, 2)}, ""),
        (3, set(), "aucune écriture de l'essai n'est revenue, sur 3 acquittées"),
        (3, {(1, 9)}, "aucune écriture de l'essai n'est revenue, sur 3 acquittées"),
        (0, set(), "aucune écriture de l'essai n'est revenue, sur 0 acquittée"),
    ],
)
def test_drill_fails_unless_it_finds_some_of_its_writes(
    monkeypatch: pytest.MonkeyPatch, acknowledged: int, restored: set[tuple[int, int]], problem: str
) -> None:
    """The copy is sound, and its last transaction is recent, but may be another client's."""
    now = datetime.now(UTC)
    copy = Mock(cluster=CLUSTER, last_write=lambda: now, sql=lambda _: "1000")
    monkeypatch.setattr(target, "plan", Mock())
    monkeypatch.setattr(engine, "execute", Mock(return_value="[]"))
    monkeypatch.setattr(restore_drill, "rows", lambda *_: restored)
    entries = [Entry(1, 0, n + 1, at=0) for n in range(acknowledged)]
    drill = restore_drill.Drill(now, acknowledged)

    restore_drill._restore(copy, restore_drill.Written(uuid4(), now, entries, {}), drill, Steps())

    assert len(drill.problems) == (1 if problem else 0)
    assert all(found.startswith(problem) for found in drill.problems)


def test_drill_stops_if_no_write_is_acknowledged(monkeypatch: pytest.MonkeyPatch) -> None:
    """The backups are then not at fault, so no failed drill must be recorded against them."""
    load = Mock(recorder=Mock(acknowledged=0))
    monkeypatch.setattr(restore_drill, "running", lambda *_, **__: nullcontext(load))
    monkeypatch.setattr(restore_drill, "FIRST_WRITE_SECONDS", 0.0)

    with pytest.raises(CitadelleError, match="aucune écriture acquittée"):
        restore_drill._write(CLUSTER, Steps(), 0.0)
