"""Plant values, drive clients into errors, and search for those values wherever text is kept.

docker/extension/log.c and trail.c keep them out of the log, from which everything else derives.
"""

import secrets
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime
from threading import Barrier

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients import connect, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.wire import receivers
from tests import operator
from tests.probes import leaks, logs
from tests.probes import trail as trails

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# In each statement, @ stands for the planted value.
VALUE, NUMBER = f"dupont{secrets.token_hex(8)}", 1_000_000_000 + secrets.randbelow(10**9)
TABLES = """
CREATE SCHEMA leaks;
CREATE TABLE leaks.stays (id int PRIMARY KEY, name text NOT NULL UNIQUE, age int CHECK (age > 0));
CREATE TABLE leaks.acts (name text REFERENCES leaks.stays (name));
CREATE TABLE leaks.wards (name text) PARTITION BY LIST (name);
CREATE VIEW leaks.adults AS SELECT * FROM leaks.stays WHERE age > 17 WITH CHECK OPTION;
CREATE FUNCTION leaks.admit(name text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN EXECUTE format(E'INSERT INTO leaks.stays\\nVALUES (1, %L)', name); END $$;
INSERT INTO leaks.stays VALUES (1, '@', 40), (2, 'other', 50);
"""
READS = (
    "SELECT '@'::int",
    "SELECT xpath('/a', '<a xmlns=\"relative\" name=\"@\"/>'), name::int FROM leaks.stays",
    "SELECT name::date FROM leaks.stays",
    "SELECT '{\"name\": @}'::json",
    "SELECT xmlparse(document '<a>@</b>')",
    'SELECT * FROM leaks.stays WHERE name = "@"',
    "SELECT * FROM leaks.stays WHERE name = 'd'@'",
    "SELECT (repeat('@', 200) || ' & b')::tsquery",
    "SELECT set_config('debug_parallel_query', 'on', true); SELECT name::int FROM leaks.stays",
    "DO $$ BEGIN RAISE 'patient %', '@' USING DETAIL = '@', HINT = '@', COLUMN = '@'; END $$",
    "DO $$ BEGIN RAISE LOG '@'; RAISE WARNING '@'; RAISE '@' USING ERRCODE = '53100'; END $$",
    "DO $$ BEGIN PERFORM name::int FROM leaks.stays; EXCEPTION WHEN OTHERS THEN RAISE; END $$",
    "DO $$ BEGIN ASSERT false, '@'; END $$",
)
WRITES = (
    "INSERT INTO leaks.stays VALUES (NULL, '@ 2')",
    "INSERT INTO leaks.stays VALUES (3, '@')",
    "INSERT INTO leaks.stays VALUES (3, '@ 2', -1)",
    "INSERT INTO leaks.acts VALUES ('@ 2')",
    "INSERT INTO leaks.wards VALUES ('@')",
    "INSERT INTO leaks.adults VALUES (3, '@ 2', 5)",
    "SELECT leaks.admit(name || ' 2') FROM leaks.stays WHERE id = 1",
    "DO $$ BEGIN UPDATE leaks.stays SET id = NULL; EXCEPTION WHEN OTHERS THEN RAISE; END $$",
    "UPDATE leaks.stays SET age = name::int WHERE id = 1",
    "CREATE TABLE leaks.one AS SELECT name::int FROM leaks.stays WHERE name = '@'",
)
# The trail has every statement of the superuser.
SECRETS = """
BEGIN;
CREATE ROLE leaks PASSWORD '@';
ALTER ROLE leaks SET app.jwt_secret = '@';
ALTER ROLE leaks SET "app.jwt_secret" TO @;
ALTER DATABASE postgres SET app.jwt_secret = E'\\'@';
DO $$ BEGIN ALTER ROLE leaks PASSWORD '@'; END $$;
DO $do$ BEGIN EXECUTE format('ALTER ROLE leaks PASSWORD %L', $x$@$x$); END $do$;
CREATE FUNCTION pg_temp.key() RETURNS text LANGUAGE sql AS $$ SELECT '@' $$;
CREATE SUBSCRIPTION leaks CONNECTION 'password=@' PUBLICATION none WITH (connect = false);
ALTER SUBSCRIPTION leaks CONNECTION 'postgresql://leaks:@%40127.0.0.1/none';
SELECT 1 FROM pg_class LIMIT 1 \\; SET app.jwt_secret = '@';
SELECT set_config('app.jwt_secret', '@', true) IS NULL;
SELECT set_config('app.jwt_secret', $1, true) IS NULL \\bind @ \\g
SELECT format('ALTER ROLE leaks PASSWORD %L', '@') \\gexec
SELECT 'ALTER ROLE leaks SET app.jwt_secret = ' || quote_literal('@') \\gexec
PREPARE give(text) AS SELECT set_config('app.jwt_secret', $1, true) IS NULL;
EXECUTE give('@');
SELECT length('host=none password=@');
ALTER ROLE leaks SET statement_timeout = '7s';
ROLLBACK;
"""
LAST = "DROP SCHEMA leaks CASCADE"


@dataclass(frozen=True)
class Errors:
    """The messages that the clients got, the trail's events, and the primary's log."""

    messages: list[str]
    events: tuple
    log: str


def _planted(text):
    return text.replace("@", VALUE)


def _message(client, statement, *parameters):
    with pytest.raises(psycopg.Error) as caught:
        client.execute(_planted(statement), parameters or None)
    return str(caught.value)


def _copy_errors(client):
    """The server refuses a row, then the client gives up for a reason that quotes a value."""
    order = "COPY leaks.stays FROM STDIN"
    with pytest.raises(psycopg.DataError) as caught, client.cursor().copy(order) as rows:
        rows.write_row((VALUE, VALUE, 1))
    with pytest.raises(ValueError, match=VALUE), client.cursor().copy(order):
        int(VALUE)
    return str(caught.value)


def _deadlock(cluster):
    """Each session waits for the other's lock, with a statement that quotes the value."""
    both_hold = Barrier(2, timeout=30)

    def cross(own):
        with connect.connection(cluster, "rw") as client, client.transaction():
            client.execute(f"SELECT pg_advisory_xact_lock({NUMBER}, {own})")
            both_hold.wait()
            client.execute(f"SELECT pg_advisory_xact_lock({NUMBER}, {1 - own}), '{VALUE}'")

    with ThreadPoolExecutor(2) as pool:
        outcomes = [pool.submit(cross, own) for own in (0, 1)]
    (error,) = filter(None, (outcome.exception() for outcome in outcomes))
    return str(error)


def _await_replay(cluster):
    def late():
        found = "SELECT to_regnamespace('leaks') IS NOT NULL;"
        answers = {
            postgres.run_sql(
                cluster.topology, node, found, database=cluster.settings.app_database
            ).strip()
            for node in cluster.pg
        }
        return None if answers == {"t"} else "en retard"

    wait_until(late, "Rejeu", 60)


def _psql(cluster, statement):
    """Run a statement with the stock client, by the operator's command."""
    done = operator.invoke(cluster.home, "psql", stdin=f"{_planted(statement)};\n")
    return done.stderr


@pytest.fixture(scope="module")
def collector(copy):
    with receivers.log_collector(copy):
        yield


@pytest.fixture(scope="module")
def errors(copy, collector):
    start, leader = datetime.now(UTC), Patroni(copy).leader()
    messages = []
    with connect.connection(copy, "rw") as owner:
        owner.execute(_planted(TABLES))
        _await_replay(copy)
        for service in ("rw", "pooled", "pooled_session", "ro", "pooled_ro"):
            with connect.connection(copy, service) as client:
                messages += [_message(client, statement) for statement in READS]
                messages.append(_message(client, "SELECT %s::text::int", VALUE))
                if not service.endswith("ro"):
                    messages += [_message(client, statement) for statement in WRITES]
                    messages.append(_copy_errors(client))
        messages.append(_psql(copy, READS[0]))
        assert str(NUMBER) in _deadlock(copy)
        postgres.run_sql(copy.topology, leader, _planted(SECRETS).replace("%40", "@"))
        owner.execute(LAST)
    events = trails.until(copy, start, LAST)
    receivers.wait_for_log(copy, LAST)
    return Errors(messages, events, "\n".join(logs.since(copy.topology, leader, start)))


def test_client_gets_the_whole_message(errors):
    assert [message for message in errors.messages if VALUE not in message] == []


@pytest.mark.parametrize(
    "words",
    [
        'violates unique constraint "stays_name_key"',
        'schema "leaks", table "stays", column "id"',
        'invalid input syntax for type %s: "%s"',
        "COPY stays, line 1, column id",
        "PL/pgSQL function leaks.admit(text) line 2 at EXECUTE",
        "waits for ExclusiveLock on advisory lock [...]; blocked by process",
    ],
)
def test_log_keeps_the_message_and_its_objects(errors, words):
    assert words in errors.log


@pytest.mark.parametrize(
    "words",
    [
        "ALTER ROLE leaks SET app.jwt_secret = <REDACTED>",
        "CREATE SUBSCRIPTION leaks CONNECTION <REDACTED> PUBLICATION none",
        "SELECT set_config('app.jwt_secret', $1, true) IS NULL  [<REDACTED>]",
        "ALTER ROLE leaks SET statement_timeout = '7s'",
    ],
)
def test_trail_keeps_the_statement(errors, words):
    assert [event for event in errors.events if words in event.text]


def test_search_finds_what_the_log_keeps(copy, errors):
    assert any("journal de" in place for place in leaks.places(copy, "stays_name_key"))


def test_no_value_is_kept_anywhere(copy, errors):
    planted = (VALUE, f",{NUMBER},")
    received = receivers.received_logs(copy)

    assert leaks.places(copy, *planted) == []
    assert "stays_name_key" in received
    assert [value for value in planted if value in received] == []
