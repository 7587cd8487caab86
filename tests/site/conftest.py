"""A dedicated cluster, which these tests attach to a site's infrastructure and then detach."""

import pytest

from tests.arena import raised


@pytest.fixture(scope="session")
def arena():
    """One cluster for the session. Each module restores its files and applies them again."""
    with raised("site") as arena:
        yield arena
