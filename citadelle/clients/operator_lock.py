"""One operator changes the cluster at a time: flock(1), on the first machine that answers."""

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
from citadelle.model.topology.machine import Machine

# Held as long as its standard input is open: the end of the operator's program, or of his
# connection, gives it back. `machines.prepare` makes the folder, for those who may drive Docker.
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
def taken(machines: Sequence[Machine], task: str) -> Iterator[None]:
    """Let no other operator change what is on these machines meanwhile.

    Raises:
        CitadelleError: when another one does, saying who, from where and since when; or when no
            machine answers.
    """
    now = datetime.now().astimezone()
    account = f"{getpass.getuser()} sur {socket.gethostname()}"
    who = shlex.quote(f"« invoke {task} », {account}, depuis {now:%H:%M:%S}")
    line = _line(machines, HOLD.format(who=who))
    pipe = subprocess.PIPE
    # Out of reach of Ctrl-C: an interrupted command keeps the lock while it undoes its work.
    with subprocess.Popen(
        line, text=True, stdin=pipe, stdout=pipe, start_new_session=True
    ) as holder:
        assert holder.stdout is not None  # noqa: S101  # asked for above
        # An empty line once it is held; nothing at all when it could not be asked for.
        if not (said := holder.stdout.readline()):
            raise CitadelleError(
                "La machine qui sait si un autre exploitant travaille ici s'est tue : relancez."
            )
        if who := printable(said.strip()):
            raise CitadelleError(f"Un autre exploitant travaille ici : {who}. Attendez sa fin.")
        yield


def _line(machines: Sequence[Machine], command: str) -> list[str]:
    """Return what runs it on the first machine that answers: the same for everybody."""
    problems = []
    for machine in machines:
        try:
            return ssh.line(machine, command)
        except ssh.UnreachableError as error:
            problems.append(str(error))
    raise CitadelleError("\n".join(problems))
