"""Real drivers, each connected as `invoke db.show --driver` says, in a container of its own."""

from __future__ import annotations

import json
import subprocess
import time
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from citadelle import pki
from citadelle.apply.nodes import etcd_member
from citadelle.base.waiting import wait_until
from citadelle.clients import connect
from citadelle.deploy.images import image_build
from citadelle.observe import status
from tests import operator
from tests.clients._drivers import JARS, PROGRAMS
from tests.machines._cluster import BACK_SECONDS, ensure_primary, problems
from tests.machines._laboratory import LEG, ip

PYTHON = ("python3", "statements.py")
COMMANDS = {
    **dict.fromkeys(("libpq", "sqlalchemy", "django", "asyncpg"), PYTHON),
    "pdo": ("php", "statements.php"),
    "jdbc": ("java", "-cp", f"{JARS}:/drivers", "Statements"),
    "node-postgres": ("node", "statements.js"),
    "pgx": ("/drivers/statements",),
}
STATES = ("sending", "waiting", "idle")
# An application waits this long between two requests, and after an error.
PAUSE_SECONDS = 0.2
# An idle application gets its next request this long after a fault, before its keepalives have
# ended its connection.
IDLE_SECONDS = 10
# An application that has not written after this long is blocked.
BLOCKED_SECONDS = 60


@dataclass
class Application:
    """A driver's program, which runs one statement at a time."""

    process: subprocess.Popen[str]

    def execute(self, statement):
        """Return "ok", or the driver's error."""
        print(statement, file=self.process.stdin, flush=True)
        answer = self.process.stdout.readline().strip()
        assert answer, "le programme est arrêté"
        return answer

    def write_while(self, condition):
        """Keep writing, and return the errors."""
        answers = []
        while condition():
            answers.append(self.execute(connect.WRITE))
            time.sleep(PAUSE_SECONDS)
        assert answers
        return [answer for answer in answers if answer != "ok"]

    def write_again(self):
        """Write until it succeeds, and return that moment."""
        while self.execute(connect.WRITE) != "ok":
            time.sleep(PAUSE_SECONDS)
        return time.monotonic()


@contextmanager
def _started(cluster, image, example, name):
    """Start a program whose network has the example's sysctl file, and connect it."""
    lines = (example["sysctl"] or "").splitlines()
    sysctls = [f"--sysctl={line.replace(' ', '')}" for line in lines if not line.startswith("#")]
    authority = pki.clients_file(cluster.home)
    options = [f"--name={name}", f"--volume={authority}:{authority}:ro", *sysctls]
    program = [*COMMANDS[example["driver"]], example["driver"], example["text"]]
    argv = ["docker", "run", "--rm", "--interactive", *options, image, *program]
    with subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            print(cluster.settings.app_password.reveal(), file=process.stdin, flush=True)
            application = Application(process)
            assert application.execute(connect.WRITE) == "ok"
            yield application
        finally:
            subprocess.run(["docker", "rm", "--force", name], capture_output=True, check=True)


@contextmanager
def applications(cluster, states, *options):
    """Yield threads, and an application for each driver and state; their end frees the threads."""
    image = image_build.build_standalone(cluster.settings, PROGRAMS)
    with ThreadPoolExecutor(len(COMMANDS) * len(states)) as threads, ExitStack() as stack:
        found = {}
        for driver in COMMANDS:
            show = ("db.show", cluster.settings.app_database, "--json", "--driver", driver)
            example = json.loads(operator.invoke(cluster.home, *show, *options).stdout)
            for state in states:
                name = f"application-{cluster.name}-{driver}-{state}"
                found[driver, state] = stack.enter_context(_started(cluster, image, example, name))
        yield threads, found


def await_sleepers(cluster, count):
    """Wait until this many queries are in pg_sleep."""
    query = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
    with connect.connection(cluster, "rw") as connection:
        wait_until(
            lambda: None if connection.execute(query).fetchone() == (count,) else "pas toutes",
            "Requêtes en cours",
            BACK_SECONDS,
        )


def settle_on_pg1(cluster):
    """Make pg1 the primary, with a standby ready to replace it, and etcd's leader elsewhere."""
    ensure_primary(cluster, "pg1")
    etcd_member.transfer_leadership(cluster, "etcd2")
    wait_until(
        lambda: None if status.observe(cluster).failover_candidates else "aucun successeur",
        "Un successeur",
        BACK_SECONDS,
    )


@contextmanager
def _no_unreachable_reply(host):
    """Keep a server's ARP entry, as a router may: nothing then tells a client that it is gone."""
    entry = (str(host.address), "lladdr", host.card, "dev", LEG)
    ip("neighbour", "replace", *entry, "nud", "permanent")
    try:
        yield
    finally:
        ip("neighbour", "delete", *entry)


def _recover(application, state, lost):
    """Return the seconds without a write: since the fault, or since an idle client's request."""
    if state == "waiting":
        assert application.execute("SELECT pg_sleep(3600)") != "ok"
    elif state == "sending":
        application.write_while(lambda: not lost.done())
    start = lost.result()
    if state == "idle":
        time.sleep(IDLE_SECONDS)  # being idle is the subject of the test
        start = time.monotonic()
    return application.write_again() - start


def outages_after_a_power_cut(lab, cluster, *options):
    """Cut srv1, which has the primary and the first entry; return each application's outage."""
    settle_on_pg1(cluster)
    host = lab.hosts["srv1"]
    lost = Future()
    try:
        with (
            _no_unreachable_reply(host),
            applications(cluster, STATES, *options) as (threads, found),
        ):
            outages = {
                (driver, state): threads.submit(_recover, application, state, lost)
                for (driver, state), application in found.items()
            }
            try:
                await_sleepers(cluster, len(COMMANDS))
            finally:
                host.unplug()
                lost.set_result(time.monotonic())
            host.cut_power()
            wait(outages.values(), IDLE_SECONDS + BLOCKED_SECONDS)
            return {key: one.result() if one.done() else None for key, one in outages.items()}
    finally:
        host.cut_power()
        host.boot()
        wait_until(lambda: problems(cluster), "srv1 de retour", BACK_SECONDS)
