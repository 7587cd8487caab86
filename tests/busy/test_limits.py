"""Heavy loads and faults under the mixed workload."""

import psycopg
import pytest

from citadelle.lab.faults import proofs
from citadelle.lab.faults.catalogue import named, pressure
from citadelle.lab.load import mixed_workload
from citadelle.lab.load.mixed_databases import BATCHES
from tests.busy._operations import asserted_by_the_test, client_report, operation

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def insert(mixed, megabytes):
    """Insert this many megabytes in one statement."""
    with psycopg.connect(**mixed.parameters(BATCHES, "rw"), autocommit=True) as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS large (LIKE staging)")
        connection.execute(mixed_workload.BURST.replace("staging", "large"), [megabytes * 1000])


def test_report_finishes(under_load):
    """Without any fault, a long query on a replica finishes without an error."""
    outcome = under_load(
        operation(
            "rien", lambda _: None, asserted_by_the_test, hold_seconds=mixed_workload.REPORT_SECONDS
        )
    )
    report = client_report(outcome, "report")

    assert outcome.failures() == []
    assert (report.errors, report.completed > 0) == ({}, True)


def test_large_insert_leaves_no_gap(mixed, under_load):
    """The repository stays available throughout, so no WAL segment may be dropped."""
    proof = proofs.wal_written(3 * 10**9)
    outcome = under_load(operation("insert", lambda _: insert(mixed, 3200), proof))

    assert outcome.failures() == []
    assert [error for error in client_report(outcome, "report").errors if "requête" in error] == []


@pytest.mark.parametrize(
    "fault",
    [
        *named("processeur-affame", "replica-sourd", "rapport-bloquant", "lecteur-fige"),
        *(
            pytest.param(fault, marks=pytest.mark.variant)
            for fault in (*pressure.FAULTS, *named("pod-tue-apres-chargement"))
            if fault.name != "processeur-affame"
        ),
    ],
    ids=lambda fault: fault.name,
)
def test_fault(under_load, fault):
    """A failover happens only if the fault requires one, and the old primary then rejoins."""
    assert under_load(fault).failures() == []
