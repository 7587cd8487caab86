"""Test that the operator is warned when the last restore drill is old or has failed."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from citadelle.backup import backups
from citadelle.backup.repository import Backup, Drill, Repository

NOW = datetime.now(UTC)


def repository_aged(days: int, drill: Drill | None) -> Repository:
    """Return a repository of the given age, which only has a recent backup."""
    backup = Backup("F", "full", NOW, NOW, 1, 1, 1, 1, error=False)
    return Repository((backup,), (), NOW, None, NOW - timedelta(days=days), drill)


@pytest.mark.parametrize(
    ("made", "last", "problems", "expected"),
    [
        (1, None, (), None),
        (40, None, (), "depuis 40 jours"),
        (40, 1, (), None),
        (400, 40, (), "depuis 40 jours"),
        (40, 1, ("page abîmée",), "a échoué (page abîmée)"),
    ],
)
def test_old_or_failed_drill_is_a_warning(
    made: int, last: int | None, problems: tuple[str, ...], expected: str | None
) -> None:
    """The warning comes a month after the first backup or the last drill."""
    drill = None if last is None else Drill(NOW - timedelta(days=last), problems)

    found = list(backups.drill_warnings(repository_aged(made, drill)))

    assert len(found) == (expected is not None)
    assert (expected or "") in "".join(found)
