"""Test that each audit control passes on the running cluster, unless it is exempted.

The controls on containers and secrets are tested in test_containers.py and test_secrets.py.
"""

from __future__ import annotations

import pytest

from citadelle.audit.control import Control
from citadelle.audit.controls import CONTROLS, containers, secrets
from citadelle.model.cluster import Cluster
from tests.probes import audit

ELSEWHERE = (*containers.CONTROLS, *secrets.CONTROLS)
HERE = [control for control in CONTROLS if control not in ELSEWHERE]


@pytest.mark.parametrize("control", HERE, ids=lambda control: control.identifier)
def test_control_conforms_or_is_exempted(audited: Cluster, control: Control) -> None:
    audit.assert_holds(audited, control)
