"""Test that the data loss estimate is bounded when known, else « inconnue », never a default 0."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from citadelle.recovery.dr.assessment import parse_positions
from citadelle.recovery.dr.data_loss import UNKNOWN, ReplicaProgress, compute_bound

NOON = datetime(2026, 11, 28, 12, tzinfo=UTC)
LATER = NOON + timedelta(seconds=4)
HAS = ReplicaProgress(received=1000, replayed=900, last_commit=NOON)


def test_seconds_from_the_last_commit_to_the_end() -> None:
    """Any lost transaction was committed between those two times."""
    assert compute_bound(HAS, 1200, LATER).seconds == pytest.approx(4)


def test_bytes_that_are_known_to_be_missing() -> None:
    """The figure is the primary's recorded position minus what the replica received."""
    assert compute_bound(HAS, 1200, LATER).missing_bytes == 200


def test_more_received_than_noted() -> None:
    """The recorded position may be one Patroni loop old, so later writes may still be lost."""
    found = compute_bound(HAS, 900, LATER)

    assert found.missing_bytes == 0
    assert "ensuite, inconnu" in str(found)


@pytest.mark.parametrize(
    ("has", "optime"),
    [(ReplicaProgress(None, None, None), 1200), (HAS, None), (ReplicaProgress(1, 1, None), 1200)],
    ids=["rien", "sans battement", "sans transaction"],
)
def test_missing_fact_makes_the_loss_unknown(has: ReplicaProgress, optime: int | None) -> None:
    """A single missing fact makes the loss unknown."""
    found = compute_bound(has, optime, LATER)

    assert not found.known
    assert UNKNOWN in str(found)


def test_site_that_nobody_saw_stop_has_no_bound() -> None:
    """The site may still be writing, so the time elapsed so far is not an upper bound."""
    found = compute_bound(HAS, 1200, LATER, ended=False)

    assert not found.known
    assert str(found).startswith(f"{UNKNOWN}, aucun arrêt constaté (au plus 4,0 s")


def test_commits_later_than_the_end() -> None:
    """Clock skew must not give a negative duration."""
    assert compute_bound(HAS, 1200, NOON - timedelta(seconds=1)).seconds == 0


def test_positions_as_postgresql_prints_them() -> None:
    """A replica that restarted alone has received nothing since, but has what it replayed."""
    assert parse_positions("", "900", "1764331200.5") == ReplicaProgress(
        900, 900, datetime.fromtimestamp(1764331200.5, UTC)
    )
    assert parse_positions("", "", "") == ReplicaProgress(None, None, None)
