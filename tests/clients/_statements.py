"""Real drivers, each connected as `invoke db.show --driver` says, in a container of its own."""

from __future__ import annotations

import subprocess
import time
from contextlib import contextmanager
from dataclasses import dataclass

from citadelle import pki
from citadelle.clients import connect
from tests.clients._drivers import JARS

PYTHON = ("python3", "statements.py")
COMMANDS = {
    **dict.fromkeys(("libpq", "sqlalchemy", "django", "asyncpg"), PYTHON),
    "pdo": ("php", "statements.php"),
    "jdbc": ("java", "-cp", f"{JARS}:/drivers", "Statements"),
    "node-postgres": ("node", "statements.js"),
    "pgx": ("/drivers/statements",),
}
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
def started(cluster, image, example, name, network="bridge"):
    """Start a program whose network has the example's sysctl file, and connect it."""
    lines = (example["sysctl"] or "").splitlines()
    sysctls = [f"--sysctl={line.replace(' ', '')}" for line in lines if not line.startswith("#")]
    authority = pki.clients_file(cluster.home)
    mount = f"--volume={authority}:{authority}:ro"
    options = [f"--name={name}", f"--network={network}", mount, *sysctls]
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


def recover(application, state, lost):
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
