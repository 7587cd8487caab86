"""A dedicated cluster, which these tests attach to a site's infrastructure and then detach."""

import pytest

from tests.arena import raised


@pytest.fixture(scope="session")
def arena():
    """One for the session; each module leaves its files as it found them, and applied."""
    with raised("site") as arena:
        yield arena
