"""Heavy cases; those that still fail are strict expected failures (docs/charge.md)."""

import psycopg
import pytest

from citadelle.prove.mixed import clients
from citadelle.prove.mixed.databases import BATCHES
from tests.busy._operations import felt, operation

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def known(reason):
    """Only the test's own assertion is expected to fail."""
    return pytest.mark.xfail(raises=AssertionError, reason=reason)


def insert(mixed, megabytes):
    """Load so much in one statement."""
    with psycopg.connect(**mixed.parameters(BATCHES, "rw"), autocommit=True) as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS large (LIKE staging)")
        connection.execute(clients.BURST.replace("staging", "large"), [megabytes * 1000])


def only(outcome, *expected):
    """Return the verdict's failures; one that is not among the expected fails the test for good."""
    found = outcome.failures()
    if others := [failure for failure in found if not failure.startswith(expected)]:
        pytest.fail(str(others))
    return found


@known("HAProxy coupe les sessions d'un réplica en retard ; sinon, conflit avec le rejeu")
def test_report_finishes(under_load):
    """Without any fault."""
    outcome = under_load(operation("rien", lambda _: None, hold_seconds=clients.REPORT_SECONDS))
    only(outcome)
    report = felt(outcome, "report")

    assert (report.errors, report.completed > 0) == ({}, True)


def test_large_insert_leaves_no_gap(mixed, under_load):
    """The repository is healthy all along."""
    outcome = under_load(operation("insert", lambda _: insert(mixed, 3200)))

    assert outcome.failures() == []
