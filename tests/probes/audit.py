"""Assert that the audit of a cluster is clean."""

from unittest import mock

from citadelle.audit import deviations, runner
from citadelle.model.cluster import Cluster

# These controls read the images and the git history, which the callers do not change. The tests in
# tests/security run them.
UNCHANGED = ("SE-01", "SE-06")


def assert_holds(cluster, control):
    """Assert that a control passes, or has a known limit or a deviation, even an expired one."""
    finding = control.check(cluster)
    exempted = deviations.exemptions(cluster.home.path)

    assert finding.ok or control.identifier in exempted, runner.masked(cluster, finding.seen)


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
