"""Play random sessions step by step through the pooler and directly on PostgreSQL.

A client's direct twin loses only the state that the pooled client was told it lost. State that is
dropped silently, or that leaks to another client, thus shows as a different answer.
"""

import random
import re
import struct
from collections import Counter

from citadelle.base.waiting import wait_until
from tests.probes.wire_client import DESCRIBE_PORTAL, EXECUTE, SYNC, Client, bind, parse

CLIENTS = 3
# Each side replaces @ with its own schema, and # with its own advisory lock key.
TABLES = """
CREATE SCHEMA @; CREATE SCHEMA @_b;
CREATE TABLE @.t AS SELECT 5 AS dose, 70 AS poids, 180 AS taille;
CREATE TABLE @_b.t AS SELECT 181 AS taille, 6::real AS dose
"""
MIGRATIONS = (
    "ALTER TABLE @.t ALTER dose TYPE real",
    "ALTER TABLE @.t ALTER dose TYPE int",
    "ALTER TABLE @.t DROP poids, ADD poids int DEFAULT 70",
    "ALTER TABLE @.t DROP taille, ADD taille int DEFAULT 180",
    "CREATE TABLE @.other (); DROP TABLE @.other; ANALYZE @.t",
)
PREPARED = (
    "SELECT * FROM t ORDER BY dose",
    "SELECT dose FROM t ORDER BY dose",
    "SELECT count(*) FROM t WHERE dose = $1",
    "INSERT INTO t (dose) VALUES ($1)",
    "SELECT to_timestamp(0)::text",
)
STATEMENTS = (
    *("BEGIN", "COMMIT") * 4,
    *("ROLLBACK", "SAVEPOINT s", "ROLLBACK TO s", "SELECT 1 / 0"),
    *("SET search_path = @", "SET search_path = @_b", "SET LOCAL search_path = @_b"),
    "SELECT set_config('search_path', '$user,@', false) IS NULL",
    *("SET TimeZone = 'Asia/Tokyo'", "RESET TimeZone", "SET work_mem = '7MB'"),
    *("SET app.unit = 'a'", "SET LOCAL app.unit = 'b'", "RESET app.unit"),
    *("SELECT set_config('app.unit', 'c', false)", "SELECT set_config('app.unit', 'd', true)"),
    *("SELECT set_config('role', session_user, false)", "RESET ROLE", "SET bytea_output = escape"),
    "SET quote_all_identifiers = on",
    *("SELECT pg_try_advisory_lock(#)", "SELECT pg_advisory_unlock(#)"),
    "SELECT pg_try_advisory_xact_lock(#)",
    *("CREATE TEMP TABLE t (dose int)", "CREATE TEMP TABLE t (dose real) ON COMMIT DROP"),
    *("CREATE TEMP TABLE u AS SELECT 1", "TABLE u", "DISCARD TEMP"),
    *("INSERT INTO t (dose) VALUES (7)", "SELECT * FROM t ORDER BY dose"),
    *("DECLARE c CURSOR WITH HOLD FOR VALUES (1), (2)", "DECLARE c CURSOR FOR VALUES (3)"),
    *("FETCH c", "CLOSE c", "PREPARE p AS SELECT 1", "EXECUTE p", "DEALLOCATE p"),
    *("LISTEN channel", "UNLISTEN *"),
)
# Session mode is also compared with these startup parameters and these resets.
STARTUP = "-c search_path=$user,@ -c TimeZone=Europe/Paris -c extra_float_digits=0"
RESETS = (
    *("RESET ALL", "DISCARD ALL", "RESET search_path", "SET extra_float_digits TO DEFAULT"),
    *("SET client_encoding = LATIN1", "SET extra_float_digits = 1", "SELECT chr(233), 1 / 3::real"),
)
STATE = """
SELECT coalesce(current_setting('app.unit', true), ''), current_setting('role'),
    current_setting('work_mem'), current_setting('TimeZone'), '\\x01'::bytea, quote_ident('a'),
    replace(current_setting('search_path'), '@', '') LIKE '%\\_b',
    to_regclass('pg_temp.t'), to_regclass('pg_temp.u'), ARRAY(SELECT pg_listening_channels()),
    ARRAY(SELECT name FROM pg_cursors),
    ARRAY(SELECT name FROM pg_prepared_statements WHERE from_sql),
    (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = #)
"""
# This maps the state that a warning names to the statement that drops it in the direct twin.
LOSSES = {
    r"SET (\S+)": r"RESET \1",
    r"temporary table (\w+).*": r"DROP TABLE pg_temp.\1",
    r"a session-level advisory lock": "SELECT pg_advisory_unlock_all()",
    r"LISTEN": "UNLISTEN *",
    r"PREPARE (\w+)": r"DEALLOCATE \1",
    r"cursor (\w+) WITH HOLD": r"CLOSE \1",
}
REFUSED, DROPPED = " cannot outlast a transaction", " ends with this transaction"
# A refusal aborts the transaction, and also clears what a plain rollback would keep.
AFTER_REFUSAL = ("ROLLBACK", "SELECT pg_advisory_unlock_all()", "DEALLOCATE p")
FLOAT4 = 700


class Side:
    """One side of the comparison, pooled or direct, with its own tables."""

    def __init__(self, parameters, schema, key):
        self.parameters, self.schema, self.key = parameters, schema, key

    def sql(self, text):
        """Return a statement for this side."""
        return text.replace("@", self.schema).replace("#", str(self.key))

    def connect(self, *, exact):
        """Return a new client."""
        if exact:
            return Client(self.parameters | {"options": self.sql(STARTUP)})
        client = Client(self.parameters)
        assert not client.query(self.sql("SET search_path = @")).error
        return client


class Twins:
    """A pooled client and a direct client that run the same steps."""

    def __init__(self, sides, seen, *, exact):
        self.sides, self.seen, self.exact = sides, seen, exact
        self._open()

    def _open(self):
        self.pooled, self.direct = (side.connect(exact=self.exact) for side in self.sides)
        self.status, self.prepared = "I", {}

    def close(self):
        """Release any advisory lock, and close both connections."""
        for client in (self.pooled, self.direct) if self.status else (self.direct,):
            client.query("ROLLBACK; SELECT pg_advisory_unlock_all()")
        self.pooled.close()
        self.direct.close()

    def both(self, act, text=""):
        """Play one step; ``text`` is that of the prepared statement that it uses."""
        got = act(self.pooled, self.sides[0].sql)
        self.status = got.status
        if not self.exact and any(REFUSED in said for said in got.said):
            assert "_session" in got.said[-1]
            self.seen["refused"] += 1
            for order in AFTER_REFUSAL if got.status == "I" else ("SELECT 1 / 0",):
                self.direct.query(order)
        elif not self.exact and text and not got.status:
            self._reconnect(got, text)
        else:
            expected = act(self.direct, self.sides[1].sql)
            assert got == expected, (got, expected)
            self.seen["error" if got.error else "same"] += 1
            self._lose(said.partition(DROPPED)[0] for said in got.said if DROPPED in said)
        return got

    def _reconnect(self, got, text):
        """Check that a changed statement description justifies the disconnection; reconnect."""
        now = self.direct.prepare("", text)
        told = [one for known, one in self.prepared.values() if known == text]
        assert any((now.columns, now.parameters) != (t.columns, t.parameters) for t in told), got
        self.seen["disconnected"] += 1
        self.close()
        self._open()

    def _lose(self, names):
        for name in names:
            assert not self.exact
            self.seen["warned"] += 1
            [order] = (m.expand(undo) for p, undo in LOSSES.items() if (m := re.fullmatch(p, name)))
            assert not self.direct.query(order).error

    def query(self, text):
        """Run SQL by the simple protocol."""
        return self.both(lambda client, sql: client.query(sql(text)))

    def extended(self, text):
        """Run SQL as the unnamed statement of the extended protocol."""
        rest = (bind(""), DESCRIBE_PORTAL, EXECUTE, SYNC)
        return self.both(lambda client, sql: client.ask(parse("", sql(text)), *rest))

    def prepare(self, name, text):
        """Prepare one more statement, perhaps with the text of another."""
        got = self.both(lambda client, _: client.prepare(name, text), text)
        if not got.error:
            self.prepared[name] = text, got

    def execute(self, name, *, describe):
        """Run a prepared statement, encoding its parameter with the type that was described."""
        text, told = self.prepared[name]
        kind = int.from_bytes(told.parameters[2:])
        values = [struct.pack("!f" if kind == FLOAT4 else "!i", 5)] if kind else []
        got = self.both(lambda client, _: client.execute(name, *values, describe=describe), text)
        self.seen["executed"] += not got.error


class Play:
    """Several interleaved clients, and an administrator who migrates."""

    def __init__(self, admin, sides, seed):
        self.admin, self.sides, self.seen = admin, sides, Counter()
        self.draw = random.Random(seed)  # noqa: S311  # seeded
        self.clients = []

    def run(self, steps, *, exact):
        """Play the steps and count outcomes; ``exact`` allows no difference between the sides."""
        try:
            self.clients += [Twins(self.sides, self.seen, exact=exact) for _ in range(CLIENTS)]
            self._migrate(TABLES)
            for number in range(steps):
                self._step(number, self.draw.choice(self.clients))
        finally:
            for twins in self.clients:
                twins.close()
            for side in self.sides:
                self.admin.query(side.sql("DROP SCHEMA @, @_b CASCADE"))
        return self.seen

    def _step(self, number, twins):
        draw = self.draw
        weights = {"query": 80, "extended": 40, "prepare": 20, "execute": 54, "ddl": 5, "cancel": 1}
        [kind] = draw.choices([*weights], [*weights.values()])
        if twins.status == "E":
            twins.query(draw.choice(("ROLLBACK", "COMMIT", "ROLLBACK TO s", "SELECT 1")))
        elif kind == "prepare":
            twins.prepare(f"s{number}", draw.choice(PREPARED))
        elif kind == "execute" and twins.prepared:
            twins.execute(draw.choice([*twins.prepared]), describe=draw.random() < 0.3)
        elif kind == "ddl":
            self._migrate(draw.choice(MIGRATIONS))
        elif kind == "cancel":
            twins.both(lambda client, _: client.cancelled())
        else:
            text = draw.choice(STATEMENTS + RESETS * twins.exact)
            got = (twins.extended if kind == "extended" else twins.query)(text)
            if text.startswith("CREATE TEMP TABLE t ") and not got.error and not twins.exact:
                # Unlike extension/temporary.c, PostgreSQL replans only for the first temporary
                # table.
                twins.direct.query("DISCARD PLANS")
        if twins.status == "I":
            twins.query(STATE)

    def _migrate(self, order):
        """End every transaction, run the migration on both sides, and wait for the replicas."""
        for twins in self.clients:
            twins.query("COMMIT")
        for side in self.sides:
            assert not self.admin.query(side.sql(order)).error
        for twins in self.clients:
            await_replay(self.admin, twins.pooled, twins.direct)


def await_replay(writer, *readers):
    """Wait until these clients see all that is committed."""
    [(lsn,)] = writer.query("SELECT pg_current_wal_flush_lsn()").rows
    late = f"SELECT WHERE pg_is_in_recovery() AND pg_last_wal_replay_lsn() < '{lsn.decode()}'"

    def missing():
        return "en retard" if any(reader.query(late).rows for reader in readers) else None

    wait_until(missing, "Rejeu", 60, poll=0.01)
