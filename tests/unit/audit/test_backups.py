"""Test the controls on backups with an old key, and with a repository that does not answer."""

from datetime import UTC, datetime, timedelta

import pytest

from citadelle.audit.controls import backups
from citadelle.backup import repository
from citadelle.base.errors import CitadelleError
from citadelle.clients import pgbackrest
from citadelle.shared.repository_layout import ROTATED_FORMAT, STANZA
from tests.unit import factory


@pytest.mark.parametrize(
    ("repository_days", "key_days", "ok", "said"),
    [
        (730, None, True, "730 j au moins"),
        (731, None, False, "731 j au moins : « invoke rotate --backup-key »"),
        (2000, 730, True, "730 j"),
        (1, 731, False, "731 j : « invoke rotate --backup-key »"),
    ],
)
def test_key_age_comes_from_its_date_or_from_the_repository(
    monkeypatch, repository_days, key_days, ok, said
):
    now = datetime.now(UTC)
    stanza = f"{now - timedelta(key_days):{ROTATED_FORMAT}}" if key_days else STANZA
    found = repository.Repository(
        (), (), now, since=now - timedelta(repository_days), stanza=stanza
    )
    monkeypatch.setattr(repository, "observe", lambda *_: found)
    monkeypatch.setattr(backups.keys, "warnings", lambda *_: ())
    (control,) = [one for one in backups.CONTROLS if one.identifier == "SA-04"]

    finding = control.check(factory.cluster())

    assert finding.ok is ok
    assert said in finding.seen


@pytest.mark.parametrize("control", backups.CONTROLS[1:], ids=lambda one: one.identifier)
def test_silent_repository_is_unverifiable(monkeypatch, control):
    def state(*_):
        raise CitadelleError("délai dépassé")

    monkeypatch.setattr(pgbackrest, "state", state)
    monkeypatch.setattr(backups, "leader", lambda _: "pg1")

    with pytest.raises(CitadelleError, match="pas répondu"):
        control.check(factory.cluster())
