"""Test what can be restored, and what an operator is told when something cannot."""

from __future__ import annotations

from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import Mock

import pytest

from citadelle.backup import backups
from citadelle.backup import repository as repository_
from citadelle.backup.repository import Repository
from citadelle.base.errors import CitadelleError
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.recovery.restore import target
from tests.unit import factory

TOPOLOGY = factory.topology()
START = datetime(2026, 12, 17, 1, 0, tzinfo=UTC)


def at(minutes: float) -> datetime:
    """Return a moment after START."""
    return START + timedelta(minutes=minutes)


def backup(stop: float, first: int) -> dict[str, Any]:
    """Return a backup as the repository reports it."""
    seconds = at(stop).timestamp()
    numbers = {"size": 1, "stored": 1, "first": first, "last": first}
    return {
        "label": "F",
        "type": "full",
        "start": seconds,
        "stop": seconds,
        "error": False,
    } | numbers


def repository(*rows: dict[str, Any], gaps: int = 0, failed: float = 0) -> Repository:
    """Return a repository with an hour of archives, and optionally a gap after ten minutes."""
    hole = {"last": 12, "next": 15, "missing": 2, "since": at(10).timestamp()}
    found = {"backups": list(rows), "gaps": [hole] * gaps, "archived": at(60).timestamp()}
    found |= {"since": None, "drill": None}
    return repository_.read(found, at(failed).timestamp())


def spans(found: Repository) -> list[tuple[datetime, datetime]]:
    """Return the periods that can be restored."""
    return [(span.start, span.end) for span in found.spans()]


def test_everything_since_the_first_backup() -> None:
    """Backups joined by continuous WAL form a single period."""
    assert spans(repository(backup(1, 10), backup(20, 16))) == [(at(1), at(60))]


def test_wal_gap_ends_the_restorable_period() -> None:
    """Nothing can be restored between the gap and the next backup."""
    found = repository(backup(1, 10), backup(20, 16), gaps=1)

    assert spans(found) == [(at(1), at(10)), (at(20), at(60))]


@pytest.mark.parametrize(
    ("minutes", "expected"),
    [
        (0, "au plus près après, le 17/12/2026 02:01:00"),
        (15, "avant, le 17/12/2026 02:10:00 ; au plus près après, le 17/12/2026 02:20:00"),
        (90, "au plus près avant, le 17/12/2026 03:00:00"),
    ],
)
def test_unreachable_moment_is_refused_with_the_nearest(minutes: float, expected: str) -> None:
    """The times are shown in the time zone of .env."""
    found = repository(backup(1, 10), backup(20, 16), gaps=1)

    with pytest.raises(CitadelleError, match=expected):
        repository_.refuse_unreachable(found, at(minutes), TOPOLOGY.settings)


def test_data_of_another_major_version_are_refused() -> None:
    target.refuse_version({"version": "18"}, ["18"], "conseil")
    with pytest.raises(CitadelleError, match="PostgreSQL 17 : conseil"):
        target.refuse_version({"version": "17"}, ["18"], "conseil")


@pytest.mark.parametrize(
    ("found", "expected"),
    [
        (None, "ne dit pas ce qu'il garde"),
        (repository(backup(1, 10) | {"damage": "x"}, gaps=1), "la sauvegarde F est abîmée (x)"),
        (repository(), "aucune sauvegarde"),
        (repository(backup(1, 10), failed=61), "ne reçoit plus rien depuis"),
        (repository(backup(1, 10), gaps=1), "rien de plus récent ne se restaure"),
        (repository(backup(1, 10), backup(20, 16), gaps=1), "rien ne se restaure entre le"),
        (repository(backup(-60 * 24 * 3, 10)), "dernière sauvegarde il y a 3 jours"),
    ],
)
def test_what_cannot_be_restored_is_told(found: Repository | None, expected: str) -> None:
    (told,) = backups.warnings(TOPOLOGY, found, at(61))

    assert expected in told


def test_good_repository_is_silent() -> None:
    assert list(backups.warnings(TOPOLOGY, repository(backup(1, 10)), at(61))) == []


@pytest.mark.parametrize(("wanted", "refused"), [(40, False), (50, True), (None, False)])
def test_moment_whose_wal_still_waits(
    certified_cluster: Cluster, monkeypatch: pytest.MonkeyPatch, wanted: float | None, refused: bool
) -> None:
    """When archiving lags, the restore would silently return older data."""
    waiting, late = at(46).timestamp(), Mock(side_effect=CitadelleError("toujours pas"))
    monkeypatch.setattr(Patroni, "leader", lambda _: "pg1")
    monkeypatch.setattr(backups, "flush", late)
    monkeypatch.setattr(postgres, "run_sql", lambda *_: f"{waiting}\n")
    moment = None if wanted is None else at(wanted)

    with pytest.raises(CitadelleError, match="n'a pas tout") if refused else nullcontext():
        # PostgreSQL switches segments a minute after the first write into one.
        target.archive_pending_wal(certified_cluster, moment)
