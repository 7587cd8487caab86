"""A cluster of its own, to which these tests give what a site already has, then take it back."""

import pytest

from tests.arena import raised


@pytest.fixture(scope="session")
def arena():
    """One for the session; each module leaves its files as it found them, and applied."""
    with raised("site") as arena:
        yield arena
