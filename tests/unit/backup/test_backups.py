"""Test what can be restored, and what an operator is told when something cannot."""

from __future__ import annotations

import re
from contextlib import nullcontext
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace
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
from tests.unit import factory, repository_states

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
        "version": "17",
        "stanza": "main",
        "damage": "",
        "abandoned": False,
        "reaches": None,
    } | numbers


def repository(
    *rows: dict[str, Any], gaps: int = 0, failed: float = 0, segment: str | None = "0D"
) -> Repository:
    """Return a repository with an hour of archives, and optionally a gap after ten minutes."""
    hole = {"last": 12, "next": 15, "segment": segment, "since": at(10).timestamp()}
    found = repository_states.state(
        backups=list(rows), gaps=[hole] * gaps, archived=at(60).timestamp()
    )
    return repository_.read(found, at(failed).timestamp())


def spans(found: Repository) -> list[tuple[datetime, datetime]]:
    """Return the periods that can be restored."""
    return [(span.start, span.end) for span in found.spans()]


def test_everything_since_the_first_backup() -> None:
    """Backups joined by continuous WAL form a single period."""
    assert spans(repository(backup(1, 10), backup(20, 16))) == [(at(1), at(60))]


def test_period_ends_with_its_last_commit_and_not_when_its_wal_arrived() -> None:
    first = backup(1, 10) | {"reaches": at(4).timestamp()}
    second = backup(20, 16) | {"reaches": at(30).timestamp()}

    assert spans(repository(first, second, gaps=1)) == [(at(1), at(4)), (at(20), at(30))]


def test_backup_dated_in_the_future_makes_no_gap() -> None:
    found = repository(backup(1, 10), backup(140, 16) | {"reaches": at(50).timestamp()})

    assert spans(found) == [(at(1), at(50))]


def observed(monkeypatch: pytest.MonkeyPatch, own: float, primary: float) -> Repository:
    """Observe a repository and a primary with these skews; WAL has followed a failure."""
    now = datetime.now(UTC).timestamp()
    row = backup(1, 10) | {"stop": now + primary - 630}
    state = repository_states.state(backups=[row], archived=now + own - 330, clock=now + own)
    monkeypatch.setattr(repository_.pgbackrest, "state", lambda *_: state)
    answer = f"{now + primary} {now + primary - 400}\n"
    monkeypatch.setattr(repository_.postgres, "run_sql", lambda *_, **__: answer)
    monkeypatch.setattr(repository_, "time", SimpleNamespace(time=lambda: now))
    found = repository_.observe(TOPOLOGY, "pg1")
    assert found
    return found


@pytest.mark.parametrize(
    ("own", "primary", "expected"),
    [
        (5, -5, []),
        (30 * 86400, 0, ["l'horloge de backup1 avance de 30 jours"]),
        (-86400, 0, ["l'horloge de backup1 retarde de 24 h 00 min"]),
        (0, 7200, ["l'horloge de pg1 avance de 2 h 00 min"]),
    ],
)
def test_skew_is_named_and_changes_no_age(
    monkeypatch: pytest.MonkeyPatch, own: float, primary: float, expected: list[str]
) -> None:
    found = observed(monkeypatch, own, primary)
    warnings = [line for line in backups.warnings(TOPOLOGY, found) if "centre" not in line]

    assert [line.partition(" sur ")[0] for line in warnings] == expected
    assert re.search("il y a 1. min .*, dernier WAL archivé il y a . min", backups.summary(found))


def test_date_in_the_future_is_not_a_negative_age() -> None:
    row = backup(1, 10) | {"stop": datetime.now(UTC).timestamp() + 365 * 86400}

    assert "à une date future, dans 365 jours" in backups.summary(repository(row))


def test_wal_gap_ends_the_restorable_period() -> None:
    """Nothing can be restored between the gap and the next backup."""
    found = repository(backup(1, 10), backup(20, 16), gaps=1)

    assert spans(found) == [(at(1), at(10)), (at(20), at(60))]
    [warning] = backups.gap_warnings(found, TOPOLOGY.settings)
    assert "entre le 17/12/2026 02:10:00 et le 17/12/2026 02:20:00" in warning


def test_change_of_major_version_is_a_problem_only_until_its_first_backup():
    waiting = repository(backup(1, 10), gaps=1, segment=None)
    saved = repository(backup(1, 10), backup(20, 16), gaps=1, segment=None)

    [warning] = backups.gap_warnings(waiting, TOPOLOGY.settings)
    assert "avant la prochaine sauvegarde" in warning
    assert list(backups.gap_warnings(saved, TOPOLOGY.settings)) == []
    assert spans(saved) == [(at(1), at(10)), (at(20), at(60))]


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
