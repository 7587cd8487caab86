"""Test that no value is read or written with a stale statement description.

The protection is in docker/extension/statements.c.
"""

import contextlib
import struct

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, pgbouncer
from tests.pgbouncer._differential import await_replay
from tests.probes.wire_client import DESCRIBE_PORTAL, EXECUTE, SYNC, Client, bind, parse
from tests.target import PGBOUNCER

FIVE, REAL_FIVE = struct.pack("!i", 5), struct.pack("!f", 5)
DOSE, TO_REAL = "SELECT dose FROM t", "ALTER TABLE t ALTER dose TYPE real"

pytestmark = [
    pytest.mark.usefixtures("needs_forgotten", "transaction_pooling"),
    pytest.mark.disposable(reason="They renew the pool's server connections."),
]


@pytest.fixture
def pooler():
    """The first pooler, to which `Client` connects."""
    return PGBOUNCER[0]


@pytest.fixture
def client(cluster, schema):
    """Open clients in the test's schema."""
    with contextlib.ExitStack() as stack:

        def opened(service="pooled"):
            one = Client(connect.parameters(cluster, service))
            stack.callback(one.close)
            one.query(f"SET search_path = {schema}")
            return one

        yield opened


@pytest.fixture
def admin(client):
    """A session that migrates the table."""
    one = client("pooled_session")
    one.query("CREATE TABLE t AS SELECT 5 AS dose, 70 AS poids, 180 AS taille, current_date AS day")
    return one


@pytest.fixture(params=["same connection", "new connection"])
def migrate(request, cluster, pooler, admin):
    """A function that runs DDL, then either keeps or renews the pooler's server connections."""

    def run(order):
        assert not admin.query(order).error
        if request.param == "new connection":
            with pgbouncer.closing_console(cluster, pooler) as console:
                for suffix in ("", "_ro"):
                    console.execute(f"RECONNECT {cluster.settings.app_database}{suffix}")

    return run


def _run(one, name, text, *values):
    """Parse and run a statement without describing it, as libpq and JDBC do the first time."""
    return one.ask(parse(name, text), bind(name, values), DESCRIBE_PORTAL, EXECUTE, SYNC)


@pytest.mark.parametrize("service", ["pooled", "pooled_ro"])
@pytest.mark.parametrize("order", [TO_REAL, "ALTER TABLE t DROP poids, ADD poids int DEFAULT 70"])
def test_old_client_leaves_and_new_client_works(client, admin, migrate, service, order):
    """The new client runs first, and so gives the shared statement its new columns."""
    old, jdbc, new = client(service), client(service), client(service)
    await_replay(admin, old)
    old.prepare("s", "TABLE t")
    assert old.execute("s").rows == _run(jdbc, "s", "TABLE t").rows != []
    migrate(order)
    await_replay(admin, new)

    assert new.prepare("s", "TABLE t") == admin.prepare("s", "TABLE t")
    assert new.execute("s") == admin.execute("s")
    for answer in (old.execute("s"), jdbc.execute("s")):
        assert (answer.rows, answer.error, answer.status) == ([], "08006", "")


@pytest.mark.parametrize("described", [True, False])
def test_binary_parameter_is_not_read_as_another_type(client, admin, migrate, described):
    """The integer 5 would be stored as 7e-45."""
    old, update = client(), "UPDATE t SET dose = $1"
    assert not (old.prepare("s", update) if described else _run(old, "s", update, FIVE)).error
    migrate(TO_REAL)
    old.execute("s", FIVE, describe=True)

    assert admin.query(DOSE).rows == [(b"5",)]


def test_text_parameter_takes_the_new_type(client, admin):
    """PgBouncer answers the second Parse, and the Bind waits for the migration's lock."""
    one, update = client(), "UPDATE t SET day = $1"
    _run(one, "a", update, "2020-01-01")
    admin.query("BEGIN; ALTER TABLE t ALTER day TYPE timestamp")
    one.socket.sendall(parse("b", update) + bind("b", ["2020-01-01 12:30"]) + EXECUTE + SYNC)
    blocked = "SELECT FROM pg_locks WHERE relation = 't'::regclass AND NOT granted"
    wait_until(lambda: None if admin.query(blocked).rows else "libre", "Attente du verrou", 30)
    admin.query("COMMIT")

    assert one.ask().tags == [b"1", b"2", "UPDATE 1"]
    assert admin.query("SELECT day::time FROM t").rows == [(b"12:30:00",)]


def test_preparing_again_does_not_revive_the_old_statement(client, migrate):
    """PgBouncer gives both statements the same name on the server."""
    old = client()
    _run(old, "a", DOSE)
    migrate(TO_REAL)
    _run(client(), "a", DOSE)

    assert _run(old, "b", DOSE).rows == [(REAL_FIVE,)]
    assert old.execute("a").error == "08006"


@pytest.mark.parametrize(
    "order", ["RESET ALL", "BEGIN; ROLLBACK", "DO 'BEGIN DEALLOCATE ALL; END'"]
)
def test_description_outlives_what_the_driver_does(client, migrate, order):
    """For example, an asyncpg pool sends RESET ALL each time it releases a connection."""
    old = client()
    [(path,)] = old.query("SHOW search_path").rows
    old.prepare("s", DOSE)
    old.query(f"{order}; SET search_path = {path.decode()}")
    migrate(TO_REAL)

    answer = old.execute("s")
    assert (answer.rows, answer.status) == ([], "")


def test_other_changes_disconnect_nobody(client, migrate):
    """This includes replacing the table with another that has the same columns."""
    old = client()
    old.prepare("s", f"{DOSE} WHERE dose = $1")
    migrate(
        "CREATE INDEX ON t (dose); ALTER TABLE t ADD more text; CREATE TEMP TABLE x ();"
        "CREATE TABLE u AS TABLE t; DROP TABLE t; ALTER TABLE u RENAME TO t"
    )

    assert old.execute("s", FIVE).rows == [(FIVE,)]


@pytest.mark.parametrize(
    "order",
    ["TEMP TABLE t () ON COMMIT DROP", "TEMP TABLE u () ON COMMIT DROP; ALTER TABLE u RENAME TO t"],
)
@pytest.mark.parametrize("service", ["pooled", "pooled_session"])
def test_prepared_delete_goes_to_the_new_temporary_table(client, admin, service, order):
    """An earlier client has already created a temporary table."""
    earlier = client(service)
    earlier.query("CREATE TEMP TABLE earlier () ON COMMIT DROP")
    earlier.close()
    one = client(service)
    one.prepare("s", "DELETE FROM t")
    one.query(f"BEGIN; CREATE {order}")

    assert one.execute("s").tags[-1] == "DELETE 0"
    assert not one.query("COMMIT").error
    assert admin.query(DOSE).rows == [(b"5",)]


def test_many_statements_follow_their_client(client, admin):
    """The list keeps at least the 512 statements that pgx caches, and refuses an evicted one."""
    one, other = client(), client()
    for number in range(900):
        assert not one.prepare(f"s{number}", f"{DOSE} -- {number}").error
    for number in range(900 - 512, 900, 7):
        _run(other, f"s{number}", f"SELECT {number}")
        assert one.execute(f"s{number}").rows == [(FIVE,)]
    admin.query(TO_REAL)

    answer = one.execute("s0")
    assert (answer.rows, answer.status) == ([], "")


def test_messages_of_any_size_pass(client):
    """The sizes surround PgBouncer's buffer, a TLS record and what the filter keeps."""
    one = client()
    for size in (*range(3800, 4200, 7), 16_384, 262_144, 3_000_000):
        text, value = f"SELECT $1::text -- {'x' * size}", "y" * size
        assert _run(one, f"s{size}", text, value).rows == [(value.encode(),)]
        assert one.execute(f"s{size}", value).rows == [(value.encode(),)]


def test_typed_insert_is_analysed_for_a_new_client(client, admin):
    """The statement has no column or inferred type, yet 'now' is evaluated during analysis."""
    admin.query("CREATE TABLE moments (at timestamptz)")
    for _ in range(2):
        assert not _run(client(), "s", "INSERT INTO moments VALUES ('now')").error

    assert admin.query("SELECT count(DISTINCT at) FROM moments").rows == [(b"2",)]
