"""Assert that the audit of a cluster is clean."""

from datetime import date
from unittest import mock

from citadelle.audit import deviations, runner
from citadelle.base import files
from citadelle.deploy.images import freshness
from citadelle.model.cluster import Cluster

# These controls read the images and the git history, which the callers do not change. The tests in
# tests/security run them.
UNCHANGED = ("SE-01", "SE-06")
# These controls fail with time alone: the age of the packages, and the end of HAProxy's support.
AGEING = ("CT-22", "HA-07")


def _before_ageing():
    """Give the ``AGEING`` controls a date at which nothing is old."""
    return mock.patch.object(freshness, "today", return_value=date.min)


def accepting(*controls):
    """Return a site's file that accepts these controls and ``AGEING``, whatever the date."""
    return "".join(
        f"- {{controle: {name}, justification: Essais., relu_par: essais, le: 2000-01-01, "
        "revoir_avant: 9999-01-01, selon_la_machine: true}\n"
        for name in (*AGEING, *controls)
    )


def accept(home, *controls):
    """Write that file in the home of a disposable cluster, for a test that runs the command."""
    files.replace(home.path / deviations.FILE, accepting(*controls).encode())


def assert_holds(cluster, control):
    """Assert that a control passes, or has a known limit or a deviation, even an expired one."""
    with _before_ageing():
        finding = control.check(cluster)
    exempted = deviations.exemptions(cluster.home.path)

    assert finding.ok or control.identifier in exempted, runner.masked(cluster, finding.seen)


def assert_clean(cluster):
    """Reload the cluster's files, and assert that no control outside ``UNCHANGED`` fails."""
    areas = [
        (name, [one for one in controls if one.identifier not in UNCHANGED])
        for name, controls in runner.AREAS
    ]
    with mock.patch.object(runner, "AREAS", areas), _before_ageing():
        found = runner.run(Cluster.load(cluster.home))
    runner.show(found)

    assert not found.failed
