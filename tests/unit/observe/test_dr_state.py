"""Test that the takeover record is read back, and blocks commands that would break a takeover."""

from __future__ import annotations

from pathlib import Path

import pytest

from citadelle.apply import startup
from citadelle.apply.components import teardown
from citadelle.apply.procedures import restart
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.lab import sandbox
from citadelle.lab.faults import command
from citadelle.lab.faults.catalogue import FAULTS
from citadelle.observe.operations import dr_state
from citadelle.observe.operations.dr_state import Takeover
from tests.unit import factory

TOPOLOGY = factory.topology()


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """Return a home whose remote site has taken over."""
    place = Home(tmp_path)
    Takeover("pg3", "dc1", "2026-11-28T12:00:00+00:00", 2, "au plus 3 s").save(place)
    return place


def test_saved_record_is_read_back(home: Home) -> None:
    """The next command reads the record back, with its steps."""
    known = dr_state.load(home)
    assert known is not None
    known.steps["promu"] = 4.2
    known.save(home)

    again = dr_state.load(home)
    assert again is not None
    assert (again.node, again.steps) == ("pg3", {"promu": 4.2})


def test_up_is_refused_after_a_takeover(home: Home) -> None:
    """`up` is refused, because it would start the lost site."""
    with pytest.raises(CitadelleError, match=r"dr\.failback"):
        startup.start(factory.cluster(home), Steps())


def test_create_is_refused_after_a_takeover(home: Home) -> None:
    """`create` is refused, because recreated containers would restart by themselves."""
    with pytest.raises(CitadelleError, match=r"dr\.failback"):
        startup.create(factory.cluster(home))


def test_down_is_refused_after_a_takeover(home: Home) -> None:
    """`down` is refused, because removing the containers would remove their fencing."""
    with pytest.raises(CitadelleError, match=r"dr\.failback"):
        teardown.down(factory.cluster(home))


def test_restart_is_refused_after_a_takeover(home: Home) -> None:
    """Restarting a node of the lost site is refused."""
    with pytest.raises(CitadelleError, match=r"dr\.failback"):
        restart.prepare(factory.cluster(home), "pg1")


def test_faults_are_refused_after_a_takeover(home: Home) -> None:
    """Faults are refused, because undoing one starts every stopped container."""
    with pytest.raises(CitadelleError, match=r"dr\.failback"):
        command.play(factory.cluster(home), FAULTS, 1, None)
    with pytest.raises(CitadelleError, match=r"dr\.failback"):
        command.restore(factory.cluster(home))


def test_a_removed_cluster_is_forgotten(home: Home) -> None:
    """A new cluster in the same home must start normally."""
    sandbox.remove(home)

    assert dr_state.load(home) is None
