"""A PostgreSQL without a cluster, which stands for a topology in the code that only runs SQL."""

import itertools
from types import SimpleNamespace

from citadelle.base.waiting import wait_until
from citadelle.clients import engine, postgres
from citadelle.model.parsing.quoting import identifier, literal
from citadelle.shared.data_paths import PGDATA

# The name needs quoting in SQL, in a connection string and in a shell.
BASE, OWNER = 'l\'été "24" $x=1', "owner"
SETTINGS = """
fsync = off
autovacuum = off
max_connections = 20
max_prepared_transactions = 5
max_notify_queue_pages = 128
hot_standby_feedback = on
wal_receiver_status_interval = 1s
logging_collector = on
log_destination = jsonlog
log_error_verbosity = verbose
log_lock_waits = on
client_connection_check_interval = 500ms
"""
SESSIONS = itertools.count()


def until(condition):
    """Wait for a condition."""
    wait_until(lambda: None if condition() else "pas encore", "Condition", 60, poll=0.2)


class Server:
    """One more server in the container of tests/standalone.py, which a test may restart."""

    def __init__(self, name, port):
        self.name, self.data = name, f"{PGDATA}/{port}"
        self.settings = SimpleNamespace(pg_port=port, postgres_user="postgres")

    def container(self, _node):
        """Return the container of any node."""
        return self.name

    def sh(self, script, *arguments):
        """Run a script whose programs reach this server."""
        variables = (f"PGDATA={self.data}", f"PGPORT={self.settings.pg_port}")
        return engine.execute(
            self.name, "env", *variables, "sh", "-ec", script, "sh", *arguments, seconds=300
        )

    def create(self):
        """Start with new data, and an application's role."""
        self.sh('initdb -N -A trust -E UTF8; echo "$1" >> $PGDATA/postgresql.conf', SETTINGS)
        self.start()
        self.sql(f"CREATE ROLE {OWNER} LOGIN", "postgres")

    def start(self, options=""):
        """Start PostgreSQL."""
        self.sh('pg_ctl start -l /dev/null -p "$(command -v postgres.distrib)" -o "$1"', options)

    def stop(self):
        """Stop PostgreSQL."""
        self.sh("pg_ctl stop")

    def reset(self):
        """Leave no session, no slot, and one empty database besides PostgreSQL's own."""
        self.sql(
            rf"""
            SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name ~ '^held';
            SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots;
            SELECT format('DROP DATABASE %I (FORCE)', datname) FROM pg_database
            WHERE oid >= 16384 \gexec
            CREATE DATABASE {identifier(BASE)} OWNER {OWNER} TEMPLATE template0
              LOCALE_PROVIDER icu ICU_LOCALE 'fr-FR' STRATEGY file_copy""",  # noqa: S608  # constants
            "postgres",
        )

    def sql(self, text, database=BASE):
        """Run SQL as the superuser."""
        return postgres.run_sql(self, "pg1", text, database=database).strip()

    def as_owner(self, text):
        """Run SQL as the application."""
        return self.sql(f"SET ROLE {OWNER}; SET search_path = public; {text}")

    def hold(self, text, event="ClientRead"):
        """Run SQL in a session that stays; return its PID once it waits for this event."""
        name = f"held{next(SESSIONS)}"
        argv = postgres.psql_argv(self, database=BASE)
        argv += [f"--command={one}" for one in (*text.split("; "), r"\! sleep 300")]
        self.sh(f'PGAPPNAME={name} "$@" > /dev/null 2>&1 &', *argv)
        state = ", ".join(map(literal, (name, event, text.split("; ")[-1])))
        query = "SELECT pid FROM pg_stat_activity WHERE (application_name, wait_event, query) = "
        query += f"({state})"
        until(lambda: self.sql(query, "postgres"))
        return int(self.sql(query, "postgres"))

    def end(self, *pids):
        """End sessions, one after the other."""
        self.sql("".join(f"SELECT pg_terminate_backend({n}, 30000);" for n in pids), "postgres")
