"""Make the conditions of `doctor` on one PostgreSQL, and see that the printed SQL removes them.

Thresholds of time and size are lowered. test_remedies.py has the remedies that need a cluster.
"""

import re
import shlex

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing.quoting import identifier
from citadelle.observe import (
    activity,
    doctor_connections,
    doctor_databases,
    doctor_schema,
    doctor_sequences,
    doctor_vacuum,
    notify_queue,
)
from citadelle.shared import thresholds
from citadelle.shared.thresholds import Threshold
from tests.databases._remedies import advised, commands, cure, run
from tests.databases._server import BASE, Server, until

TABLE = "CREATE TABLE t (n int, note text); INSERT INTO t VALUES (1), (2); CREATE INDEX i ON t (n);"
PARTITIONS = """
CREATE TABLE p (n int NOT NULL) PARTITION BY LIST (n);
CREATE TABLE p1 PARTITION OF p FOR VALUES IN (1); CREATE TABLE p2 PARTITION OF p FOR VALUES IN (2);
"""
INDEXES = """
SELECT indexrelid::regclass, indisvalid FROM pg_index WHERE indrelid >= 16384 ORDER BY indrelid
"""
READER, WRITER = "BEGIN; TABLE public.t", "BEGIN; UPDATE public.t SET n = n"
TRANSACTIONS = "SELECT pg_current_xact_id();" * 200
NOTIFY = "SELECT pg_notify('c', repeat('x', 7900));"


def interrupt(server, statement, obstacle, rule):
    """End a statement while it waits; as long as it runs, the rule must leave it alone."""
    holder = server.hold(obstacle)
    working = server.hold(statement, "virtualxid")
    assert advised(server, rule) == []
    server.end(working, holder)


@pytest.fixture
def standby(server, monkeypatch):
    monkeypatch.setattr(thresholds, "HELD_XID_AGE", Threshold(warning=100))
    found = Server(server.name, 5434)
    found.sh("pg_basebackup -D $PGDATA -p 5433 -c fast -N -R -C -S pg2")
    found.start()
    until(lambda: server.sql("SELECT xmin FROM pg_replication_slots"))
    yield found
    found.sh("pg_ctl stop || true; rm -r $PGDATA")


@pytest.mark.usefixtures("standby")
@pytest.mark.parametrize(("choice", "rows"), [(0, "0"), (1, "2")])
def test_prepared_transaction_is_blamed_and_not_the_standby(server, choice, rows):
    server.as_owner(TABLE)
    server.as_owner("BEGIN; DELETE FROM t; PREPARE TRANSACTION 'l''oubli'")
    server.sql(TRANSACTIONS)
    until(
        lambda: server.sql(
            "SELECT 1 FROM pg_replication_slots, pg_prepared_xacts WHERE xmin = transaction"
        )
    )

    assert advised(server, doctor_vacuum.feedback) == []
    seen = cure(server, doctor_vacuum.prepared, choice)
    assert f"Base {BASE} : la transaction préparée 'l''oubli', de owner, attend depuis" in seen
    assert server.as_owner("SELECT count(*) FROM t") == rows


def test_recent_prepared_transaction_is_named_only_if_it_blocks(server, monkeypatch):
    monkeypatch.setattr(thresholds, "LOCK_WAIT_SECONDS", Threshold(warning=0))
    server.as_owner(f"{TABLE} {WRITER}; PREPARE TRANSACTION 'a'; BEGIN; PREPARE TRANSACTION 'b'")
    server.hold(WRITER, "transactionid")

    assert "'b'" not in cure(server, doctor_vacuum.prepared, 1)
    server.sql("ROLLBACK PREPARED 'b'")


def test_report_on_a_standby_is_the_first_session_of_top(server, standby):
    report = standby.hold("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
    server.sql(TRANSACTIONS)
    [advice] = advised(server, doctor_vacuum.feedback)

    assert "la plus vieille transaction" in advice.remedy
    assert activity.sessions(standby, "pg2")[0].pid == report
    standby.end(report)
    until(lambda: not advised(server, doctor_vacuum.feedback))


def test_abandoned_standby_stops_holding_back_vacuum(server, standby):
    standby.stop()
    server.sql(TRANSACTIONS)

    assert "pg2 retient VACUUM" in cure(server, doctor_vacuum.feedback)


@pytest.mark.parametrize(("obstacle", "suffix"), [(WRITER, "_ccnew"), (READER, "_ccold")])
def test_leftovers_of_reindex_are_dropped(server, obstacle, suffix):
    server.as_owner(TABLE)
    before = server.sql(INDEXES)
    interrupt(server, "REINDEX TABLE CONCURRENTLY public.t", obstacle, doctor_schema.indexes)

    seen = cure(server, doctor_schema.indexes)
    assert f"public.i{suffix}" in seen
    assert "pg_toast." in seen
    assert server.sql(INDEXES) == before


@pytest.mark.parametrize(
    ("statement", "choice", "left"),
    [
        ("CREATE UNIQUE INDEX CONCURRENTLY j ON public.t (n)", 0, 3),
        ("CREATE INDEX CONCURRENTLY only_named_ccnew ON public.t (note)", 0, 3),
        ("DROP INDEX CONCURRENTLY public.i", 1, 1),
    ],
)
def test_interrupted_creation_or_drop_of_an_index_is_finished(server, statement, choice, left):
    server.as_owner(TABLE)
    interrupt(server, statement, WRITER, doctor_schema.indexes)

    cure(server, doctor_schema.indexes, choice)
    assert server.sql(INDEXES).count("|t") == left


@pytest.mark.parametrize(
    "statement", ['CREATE INDEX "I x" ON ONLY p (n)', "ALTER TABLE ONLY p ADD PRIMARY KEY (n)"]
)
def test_partitioned_index_is_completed(server, statement):
    server.as_owner(PARTITIONS + statement)

    assert advised(server, doctor_schema.indexes) == []
    cure(server, doctor_schema.partitioned_indexes)
    assert server.sql(INDEXES).count("|t") == 3


def test_interrupted_detachment_is_finished(server):
    server.as_owner(PARTITIONS)
    statement = "ALTER TABLE public.p DETACH PARTITION public.p1 CONCURRENTLY"
    interrupt(server, statement, "BEGIN; TABLE public.p", doctor_schema.detachments)

    assert "public.p1" in cure(server, doctor_schema.detachments)


@pytest.mark.parametrize(
    ("listening", "pages"),
    [("LISTEN c; BEGIN", 30), ("LISTEN c; BEGIN; SELECT 1/0", 30), ("LISTEN c", 60)],
)
def test_listener_is_named_before_the_queue_is_full(server, listening, pages):
    """It is in a transaction, in a failed one, or does not read its socket."""
    listener = server.hold(listening)
    server.sql(NOTIFY * pages)

    assert f"processus {listener} " in notify_queue.warnings(server, "pg1")[0]
    assert f"processus {listener} " in cure(server, doctor_vacuum.notifications)
    assert notify_queue.warnings(server, "pg1") == []


def test_no_session_is_to_be_ended_until_the_listener_is_known(server):
    innocent, listener = server.hold("BEGIN"), server.hold("LISTEN c; BEGIN")
    server.sql(NOTIFY * 30)
    [advice] = advised(server, doctor_vacuum.notifications)
    assert f"processus {listener} " in advice.text
    assert commands(advice) == []

    with pytest.raises(CitadelleError, match="too many notifications"):
        server.sql(NOTIFY * 200)
    assert f"processus {innocent} " not in cure(server, doctor_vacuum.notifications)
    server.sql(NOTIFY)


@pytest.mark.parametrize(
    ("rule", "threshold"),
    [
        (doctor_vacuum.transactions, "TRANSACTION_SECONDS"),
        (doctor_connections.idle_transactions, "CONNECTIONS_PERCENT"),
    ],
)
def test_forgotten_transaction_is_ended(server, monkeypatch, rule, threshold):
    monkeypatch.setattr(thresholds, threshold, Threshold(warning=0))
    server.as_owner(TABLE)
    forgotten = server.hold(WRITER)
    server.hold("DELETE FROM public.t", "transactionid")

    cure(server, rule)
    assert str(forgotten) not in server.sql("SELECT pid FROM pg_stat_activity").split()


def test_locked_catalog_is_released(server):
    server.hold("BEGIN; LOCK pg_class")

    assert "lock timeout" in cure(server, doctor_databases.unexamined)


def test_closed_database_is_opened_to_the_superuser_only(server):
    server.sql(f"ALTER DATABASE {identifier(BASE)} ALLOW_CONNECTIONS false", "postgres")

    cure(server, doctor_databases.unexamined)
    with pytest.raises(CitadelleError, match="too many connections"):
        run(server, f"--base {shlex.quote(BASE)} --command SELECT")


def test_old_databases_are_frozen(server, monkeypatch):
    """Only autovacuum can enter template0, so it gets no command."""
    monkeypatch.setitem(
        doctor_vacuum.AGES, "age", ("transactions", Threshold(warning=150), "toute écriture")
    )
    server.sql(TRANSACTIONS)

    assert BASE in cure(server, lambda facts: filter(commands, doctor_vacuum.wraparound(facts)))


@pytest.mark.parametrize(("limit", "words"), [(-1, "personne ne le lit"), (0, "a perdu")])
def test_abandoned_slot_is_dropped(server, monkeypatch, limit, words):
    monkeypatch.setattr(thresholds, "SLOT_WAL_BYTES", Threshold(warning=1))
    server.sql(f"ALTER SYSTEM SET max_slot_wal_keep_size = {limit}; SELECT pg_reload_conf()")
    server.sql("SELECT pg_create_physical_replication_slot('oubli', true)")
    server.sql("SELECT pg_switch_wal(); CHECKPOINT;" * 2)
    server.sql("ALTER SYSTEM RESET ALL; SELECT pg_reload_conf()")

    assert words in cure(server, doctor_vacuum.slots)


@pytest.mark.parametrize(
    ("rule", "statement", "words"),
    [
        (doctor_vacuum.tables, 'CREATE TABLE "T" AS SELECT generate_series(1, 20000)', "jamais"),
        (
            doctor_vacuum.tables,
            "CREATE TABLE t AS SELECT generate_series(1, 60000); DELETE FROM t",
            "mortes",
        ),
        (
            doctor_sequences.exhausted_sequences,
            "CREATE TABLE t (n serial); SELECT setval('t_n_seq', 2e9::int)",
            "t.n",
        ),
        (
            doctor_sequences.exhausted_sequences,
            "CREATE TABLE t (n int GENERATED ALWAYS AS IDENTITY); "
            "SELECT setval('t_n_seq', 2e9::int)",
            "t.n",
        ),
        (
            doctor_sequences.exhausted_sequences,
            "CREATE SEQUENCE s MAXVALUE 100; SELECT setval('s', 90)",
            "90 %",
        ),
        (
            doctor_sequences.exhausted_sequences,
            "CREATE SEQUENCE s INCREMENT -1 MINVALUE -100; SELECT setval('s', -90)",
            "90 %",
        ),
        (
            doctor_connections.serializable,
            "ALTER ROLE owner SET default_transaction_isolation = serializable",
            "Rôle owner",
        ),
        (
            doctor_connections.serializable,
            f"ALTER DATABASE {identifier(BASE)} SET default_transaction_isolation = serializable",
            "Tous les rôles",
        ),
    ],
)
def test_neglect_is_mended(server, rule, statement, words):
    server.as_owner(statement)

    assert words in cure(server, rule)


def test_advised_number_of_connections_is_enough(server):
    def crowd():
        server.sh(r"for n in $(seq 17); do psql -c '\! sleep 300' > /dev/null 2>&1 & done")
        until(lambda: server.sql("SELECT count(datid) > 17 FROM pg_stat_activity") == "t")
        found = advised(server, doctor_connections.connections)
        server.stop()
        return found

    [advice] = crowd()
    server.start("-N " + re.search(r"PG_MAX_CONNECTIONS=(\d+)", advice.remedy)[1])
    left = crowd()
    server.start()

    assert left == []


def test_extension_is_named_while_it_is_behind(server):
    server.sql("CREATE EXTENSION pg_trgm SCHEMA public VERSION '1.4'")

    [advice] = advised(server, doctor_schema.extensions)
    assert advice.remedy == f"« invoke db.extension pg_trgm --base {shlex.quote(BASE)} --update »"
    server.sql("ALTER EXTENSION pg_trgm UPDATE")
    assert advised(server, doctor_schema.extensions) == []
