"""Assert that the audit of a cluster is still clean after a test has changed it."""

from unittest import mock

from citadelle.audit import runner
from citadelle.model.cluster import Cluster

# These controls read the images and the git history, which the callers do not change. The tests in
# tests/security run them.
UNCHANGED = ("SE-01", "SE-06")


def assert_clean(cluster):
    """Reload the cluster's files, and assert that no control outside ``UNCHANGED`` fails."""
    areas = [
        (name, [one for one in controls if one.identifier not in UNCHANGED])
        for name, controls in runner.AREAS
    ]
    with mock.patch.object(runner, "AREAS", areas):
        found = runner.run(Cluster.load(cluster.home))
    runner.show(found)

    assert not found.failed
