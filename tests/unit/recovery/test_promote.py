"""Test what a resumed takeover remembers, and what it asks the operator to confirm again."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.observe.operations import dr_state
from citadelle.observe.operations.dr_state import Takeover
from citadelle.recovery.dr import assessment, promote, quorum
from tests.unit import factory

NOON = datetime(2026, 1, 28, 12, tzinfo=UTC)
LATER = NOON + timedelta(hours=6)
TOPOLOGY = factory.topology()


def confirmed_takeover() -> Takeover:
    """Return a takeover confirmed at noon, of a site that was seen to stop then."""
    started = NOON.isoformat()
    return Takeover("pg3", "dc1", started, 2, "au plus 3 s", since=0.0, until=NOON.timestamp())


def set_stop_time(monkeypatch: pytest.MonkeyPatch, end: datetime | None) -> None:
    """Set the time at which the lost site is reported to have stopped."""
    monkeypatch.setattr(assessment, "stop_time", lambda _topology, _nodes: end)


@pytest.mark.parametrize(("end", "expected"), [(NOON, False), (LATER, True), (None, True)])
def test_a_site_that_wrote_since_is_confirmed_again(
    monkeypatch: pytest.MonkeyPatch, end: datetime | None, *, expected: bool
) -> None:
    """The operator's confirmation did not cover the writes that the site accepted later."""
    set_stop_time(monkeypatch, end)

    assert promote._outlived(TOPOLOGY, confirmed_takeover()) is expected


@pytest.mark.parametrize(
    ("end", "said"), [(LATER, "arrêté à 2026-01-28 18:00:00 UTC"), (None, "perte sans borne")]
)
def test_loss_estimate_is_extended_once_to_the_stop_time(
    monkeypatch: pytest.MonkeyPatch, end: datetime | None, said: str
) -> None:
    """The estimate is extended only once, however often the command is run."""
    set_stop_time(monkeypatch, end)
    found = confirmed_takeover()
    for _ in range(2):
        promote._extend_loss(TOPOLOGY, found)

    assert found.foreseen.count(said) == 1
    assert found.until is not None
    assert found.until > NOON.timestamp()


def test_new_quorum_is_noted_before_it_is_made(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """A failback that assumed the old quorum to be intact would destroy the new one."""
    home = Home(tmp_path)

    def fail(*_: object) -> None:
        raise CitadelleError("tué")

    monkeypatch.setattr(quorum, "is_sole_member", lambda *_: False)
    monkeypatch.setattr(assessment, "probe_lost_site", lambda *_: ())
    monkeypatch.setattr(quorum, "recreate", fail)
    with pytest.raises(CitadelleError, match="tué"):
        promote._recreate_quorum(factory.cluster(home), confirmed_takeover(), "etcd3")

    found = dr_state.load(home)
    assert found is not None
    assert found.recreated
