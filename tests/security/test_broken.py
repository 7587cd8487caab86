"""Test that audit controls can fail: break the cluster's copy and expect the control to notice."""

from __future__ import annotations

import pytest

from citadelle.audit.controls import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.base.waiting import wait_until
from citadelle.model.cluster import Cluster
from tests.security import _breaks
from tests.security._breaks import Break

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# The audit sees a reload or a recreated container within seconds.
SEEN_SECONDS = 30.0


def _failing(copy: Cluster, identifiers: tuple[str, ...]) -> set[str]:
    """Return those of the given controls that fail at this moment."""
    cluster = fresh(copy)
    wanted = [control for control in CONTROLS if control.identifier in identifiers]
    return {control.identifier for control in wanted if not control.check(cluster).ok}


def _wait_for(copy: Cluster, case: Break, wanted: set[str]) -> None:
    def missing() -> str | None:
        found = _failing(copy, case.controls)
        return None if found == wanted else f"rouges : {sorted(found)}"

    wait_until(missing, f"Rouges : {sorted(wanted)}", SEEN_SECONDS)


@pytest.mark.parametrize("case", _breaks.BREAKS, ids=lambda case: case.name)
def test_control_sees_the_broken_promise(copy: Cluster, case: Break) -> None:
    """The control must pass again after the repair, which shows that it saw this break."""
    with case.broken(copy):
        _wait_for(copy, case, set(case.controls))
    _wait_for(copy, case, set())


def test_control_sees_the_secret_in_a_log(copy: Cluster) -> None:
    """This break cannot be repaired, so the control is checked before it instead of after."""
    case = _breaks.LASTING
    assert _failing(copy, case.controls) == set()
    with case.broken(copy):
        _wait_for(copy, case, set(case.controls))


def test_red_control_names_no_secret(copy: Cluster) -> None:
    """The finding names the secret's variable, never its value."""
    secret = copy.settings.app_password.reveal()
    with _breaks.secret_in_an_environment(copy):
        (control,) = [control for control in CONTROLS if control.identifier == "SE-02"]
        found = control.check(fresh(copy))

    assert secret not in found.seen + found.command
    assert "APP_PASSWORD" in found.seen
