"""Test that PostgreSQL resets a pooled session however a transaction ends.

The reset is in docker/extension/reset.c. The pooler reuses the connection released last, so two
clients that take turns share one backend.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import Any

import psycopg
import pytest
from psycopg.pq import ConnStatus, ExecStatus

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.pgbouncer.conftest import Connect
from tests.pgbouncer.test_sessions import PID, TRACES, scalar, tolerate_refusal
from tests.probes import wire_client

Client = psycopg.Connection[Any]
Pair = tuple[Client, Client]
NAME = "SHOW application_name"
LOCK = "SELECT pg_try_advisory_lock(16)"
# A standby refuses these statements.
WRITES = ("CREATE TEMPORARY TABLE mine ()", "LISTEN mine")

pytestmark = [
    pytest.mark.usefixtures("needs_forgotten", "transaction_pooling"),
    pytest.mark.disposable(reason="They must be the pool's only clients."),
]


@contextlib.contextmanager
def sharing(open_session: Connect, service: str = "pooled", **second: str) -> Iterator[Pair]:
    """Yield two clients, and check afterwards that the same backend served both."""
    with open_session(service) as first, open_session(service, **second) as other:
        first.prepare_threshold = other.prepare_threshold = None
        pid = scalar(first, PID)
        yield first, other
        assert scalar(other, PID) == pid


@pytest.fixture
def pair(open_session: Connect) -> Iterator[Pair]:
    """Two clients that share one backend."""
    with sharing(open_session) as clients:
        yield clients


def _pipelined(client: Client, act: str) -> None:
    """Use libpq's pipeline, because psycopg's final Flush may take another server connection."""
    raw = client.pgconn
    raw.enter_pipeline_mode()
    for query in (act, "SELECT 1"):
        raw.send_query_params(query.encode(), None)
    raw.pipeline_sync()
    while (said := raw.get_result()) is None or said.status != ExecStatus.PIPELINE_SYNC:
        assert raw.status == ConnStatus.OK
        assert said is None or not said.error_message or b"_session" in said.error_message
    raw.exit_pipeline_mode()


def _committed_then_failed(client: Client, act: str) -> None:
    with pytest.raises(psycopg.errors.DivisionByZero):
        client.execute(f"BEGIN; {act}; COMMIT; SELECT 1 / 0".encode())


def _rolled_back(client: Client, act: str) -> None:
    with client.transaction(force_rollback=True):
        client.execute(act.encode())


WAYS: dict[str, Callable[[Client, str], object]] = {
    "simple": lambda client, act: client.execute(act.encode()),
    "prepared": lambda client, act: client.execute(act.encode(), binary=True, prepare=True),
    "pipeline": _pipelined,
    "procedure": lambda client, act: client.execute(
        f"DO $do$ BEGIN EXECUTE $act${act}$act$; COMMIT; END $do$".encode()
    ),
    "error": _committed_then_failed,
    "rollback": _rolled_back,
    "after reset": lambda client, act: client.execute(
        f"RESET ALL; SET citadelle.transaction_pool = off; {act}".encode()
    ),
}


@pytest.mark.parametrize("way", WAYS)
def test_nothing_is_inherited(pair: Pair, way: str) -> None:
    """Each kind of session state is tried with each way of ending a transaction."""
    first, other = pair
    first.prepare_threshold = 5
    inherited = []
    for act, question in TRACES.items():
        with tolerate_refusal(first):
            WAYS[way](first, act)
        inherited += [act] if scalar(other, question) else []

    assert inherited == []


def test_nothing_is_inherited_on_a_standby(open_session: Connect) -> None:
    """On a standby, the reset must work without writing anything."""
    with sharing(open_session, "pooled_ro") as (first, other):
        for act in (act for act in TRACES if act not in WRITES):
            with tolerate_refusal(first):
                first.execute(act.encode())
            assert not scalar(other, TRACES[act]), act
        first.execute("SET default_transaction_isolation = serializable")


def test_state_lasts_within_its_transaction(pair: Pair) -> None:
    """LISTEN is left out, because it takes effect only at commit."""
    first, _ = pair
    for act in TRACES.keys() - {"LISTEN mine"}:
        with first.transaction(force_rollback=True):
            first.execute(act.encode())
            assert scalar(first, TRACES[act]), act


def test_discard_all_does_not_end_the_resets(pair: Pair) -> None:
    """Client-side pools send DISCARD ALL."""
    first, other = pair
    first.execute("DISCARD ALL")
    _rolled_back(first, LOCK)

    assert not scalar(other, TRACES[LOCK])


def test_sequence_value_is_not_inherited(pair: Pair, schema: str) -> None:
    """An inherited value would identify another client's row."""
    first, other = pair
    first.execute(f"CREATE TABLE {schema}.t (id int GENERATED ALWAYS AS IDENTITY)".encode())
    for question in ("SELECT lastval()", f"SELECT currval('{schema}.t_id_seq')"):
        first.execute(f"INSERT INTO {schema}.t DEFAULT VALUES".encode())
        with pytest.raises(psycopg.errors.ObjectNotInPrerequisiteState):
            scalar(other, question)


@pytest.mark.parametrize("act", ["SELECT setseed(0.5)", "SET seed = 0.5"])
def test_seed_is_not_inherited(pair: Pair, act: str) -> None:
    """The first client would know the next one's random numbers."""
    first, other = pair
    drawn = set()
    for _ in range(2):
        _rolled_back(first, act)
        drawn.add(scalar(other, "SELECT random()"))

    assert len(drawn) == 2


def test_idle_timeout_is_not_inherited(pair: Pair) -> None:
    """The timer starts before the reset, and `sharing` checks that the backend survives."""
    first, other = pair
    first.execute("SET idle_session_timeout = '10ms'")
    time.sleep(0.1)

    assert scalar(other, "SHOW idle_session_timeout") != "10ms"


def test_unnamed_statement_is_not_inherited(pair: Pair) -> None:
    """A driver that parses and binds in two transactions must not run another client's query."""
    first, other = pair
    for query in (b"SELECT 'mine'", b"SHOW work_mem", b""):
        first.pgconn.prepare(b"", query)
        said = other.pgconn.exec_prepared(b"", [])
        assert b"unnamed prepared statement does not exist" in said.error_message


def _prepared(client: Client, query: str) -> tuple[Any, ...] | None:
    client.prepare_threshold = 5
    return client.execute(query.encode(), prepare=True).fetchone()


def test_shared_statement_follows_its_table(pair: Pair, schema: str) -> None:
    """After a migration, a client that prepares the same text gets no error."""
    first, other = pair
    query = f"SELECT * FROM {schema}.t"  # noqa: S608  # a name of ours
    first.execute(f"CREATE TABLE {schema}.t AS SELECT 1 AS a".encode())
    assert _prepared(first, query) == (1,)
    other.execute(f"ALTER TABLE {schema}.t ADD b text DEFAULT 'new'".encode())

    assert _prepared(other, query) == (1, "new")


def test_new_client_gets_the_new_parameter_type(pair: Pair, schema: str) -> None:
    """The server connection already has the statement prepared with the former type."""
    first, other = pair
    first.prepare_threshold = other.prepare_threshold = 5
    query = f"SELECT count(*) FROM {schema}.t WHERE a = %s".encode()  # noqa: S608  # a name of ours
    first.execute(f"CREATE TABLE {schema}.t (a int)".encode())
    first.execute(query, ["1"], prepare=True)
    first.pgconn.exec_(f"ALTER TABLE {schema}.t ALTER a TYPE text".encode())

    assert other.execute(query, ["one"], prepare=True).fetchone() == (0,)


def test_shared_statement_takes_each_client_s_settings(pair: Pair) -> None:
    """A constant is computed when the statement is analysed."""
    query = "SELECT extract(epoch FROM timestamptz '1970-01-02')"
    for client, zone in zip(pair, ("UTC", "Asia/Tokyo"), strict=True):
        client.execute(f"SET TimeZone = '{zone}'".encode())

    assert [_prepared(client, query) for client in pair] == [(24 * 3600,), (15 * 3600,)]


@pytest.mark.parametrize(
    "act",
    [
        "DEALLOCATE ALL",
        "DO $$ BEGIN DEALLOCATE ALL; END $$",
        "DO $$ BEGIN EXECUTE format('DEALLOCATE %I', min(name)) FROM pg_prepared_statements; "
        "EXCEPTION WHEN invalid_sql_statement_name THEN END $$",
    ],
)
def test_shared_statement_outlives_a_deallocation(pair: Pair, act: str) -> None:
    """PgBouncer's list of the statements prepared on a connection must stay correct."""
    first, other = pair
    first.execute("DEALLOCATE ALL")
    _prepared(other, "SELECT 1")
    first.execute(act.encode())

    assert _prepared(other, "SELECT 1") == (1,)


@pytest.mark.parametrize(
    "path", ["", "$user,public", "a-b, PUBLIC", '"", public', "default", "nobody, " * 60 + "public"]
)
def test_any_search_path_comes_back(pair: Pair, path: str) -> None:
    """PgBouncer pastes the value into a SET, whose syntax is stricter than set_config's."""
    first, other = pair
    first.execute("SELECT set_config('search_path', %s, false)", [path])
    other.execute("SELECT 1")

    assert scalar(first, "SELECT 'public' = ANY (current_schemas(false))") == (
        "public" in path.lower()
    )


def test_search_path_differs_by_its_case(pair: Pair) -> None:
    """PgBouncer ignores case when it compares settings, but schema names are case-sensitive."""
    paths = ('"Ab"', '"AB"')
    for client, path in zip(pair, paths, strict=True):
        client.execute(f"SET search_path = {path}".encode())

    assert [scalar(client, "SHOW search_path") for client in pair * 2] == [*paths * 2]


@pytest.mark.parametrize("name", ["x" * 50, "x" * 100, "é" * 30], ids=["50", "100", "accents"])
def test_long_name_is_cut_before_the_address(open_session: Connect, name: str) -> None:
    """Cut at its end, it would give the audit trail no address, or 192.0.2.3 for 192.0.2.31."""
    with sharing(open_session, application_name=name) as (first, other):
        address = str(scalar(first, NAME)).rpartition(" - ")[2]
        escaped = name.encode().decode("ascii", "backslashreplace")
        for _ in range(2):
            first.execute("SET application_name = 'first'")
            assert scalar(other, NAME) == f"{escaped[: 60 - len(address)]} - {address}"
    with open_session("pooled_session", application_name=name) as client:
        assert str(scalar(client, NAME)).rpartition(":")[0].endswith(f" - {address}")


@pytest.mark.parametrize("earlier", ["SELECT", "SET application_name = 'first'"])
def test_name_too_long_to_be_sent_is_not_the_previous_one(
    open_session: Connect, earlier: str
) -> None:
    """PgBouncer sends no SET of more than 125 bytes, and the trail would name the wrong client."""
    with sharing(open_session, application_name="x" * 200) as (first, other):
        first.execute(earlier.encode())
        own = scalar(first, NAME)
        for _ in range(2):
            other.execute("BEGIN")
            assert scalar(other, NAME) == "(application_name too long)"
            other.execute("ROLLBACK")
            assert scalar(first, NAME) == own


def test_direct_client_is_left_alone(open_session: Connect) -> None:
    """A session-mode client is not reset, and a role's default cannot change that."""
    with open_session("pooled_session") as client:
        assert scalar(client, "SHOW citadelle.transaction_pool") == "off"
        with pytest.raises(psycopg.errors.InvalidParameterValue):
            client.execute("ALTER ROLE CURRENT_USER SET citadelle.transaction_pool = on")


def test_search_path_survives_another_encoding(open_session: Connect) -> None:
    """PgBouncer sets it while the connection still has the previous client's encoding."""
    path = '"données"'
    with (
        open_session(client_encoding="LATIN1") as latin,
        open_session(options=f"-c search_path={path}") as other,
    ):
        latin.execute("""SET search_path = "été" """)
        for _ in range(2):
            assert [scalar(client, "SHOW search_path") for client in (other, latin)] == [
                path,
                '"été"',
            ]
        latin.execute("SET TimeZone='Asia/Tokyo';")  # in the form of PgBouncer's own query
        assert scalar(other, "SHOW search_path") == path


@pytest.mark.parametrize("service", ["pooled", "pooled_session"])
def test_search_path_outside_the_encoding_ends_the_session(cluster: Cluster, service: str) -> None:
    """PostgreSQL cannot report this value, and would otherwise try again for ever."""
    with contextlib.closing(wire_client.Client(connect.parameters(cluster, service))) as client:
        client.query("SET client_encoding = LATIN1")
        answer = client.query(r'SET search_path = U&"\20AC"')

    assert 'has no equivalent in encoding "LATIN1"' in answer.said[0]
    assert answer.status == ""


@pytest.mark.parametrize("order", ["RESET ALL", "DISCARD ALL", "RESET search_path"])
def test_reset_of_a_startup_value_is_loud(open_session: Connect, order: str) -> None:
    """A client that only undoes its own SET gets no warning."""
    with open_session(options="-c search_path=clinic") as given, open_session() as plain:
        said: list[str] = []
        for client in (given, plain):
            client.add_notice_handler(lambda notice: said.append(notice.message_hint or ""))
        plain.execute("SET search_path = clinic")
        plain.execute(order.encode())
        assert not said
        said.append(given.pgconn.exec_(order.encode()).error_message.decode())

    assert "_session" in "".join(said)
