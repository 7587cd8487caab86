"""Let one operator at a time change the cluster, with flock(1) on the first reachable machine."""

from __future__ import annotations

import getpass
import shlex
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import ssh
from citadelle.model.topology.inventory import Machine

# The lock is held while stdin is open, so it is released when the operator's program or connection
# ends. `machines.prepare` creates the folder for the accounts that may use Docker.
HOLD = """
place=/opt/citadelle/conduite
[ -d "$place" ] || place=/tmp
exec 9<"$place"
flock -n 9 || {{ cat "$(ls -t "$place"/citadelle-conduit.* | head -n 1)"; exit 1; }}
own=$place/citadelle-conduit.$(id -u)
umask 022
rm -f "$own"; set -C; echo {who} > "$own"; echo
cat >/dev/null; rm -f "$own"
"""


@contextmanager
def acquire(machines: Sequence[Machine], task: str) -> Iterator[None]:
    """Hold the operator lock of these machines for the duration of the block.

    Raises:
        CitadelleError: when another operator holds it (the message says who, from where and since
            when), or when no machine answers.
    """
    now = datetime.now().astimezone()
    account = f"{getpass.getuser()} sur {socket.gethostname()}"
    who = shlex.quote(f"« invoke {task} », {account}, depuis {now:%H:%M:%S}")
    line = _command_line(machines, HOLD.format(who=who))
    pipe = subprocess.PIPE
    # A new session ignores Ctrl-C, so an interrupted command keeps the lock while it rolls back.
    with subprocess.Popen(
        line, text=True, stdin=pipe, stdout=pipe, start_new_session=True
    ) as process:
        assert process.stdout is not None  # noqa: S101  # asked for above
        # The script prints an empty line once it has the lock, and nothing if it could not run.
        if not (answer := process.stdout.readline()):
            raise CitadelleError(
                "La machine qui sait si un autre exploitant travaille ici s'est tue : relancez."
            )
        if who := printable(answer.strip()):
            raise CitadelleError(f"Un autre exploitant travaille ici : {who}. Attendez sa fin.")
        yield


def _command_line(machines: Sequence[Machine], command: str) -> list[str]:
    """Return the command line for the first machine that answers, which all operators share."""
    problems = []
    for machine in machines:
        try:
            return ssh.command_line(machine, command)
        except ssh.UnreachableError as error:
            problems.append(str(error))
    raise CitadelleError("\n".join(problems))
