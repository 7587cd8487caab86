"""Make queues of lock waits on one PostgreSQL; CITADELLE_PG_IMAGE spares the cluster."""

import pytest

from citadelle.model.finding import Severity
from citadelle.observe import doctor_locks
from citadelle.shared import thresholds
from citadelle.shared.thresholds import Threshold
from tests.databases._remedies import advised, commands, cure, run
from tests.databases._server import until

TABLE = "CREATE TABLE t (n int); INSERT INTO t VALUES (1)"
REPORT = "BEGIN; TABLE public.t"
ALTER = "ALTER TABLE public.t ADD note text DEFAULT 'Durand'"
WRITER = "BEGIN; UPDATE public.t SET n = n"


@pytest.fixture(autouse=True)
def _table(server, monkeypatch):
    monkeypatch.setattr(thresholds, "LOCK_WAIT_SECONDS", Threshold(warning=0))
    server.as_owner(TABLE)


def waiting(server):
    return int(server.sql("SELECT count(*) FROM pg_locks WHERE NOT granted"))


def in_transaction(server, pid):
    query = "SELECT pid FROM pg_stat_activity WHERE state = 'idle in transaction'"
    return str(pid) in server.sql(query).split()


def test_queue_behind_an_alter_is_released_without_ending_the_report(server):
    report, alter = server.hold(REPORT), server.hold(ALTER, "relation")
    for _ in range(8):
        server.hold("TABLE public.t", "relation")
    [advice] = advised(server, doctor_locks.blockers)

    assert advice.severity == Severity.URGENT
    assert f"le processus {report} " in advice.text
    assert "retient 9 sessions" in advice.text
    assert f"ALTER TABLE (processus {alter}," in advice.reason
    assert "libérer 8 sessions" in advice.remedy
    assert "Durand" not in str(advice)
    run(server, commands(advice)[0])
    until(lambda: waiting(server) == 0)
    assert in_transaction(server, report)


@pytest.mark.parametrize("choice", [0, 1])
def test_several_reports_and_statements_are_one_queue(server, choice):
    for _ in range(2):
        server.hold(REPORT)
    server.hold(ALTER, "relation")
    server.hold("TRUNCATE public.t", "relation")
    server.hold("TABLE public.t", "relation")

    [seen] = cure(server, doctor_locks.blockers, choice).splitlines()
    assert "avec 1 autre transaction, retient 3 sessions" in seen
    assert waiting(server) == 0


def test_cancelling_is_not_offered_when_it_would_release_nobody(server):
    server.hold("BEGIN; LOCK public.t")
    server.hold(ALTER, "relation")
    server.hold("TABLE public.t", "relation")
    [advice] = advised(server, doctor_locks.blockers)

    assert "pg_cancel_backend" not in advice.remedy
    cure(server, doctor_locks.blockers)


def test_statement_that_waits_for_a_prepared_transaction_is_cancelled(server):
    server.as_owner(f"{REPORT}; PREPARE TRANSACTION 'a'")
    try:
        server.hold(ALTER, "relation")
        server.hold("TABLE public.t", "relation")

        assert "une transaction préparée retient 2" in cure(server, doctor_locks.blockers)
    finally:
        server.sql("ROLLBACK PREPARED 'a'")


@pytest.mark.parametrize(("events", "severity"), [(1, Severity.WARNING), (3, Severity.URGENT)])
def test_whole_queue_for_a_row_is_counted(server, events, severity):
    server.hold(WRITER)
    for event in ("transactionid", "tuple", "tuple")[:events]:
        server.hold("DELETE FROM public.t", event)
    [advice] = advised(server, doctor_locks.blockers)

    assert advice.severity == severity
    assert f"retient {events} session" in cure(server, doctor_locks.blockers)


def test_workers_that_wait_for_an_advisory_lock_are_no_emergency(server):
    for event in ("ClientRead", "advisory", "advisory"):
        server.hold("SELECT pg_advisory_lock(1)", event)

    assert [one.severity for one in advised(server, doctor_locks.blockers)] == [Severity.WARNING]
