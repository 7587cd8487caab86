"""Assert that the audit of a cluster is still clean after a test has changed it."""

from unittest import mock

from citadelle.audit import runner
from citadelle.model.cluster import Cluster

# They read every image and git's history, which such a test leaves alone; tests/security has them.
UNCHANGED = ("SE-01", "SE-06")


def assert_clean(cluster):
    """Put every other control to it, as its files describe it now."""
    areas = [
        (name, [one for one in controls if one.identifier not in UNCHANGED])
        for name, controls in runner.AREAS
    ]
    with mock.patch.object(runner, "AREAS", areas):
        found = runner.run(Cluster.load(cluster.home))
    runner.show(found)

    assert not found.failed
