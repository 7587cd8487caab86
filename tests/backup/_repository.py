"""Helpers that temporarily damage the backup repository and write rows in separate WAL segments."""

from contextlib import contextmanager

from citadelle import pki
from citadelle.apply.components import teardown
from citadelle.backup import backups
from citadelle.base.waiting import wait_progressing
from citadelle.clients import connect, engine, pgbackrest
from citadelle.clients.oneoff import prune_guard
from citadelle.clients.oneoff.confined import owned
from tests.busy._operations import COMMAND_SECONDS
from tests.operator import invoke

PLACE = "/var/lib/pgbackrest"
KEPT = f"{PLACE}/backup/kept"


def shell(cluster, script, *arguments):
    """Run a shell script in the repository's jobs container."""
    jobs = pgbackrest.jobs_container(cluster.topology)
    return engine.execute(jobs, "sh", "-euc", script, "sh", *arguments).strip()


def segment_file(cluster, segment):
    """Return the path of an archived segment."""
    return shell(cluster, f'find {PLACE}/archive -name "$1-*"', segment)


@contextmanager
def damaged(cluster, path, how):
    """Run a command on a file or a folder, then put it back as it was."""
    shell(cluster, f'cp -a "$1" {KEPT}; {how} "$1"', path)
    try:
        yield
    finally:
        shell(cluster, f'rm -rf "$1"; mv {KEPT} "$1"', path)


def sql(cluster, statement, *values):
    """Run a statement as the application; return its first value, if it has one."""
    with connect.connection(cluster, "rw") as connection:
        cursor = connection.execute(statement, values or None)
        return cursor.fetchone()[0] if cursor.description else None


def now(cluster):
    """Return the primary's time, as psql prints it."""
    return sql(cluster, "SELECT clock_timestamp()::text")


def refused(cluster, *task, code=2, stdin=""):
    """Run a task that must fail, and return what it printed, on one line."""
    done = invoke(cluster.home, *task, stdin=stdin, seconds=COMMAND_SECONDS)
    print(done.stdout, done.stderr)
    assert done.returncode == code
    return " ".join((done.stdout + done.stderr).split())


def copied(cluster, kind, progress=set):
    """Trigger a pass of each worker of the offsite copy, and return its new state.

    The wait goes on while ``progress`` returns new values.
    """
    before = float(shell(cluster, "date +%s.%N"))
    name = f"{cluster.topology.backup[0]}-{'s3' if kind == 's3' else 'mirror'}"
    engine.cli.docker("restart", cluster.topology.container(name))

    def missing():
        found = pgbackrest.state(cluster.topology)["copies"][kind]
        return None if found["complete"] > before else str(found)

    wait_progressing(missing, progress, "Copie", 180)
    return pgbackrest.state(cluster.topology)["copies"][kind]


def burn(cluster):
    """Remove the cluster's containers and volumes, but keep its .env and certificates."""
    teardown.down(cluster)
    machines = cluster.topology.machines
    for name in prune_guard.find(cluster.name, pki.fingerprint(cluster.home), machines):
        engine.cli.docker("rm", name)
    engine.cli.docker("volume", "rm", *owned(cluster, "volume"))
    cluster.home.compose_env.unlink()


def take(cluster, kind):
    """Take a backup, and return its entry in the repository's state."""
    backups.take(cluster, kind, lambda _: None)
    return pgbackrest.state(cluster.topology)["backups"][-1]
