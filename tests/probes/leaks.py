"""Search for planted values in all that a cluster and its commands keep or print."""

from unittest import mock

from citadelle.audit.controls import secrets
from citadelle.audit.reads import fresh
from citadelle.deploy import secret_scan
from tests import operator

TASKS = (("pgbadger", "--since", "1h"), ("trace", "--since", "1h"), ("doctor",))
# The audit's searches of the images, the engine, the processes, the logs and the reports.
SEARCHES = ("SE-01", "SE-02", "SE-03", "SE-04", "SE-05")


def places(cluster, *values):
    """Return where the values are; the audit's searches are given them in the place of secrets."""
    found = []
    for task in TASKS:
        done = operator.invoke(cluster.home, *task)
        assert done.returncode in (0, 1), done.stderr
        found += [task[0] for value in values if value in done.stdout + done.stderr]
    controls = {control.identifier: control for control in secrets.CONTROLS}
    planted = {value.encode(): f"valeur {rank}" for rank, value in enumerate(values)}
    with mock.patch.object(secret_scan, "of_cluster", return_value=planted):
        findings = [controls[identifier].check(fresh(cluster)) for identifier in SEARCHES]
    return found + [finding.seen for finding in findings if not finding.ok]
