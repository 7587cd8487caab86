"""Test what each account becomes after a restore, and what is forecast for each database."""

from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import Mock

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.databases.state import State
from citadelle.model.catalog import catalog_file
from citadelle.recovery.access import report, snapshot
from citadelle.recovery.access.comparison import NEW_ROLE, Comparison
from citadelle.recovery.access.snapshot import Snapshot, Stored
from tests.unit import factory

FILE = "databases:\n  dpi:\n  paie:\nroles:\n  paie: {login: non}\n"
SETTINGS = replace(factory.topology().settings, declared=catalog_file.parse(FILE))
OLD = replace(NEW_ROLE, verifier="old", login=True)
NEW = replace(OLD, verifier="new")
LOCKED = replace(NEW, login=False)
EMPTY = Snapshot("1", at=100, timeline=3, accounts={}, closed=(), databases={}, vanished={})


def having(closed=(), **accounts):
    return replace(EMPTY, accounts=accounts, closed=closed)


@pytest.mark.parametrize(
    ("name", "today", "old_passwords", "expected"),
    [
        pytest.param("dpi", having(dpi=NEW), False, ("new", True), id="new password"),
        pytest.param("dpi", having(dpi=NEW), True, ("old", True), id="old one asked for"),
        pytest.param("dpi", None, False, ("old", True), id="total loss"),
        pytest.param("dpi", having(dpi=LOCKED), True, ("old", False), id="locked by hand"),
        pytest.param(
            "dpi", having(["dpi"], dpi=LOCKED), False, ("new", True), id="unlocked in file"
        ),
        pytest.param("dpi", having(dpi=NEW_ROLE), False, (None, False), id="made again"),
        pytest.param("dpi", having(), False, ("old", True), id="dropped by mistake"),
        pytest.param("dpi_bis", having(), False, (None, False), id="second account dropped"),
        pytest.param("paie_bis", None, False, ("old", False), id="owner locked in file"),
        pytest.param("other", having(), True, (None, False), id="undeclared and dropped"),
        pytest.param("other", having(other=NEW), False, ("new", True), id="undeclared"),
    ],
)
def test_password_and_lock_after_a_restore(name, today, old_passwords, expected):
    change = Comparison(SETTINGS, having(**{name: OLD}), State(), today, old_passwords)
    wanted = change.wanted(name, OLD)

    assert (wanted.verifier, wanted.login) == expected


def test_restore_gives_no_power_that_a_role_has_gained_since():
    """An intruder may have given it."""
    today = having(dpi=replace(NEW, powers=["SUPERUSER"]))

    assert Comparison(SETTINGS, having(dpi=OLD), State(), today).wanted("dpi", OLD).powers == []


def test_only_a_database_known_never_to_have_existed_is_created_empty():
    today = replace(EMPTY, databases={"dpi": 7}, vanished={"app": 2})

    assert Comparison(SETTINGS, EMPTY, State(), today).absent == {"app": 2, "dpi": 3}
    assert [*Comparison(SETTINGS, EMPTY, State(), None).absent] == ["app", "dpi", "paie"]


@pytest.mark.parametrize(("instant", "expected"), [(50, EMPTY), (150, None)])
def test_reading_left_by_a_killed_restore_serves_only_for_an_earlier_instant(
    monkeypatch, instant, expected
):
    monkeypatch.setattr(snapshot, "read", Mock(side_effect=CitadelleError("arrêté")))
    monkeypatch.setattr(snapshot, "load", lambda *_: Stored(EMPTY))

    assert snapshot.latest(factory.cluster(), "pg1", instant) == expected


@pytest.mark.parametrize(
    ("day", "dpi", "paie"),
    [
        (1, "l'historique ne dit pas", "absente"),
        (3, "à cet instant", "absente"),
        (5, "à cet instant", "à cet instant"),
    ],
)
def test_forecast_claims_nothing_from_before_the_history(day, dpi, paie):
    added = {"name": "base paie", "old": "", "new": "databases.yml (0)"}
    history = [
        {"when": "2026-12-02T00:00:00+00:00", "changes": []},
        {"when": "2026-12-04T00:00:00+00:00", "changes": [added]},
    ]
    fates = dict(report.expected(SETTINGS, history, datetime(2026, 12, day, tzinfo=UTC)))

    assert dpi in fates["dpi"]
    assert paie in fates["paie"]
