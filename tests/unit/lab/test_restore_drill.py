"""Test that a restore drill counts a gap as data loss, but not an end that is not yet archived."""

from __future__ import annotations

from citadelle.lab import restore_drill
from citadelle.lab.load.ledger import Entry


def test_gap_is_a_loss_but_unarchived_last_writes_are_not() -> None:
    """Timestamps play no part, and none of the second client's writes is archived yet."""
    sent = [Entry(1, client, n, at=0) for client, n in ((1, 1), (1, 2), (1, 3), (1, 4), (2, 1))]

    assert list(restore_drill._missing(sent, {(1, 1), (1, 2), (1, 3)})) == []
    assert "1 écriture" in " ".join(restore_drill._missing(sent, {(1, 1), (1, 3)}))
