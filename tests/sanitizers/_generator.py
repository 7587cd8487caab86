"""Draw sessions that resemble PgBouncer's, and damage some of their bytes.

Random bytes would be refused at the first message. A session is therefore made of valid steps,
whose texts, bodies and headers are each mutated with a small probability.
"""

import random
import struct

from citadelle.model.network.pools import RESET_QUERY
from citadelle.shared.pooler import NEXT_CLIENT
from tests.probes.wire_client import message
from tests.sanitizers._server import DATABASES, Session

JOIN_TRANSACTIONS = b"SET citadelle.transaction_pool = on"
JOIN_SESSIONS = f"SET citadelle.session_pool = on {NEXT_CLIENT}".encode()
# Each session starts from the same objects, so that it can be replayed alone. A parameter of the
# domain `migration` is run as SQL, which changes the table in the middle of a Bind.
CREATE_OBJECTS = b"""
SET LOCAL client_min_messages = warning;
DROP TABLE IF EXISTS t;
DROP DOMAIN IF EXISTS migration;
CREATE TABLE t (a int, b text);
INSERT INTO t VALUES (1, 'x');
CREATE OR REPLACE FUNCTION run(sql text) RETURNS bool LANGUAGE plpgsql
    AS 'BEGIN EXECUTE sql; RETURN true; END';
CREATE DOMAIN migration AS text CHECK (run(VALUE));
"""
# The cast of a literal to this domain's array runs its check while the statement is being parsed.
CREATE_JOINING_DOMAIN = (
    b"CREATE DOMAIN pg_temp.joining AS text CHECK (set_config(VALUE, 'on', false) = 'on')"
)

# These are the sizes and the digits of descriptions.c, and KEPT_BYTES of protocol.c.
PARTS, PART_BYTES, ENTRY_BYTES = 80, 120, 12
DIGITS = b"0123456789abcdefghijklmnopqrstuvwxyz!#$%&()*+,-./:;<=>?@[]^_{|}~"
KEPT_BYTES = 256 * 1024

# The lengths and the numbers around which a buffer, a name or an integer ends.
LENGTHS = (1, 2, 62, 63, 64, 65, 119, 120, 121, 125, 1018, 1019, 1024, 8192, 16384, 65535, 65536)
NUMBERS = (0, 1, 2, 3, 4, 5, 0x7FFF, 0x8000, 0xFFFF, KEPT_BYTES + 4, 0x7FFFFFFF, 0xFFFFFFFF)
TOKENS = (
    *(b"\0", b"'", b"''", b'"', b"\\", b"\\\\", b"E'", b";", b"=", b",", b" ", b"\t", b"SET "),
    *(b" - ", b":", b".", b"%s%n", b"$1", b"\xff", b"\xc3", "é".encode(), "€".encode()),
)
NAMES = (b"", b"PGBOUNCER_1", b"PGBOUNCER_2", b"s", b"n" * 63, b"n" * 64, "é".encode() * 32)
# These are the OIDs of no type, int4, text, unknown, int8, and one that does not exist.
TYPES = (0, 0, 23, 25, 705, 20, 0xFFFFFFFF)
SETTINGS = {
    b"application_name": (b"app", b"app - 10.0.0.1:5432", b" - 1.:", b"- :", "é".encode() * 40),
    b"search_path": (b"public", b'"$user", public', b'"Ab", public', b"$user", b"", "€".encode()),
    b"client_encoding": (b"UTF8", b"LATIN1", b"SQL_ASCII", b"SJIS", b"GB18030", b"WIN1252"),
    b"DateStyle": (b"ISO, DMY", b"German"),
    b"TimeZone": (b"UTC", b"Europe/Paris", b"<+03>-3"),
    b"extra_float_digits": (b"3", b"-1"),
    b"standard_conforming_strings": (b"on", b"off"),
    b"default_transaction_isolation": (b"serializable", b"read committed"),
    b"default_transaction_read_only": (b"off", b"on"),
    b"client_min_messages": (b"error", b"debug1"),
    b"lock_timeout": (b"7s", b"0"),
    b"work_mem": (b"7MB",),
    b"app.tenant": (b"1",),
    b"citadelle.session_entry": (b"app_session",),
    b"citadelle.transaction_pool": (b"off", b"on"),
    b"citadelle.d0": (b"0" * ENTRY_BYTES,),
}
# These statements are prepared. Each is given with the number of its parameters.
STATEMENTS = (
    (b"SELECT 1", 0),
    (b"", 0),
    (b"SELECT * FROM t", 0),
    (b"SELECT * FROM t WHERE a = $1", 1),
    (b"SELECT $1, $2::text, $3::int", 3),
    (b"INSERT INTO t (a, b) VALUES ($1, $2)", 2),
    (b"UPDATE t SET a = $1 RETURNING *", 1),
    (b"SELECT set_config('search_path', $1, false)", 1),
    (b"SELECT set_config('application_name', $1, false)", 1),
)
MIGRATIONS = (
    b"ALTER TABLE t ALTER a TYPE bigint",
    b"ALTER TABLE t ALTER a TYPE int",
    b"ALTER TABLE t ADD c date",
    b"ALTER TABLE t DROP c",
    b"ANALYZE t",
)
COMMANDS = (
    *(b"BEGIN", b"COMMIT", b"COMMIT", b"ROLLBACK", b"SAVEPOINT p", b"ROLLBACK TO p", b"SELECT 1/0"),
    *(b"DEALLOCATE ALL", b"DISCARD ALL", RESET_QUERY.encode(), b"DISCARD TEMP", b"RESET ALL"),
    *(b"RESET search_path", b"SET TimeZone TO DEFAULT", b"SET LOCAL work_mem = '9MB'", b"SHOW ALL"),
    *(b"SET synchronous_commit = local", b"SET ROLE client", b"SET idle_session_timeout = '1h'"),
    *(b"PREPARE s AS SELECT 1", b"EXECUTE s", b"DEALLOCATE s", b'DEALLOCATE "PGBOUNCER_1"'),
    *(b"DECLARE c CURSOR WITH HOLD FOR SELECT 1", b"CLOSE c", b"LISTEN l", b"NOTIFY l"),
    *(b"CREATE TEMP TABLE t (a text)", b"CREATE TEMP TABLE u (a int) ON COMMIT DROP"),
    *(b"SELECT pg_advisory_lock(1)", b"SELECT pg_advisory_xact_lock(1)", b"SELECT lastval()"),
    *(b"SELECT setseed(0.5)", b"SET seed = 0.5", b"DO $$ BEGIN SET app.a = 1; COMMIT; END $$"),
    *(b"RESET citadelle.d0", b"COPY t TO STDOUT", JOIN_TRANSACTIONS, JOIN_SESSIONS),
)


def query(text):
    """Return a Query whose text may hold any bytes."""
    return message(b"Q", text, b"\0")


def execute_portal(portal):
    """Return an Execute, which is never mutated and always follows the Bind of its portal.

    The library does not read its body, and a stray one can crash PostgreSQL 17.12 by itself.
    """
    return message(b"E", portal, b"\0", bytes(4))


def draw(seed, number):
    """Return the session that has this number in the run of this seed."""
    return Generator(f"{seed}:{number}").session()


def _counted(format_code, numbers):
    return struct.pack(f"!H{len(numbers)}{format_code}", len(numbers), *numbers)


class Generator:
    """Draws one session. Each step is a method that returns a list of messages."""

    def __init__(self, seed):
        self.random = random.Random(seed)  # noqa: S311  # the draw must be repeatable
        self.mutation_rate = self.random.choice((0, 0.02, 0.05, 0.2))
        # With few names and statements, the steps of a session concern each other.
        self.names = self.random.sample(NAMES, 3)
        self.statements = self.random.sample(STATEMENTS, 3)
        self.parameter_counts = {}

    def session(self):
        """Return the whole session."""
        parameters = self.startup_parameters()
        writes = [query(CREATE_OBJECTS), *self.join()]
        weights = {
            self.prepare: 5,
            self.execute: 10,
            self.lone_message: 3,
            self.command: 5,
            self.migrate: 2,
            self.migrate_within_bind: 1,
            self.pooler_settings: 4,
            self.next_client: 1,
            self.descriptions: 2,
            self.copy: 0.5,
        }
        steps = self.random.choices([*weights], [*weights.values()], k=self.random.randint(1, 60))
        for step in steps:
            writes += self.fragments(b"".join(step()))
        return Session(writes, self.random.choice(DATABASES), parameters)

    def chance(self, probability):
        return self.random.random() < probability

    def mutated(self, data):
        """Return the bytes, most often unchanged."""
        if not self.chance(self.mutation_rate):
            return data
        for _ in range(self.random.randint(1, 3)):
            data = self.mutated_once(data)
        return data

    def mutated_once(self, data):
        """Replace a few bytes, or all those from some place on."""
        start = self.random.randint(0, len(data))
        end = start + self.random.choice((0, 0, 1, 2, 4, len(data)))
        number = self.random.choice(NUMBERS).to_bytes(4)
        replacements = (
            b"",
            self.random.choice(TOKENS),
            self.random.choice(TOKENS) * self.random.choice(LENGTHS),
            self.random.randbytes(self.random.randint(1, 4)),
            number,
            number[2:],
            data[start : start + 200] * 2,
        )
        return data[:start] + self.random.choice(replacements) + data[end:]

    def message(self, kind, body):
        """Return a message. Its header is rarely damaged, since that ends the session."""
        body = self.mutated(body)
        length = len(body) + 4
        if self.chance(self.mutation_rate / 50):
            kind = self.random.randbytes(1)
        if self.chance(self.mutation_rate / 25):
            length = self.random.choice((length - 1, length + 1, *NUMBERS))
        return kind + length.to_bytes(4) + body

    def query(self, text):
        return self.message(b"Q", text + b"\0")

    def fragments(self, data):
        """Sometimes cut the bytes into several TLS records, also within a header."""
        if not self.chance(0.1):
            return [data]
        first = self.random.randint(0, 6)
        second = self.random.randint(first, max(first, len(data)))
        return [data[:first], data[first:second], data[second:]]

    def setting(self):
        """Return the name and the value of a setting."""
        name = self.random.choice([*SETTINGS, *[b"search_path", b"application_name"] * 3])
        return name, self.mutated(self.random.choice(SETTINGS[name]))

    def startup_parameters(self):
        """Return settings for the start-up packet, as parameters and within `options`."""
        parameters = {}
        options = []
        for _ in range(self.random.choice((0, 0, 1, 3))):
            name, value = self.setting()
            if self.chance(0.5):
                parameters[name] = value
            else:
                options.append(b"-c %s=%s" % (name, value.replace(b" ", b"\\ ")))
        if options:
            parameters[b"options"] = self.mutated(b" ".join(options))
        return parameters

    def join(self):
        """Return the writes that join a pool, most often as PgBouncer's connect_query does."""
        if self.chance(0.1):
            return self.join_within_message()
        if self.chance(0.25):
            return [query(JOIN_SESSIONS), *self.pooler_settings()]
        return [query(JOIN_TRANSACTIONS)]

    def join_within_message(self):
        """Join a pool as any direct client may: in a transaction, a Parse, a Bind or an Execute."""
        setting = self.random.choice((b"citadelle.transaction_pool", b"citadelle.session_pool"))
        texts = (
            b"SELECT '{%s}'::pg_temp.joining[]" % setting,
            b"SELECT $1::pg_temp.joining",
            b"SELECT set_config($1, 'on', true)",
        )
        text = self.random.choice(texts)
        name = self.random.choice(self.names)
        values = [setting] if b"$1" in text else []
        return [
            query(CREATE_JOINING_DOMAIN),
            query(self.random.choice((b"", b"BEGIN"))),
            message(b"P", name, b"\0", text, b"\0", _counted("I", [])),
            self.bind(name, values, []),
            execute_portal(b""),
        ]

    def sync(self):
        """Return what ends a step of the extended protocol: a Sync, a Flush or nothing."""
        kind = self.random.choice((b"S", b"S", b"S", b"S", b"H", None))
        return [self.message(kind, b"")] if kind else []

    def padding(self):
        """Rarely return enough spaces to bring a message near the size that protocol.c keeps."""
        if not self.chance(0.01):
            return b""
        return b" " * self.random.choice((KEPT_BYTES - self.random.randint(0, 60), 3 * KEPT_BYTES))

    def parse(self, name):
        text, count = self.random.choice(self.statements)
        if self.chance(0.1):
            text, count = self.random.choice(COMMANDS), 0
        types = self.random.choices(TYPES, k=self.random.choice((0, 0, 0, 1, count, count + 1)))
        if self.chance(0.001):
            types = [23] * 0xFFFF
        self.parameter_counts[name] = max(count, len(types))
        text = self.mutated(text) + self.padding()
        return self.message(b"P", b"%s\0%s\0%s" % (name, text, _counted("I", types)))

    def bind(self, name, values, formats, portal=b""):
        sized = b"".join(len(value).to_bytes(4) + value for value in values)
        arguments = _counted("H", formats) + len(values).to_bytes(2) + sized
        return self.message(b"B", b"%s\0%s\0%s%s" % (portal, name, arguments, _counted("H", [])))

    def prepare(self):
        name = self.random.choice(self.names)
        messages = [self.parse(name)]
        if self.chance(0.5):
            messages.append(self.message(b"D", b"S%s\0" % name))
        return messages + self.sync()

    def execute(self):
        name = self.random.choice(self.names)
        messages = [] if name in self.parameter_counts else [self.parse(name)]
        count = self.parameter_counts[name]
        if self.chance(0.3):
            formats = [1] * self.random.choice((1, count, count, 2))
            values = [(1).to_bytes(4)] * count
        else:
            formats = [0] * self.random.choice((0, 1, count))
            values = [b"1"] * count
            if values:
                values[0] = self.setting()[1] if self.chance(0.2) else b"1" + self.padding()
        portal = self.random.choice(self.names) if self.chance(0.05) else b""
        messages.append(self.bind(name, values, formats, portal))
        if self.chance(0.6):
            messages.append(self.message(b"D", b"P%s\0" % portal))
        messages.append(execute_portal(portal))
        return messages + self.sync()

    def lone_message(self):
        """Return a message out of its usual order, or with a body that stops short."""
        name = self.random.choice(self.names) + b"\0"
        # The FunctionCall is for pg_backend_pid(), without arguments.
        bodies = {
            b"B": b"\0" + name + _counted("H", [1, 1]),
            b"C": self.random.choice((b"S", b"P")) + name,
            b"D": self.random.choice((b"S", b"P")) + name,
            b"F": (2026).to_bytes(4) + bytes(6),
            b"P": name + b"SELECT 1\0" + _counted("I", [23]),
            b"d": name,
        }
        kind = self.random.choice([*bodies])
        body = bodies[kind]
        if self.chance(0.3):
            body = body[: self.random.randint(0, len(body))]
        return [self.message(kind, body), *self.sync()]

    def command(self):
        return [self.query(self.random.choice(COMMANDS))]

    def migrate(self):
        return [self.query(self.random.choice(MIGRATIONS))]

    def migrate_within_bind(self):
        """Use a statement twice, and change its table while the second Bind reads its value."""
        name = self.random.choice(self.names)
        self.parameter_counts[name] = 1
        columns = self.random.choice((b"*", b"b"))
        text = b"SELECT %s FROM t WHERE $1::migration IS NOT NULL" % columns
        messages = [self.message(b"P", b"%s\0%s\0%s" % (name, text, _counted("I", [])))]
        for sql in (b"SELECT 1", self.random.choice(MIGRATIONS)):
            messages.append(self.bind(name, [sql], []))
            messages.append(self.message(b"D", b"P\0"))
            messages.append(execute_portal(b""))
            messages += self.sync()
        return messages

    def pooler_settings(self):
        """Return the query of SETs by which PgBouncer applies a client's start-up options."""
        text = b""
        for _ in range(self.random.randint(1, 4)):
            name, value = self.setting()
            literal = b"'%s'" % value.replace(b"'", b"''")
            if name == b"search_path" and self.chance(0.7):
                literal = value
            elif b"\\" in value or self.chance(0.1):
                literal = b"E" + literal.replace(b"\\", b"\\\\")
            text += b"SET %s=%s;" % (self.mutated(name), literal)
        return [self.query(text)]

    def next_client(self):
        return [self.query(RESET_QUERY.encode()), *self.pooler_settings()]

    def descriptions(self):
        """Return the SETs of a client's descriptions: a few parts, or a nearly full list."""
        if self.chance(0.2):
            parts = range(self.random.choice((25, 26, PARTS - 1, PARTS, PARTS)))
            values = {b"%d" % part: self.digits(PART_BYTES) for part in parts}
        else:
            values = {}
        for _ in range(self.random.randint(0, 3)):
            part = self.random.choice((0, 0, 1, 25, PARTS - 1, PARTS - 1, PARTS, 2**32, 2**64))
            whole_entries = ENTRY_BYTES * self.random.randint(0, PART_BYTES // ENTRY_BYTES)
            length = self.random.choice((whole_entries, self.random.randint(0, PART_BYTES + 1)))
            values[self.mutated(b"%d" % part)] = self.mutated(self.digits(length))
        return [self.query(b"".join(b"SET citadelle.d%s='%s';" % pair for pair in values.items()))]

    def digits(self, length):
        """Return random digits, or zeros: six of them are the key of the given settings."""
        if self.chance(0.1):
            return b"0" * length
        return bytes(self.random.choices(DIGITS, k=length))

    def copy(self):
        rows = self.message(b"d", b"2\ty%s\n" % self.padding())
        end = self.message(b"c", b"") if self.chance(0.8) else self.message(b"f", b"no\0")
        return [self.query(b"COPY t (a, b) FROM STDIN"), rows, end]
