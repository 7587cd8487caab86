"""Test that each audit control passes on the running cluster, or has an accepted deviation.

The controls on containers and secrets have no known deviation, and are tested in test_containers.py
and test_secrets.py.
"""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from citadelle.audit import deviations, runner
from citadelle.audit.control import Control
from citadelle.audit.controls import AREAS, containers, secrets
from citadelle.audit.deviations import Deviation
from citadelle.audit.runner import State
from citadelle.model.cluster import Cluster

ELSEWHERE = (*containers.CONTROLS, *secrets.CONTROLS)
HERE = [
    pytest.param(area, control, id=control.identifier)
    for area, controls in AREAS
    for control in controls
    if control not in ELSEWHERE
]


@pytest.fixture(scope="module")
def accepted() -> dict[str, Deviation]:
    """The reviewed deviations."""
    return deviations.load()


@pytest.mark.parametrize(("area", "control"), HERE)
def test_control_conforms_or_has_a_current_deviation(
    audited: Cluster, accepted: dict[str, Deviation], area: str, control: Control
) -> None:
    verdict = runner.run_control(area, control, audited, accepted, datetime.now(UTC).date())
    assert verdict.state in (State.CONFORMING, State.JUSTIFIED), verdict.seen
