"""Fixtures for one sanitized PostgreSQL, outside any cluster."""

import pytest

from citadelle.lab import sandbox
from tests.sanitizers import _image, _server


@pytest.fixture(scope="session")
def standalone_image():
    """PostgreSQL's packages and the sanitized library, without Patroni."""
    # This cluster is never started. It gives the base image and the package sources of `.env`.
    cluster = sandbox.prepare("fuzzing")
    name = f"{cluster.name}/sanitized:latest"
    _image.build(cluster, "postgresql", name)
    return name


@pytest.fixture
def server(standalone_image):
    """A server for one test, which fails if it leaves a sanitizer's report."""
    with _server.running(standalone_image) as started:
        yield started
        reports = started.take_reports()
    assert not reports, reports
