"""The loads that run during a fault must write, and must leave the poolers in time."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from citadelle.apply.nodes import node_restart
from citadelle.base.errors import CitadelleError
from citadelle.lab.faults import loads, run
from citadelle.lab.load.ledger import Ledger
from citadelle.lab.load.load import Load
from citadelle.lab.load.load_plan import LoadPlan
from tests.unit import factory


@pytest.mark.parametrize(
    ("pooled", "direct", "unheard"),
    [(0, 0, ["pooler", "direct"]), (0, 1, ["pooler"]), (1, 0, ["direct"]), (1, 1, [])],
)
def test_loads_that_do_not_write_yet(
    tmp_path: Path, pooled: int, direct: int, unheard: list[str]
) -> None:
    """Each load is checked separately, since they use different endpoints."""
    sides = [Load(LoadPlan(threads=1), Ledger(tmp_path, 1)) for _ in range(2)]
    for load, writes in zip(sides, (pooled, direct), strict=True):
        load.recorder.acknowledged = writes
        load.ledger.close()

    assert loads.Loads(*sides).unheard() == unheard


def test_pooled_clients_leave_within_a_drain() -> None:
    """docs/changements.md requires this of applications that want no error during a roll."""
    assert loads.LIFETIME_SECONDS < node_restart.DRAIN_SECONDS


def test_strict_pooling_is_refused() -> None:
    """With strict pooling the probes cannot bypass the poolers, so they would prove nothing."""
    with pytest.raises(CitadelleError, match="POOLING=strict"):
        run.require(factory.topology(POOLING="strict"))


def test_load_is_unheard_until_it_writes_again() -> None:
    pooled = SimpleNamespace(recorder=SimpleNamespace(acknowledged=40))
    direct = SimpleNamespace(recorder=SimpleNamespace(acknowledged=40))
    both = loads.Loads(pooled, direct)
    before = both.acknowledged()
    direct.recorder.acknowledged += 1

    assert (both.unheard(), both.unheard(before)) == ([], ["pooler"])
