"""Run on the offline machine the same full verification as on the one that made the bundle."""

from __future__ import annotations

import pytest

from tests.machine import Machine
from tests.offline.conftest import TARGET

# This allows for the whole verification on a slow machine.
VERIFY_SECONDS = 5400


@pytest.mark.slow
@pytest.mark.variant
def test_verify(machine: Machine, installed: str) -> None:
    """`nox -s verify` starts its own cluster from the bundle's images."""
    done = machine.run("./bootstrap", "nox", "-s", "verify", cwd=TARGET, seconds=VERIFY_SECONDS)
    print(done.stdout)

    assert done.returncode == 0
    assert "Image de base" not in done.stdout
