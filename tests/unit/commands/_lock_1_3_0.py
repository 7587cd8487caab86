"""The operator lock exactly as release 1.3.0 (33db8ad3) takes it; do not update this copy."""

from __future__ import annotations

import getpass
import os
import shlex
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from datetime import datetime

from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import ssh
from citadelle.model.topology.inventory import Machine

# The lock is held while stdin is open, so it is released when the operator's program or connection
# ends. It is a directory, which every account can open. `machines.prepare` creates the first one
# for the accounts that may use Docker. A cluster's own directory goes at the end, so the lock only
# counts if that directory is still there.
HOLD = """
place=/opt/citadelle/conduite
[ -d "$place" ] || place=/tmp
umask 022
lock=$place{folder}
for try in 1 2 3; do
  mkdir -p "$lock"
  command exec 9<"$lock" || {{ [ $try = 3 ] && exit 1; continue; }}
  flock -n 9 || {{ cat "$(ls -t "$place"/citadelle-conduit{suffix}.* | head -n 1)" 2>/dev/null ||
    echo '?'; exit 1; }}
  [ "$lock" -ef /dev/fd/9 ] && break
done
own=$place/citadelle-conduit{suffix}.$(id -u)
rm -f "$own"; set -C; echo {who} > "$own"; echo
cat >/dev/null; rm -f "$own"
[ "$lock" = "$place" ] || rmdir "$lock" 2>/dev/null
"""


@contextmanager
def acquire(machines: Sequence[Machine], task: str, cluster: str = "") -> Iterator[None]:
    """Hold the operator lock of these machines for the duration of the block.

    With ``cluster``, a word that identifies it, the machine's other clusters are not locked.

    Raises:
        BusyError: when another operator holds it; the message says who, from where and since when.
        CitadelleError: when no machine answers.
    """
    now = datetime.now().astimezone()
    account = f"{getpass.getuser()} sur {socket.gethostname()}"
    who = shlex.quote(f"« invoke {task} », {account}, depuis {now:%H:%M:%S}")
    suffix = cluster and shlex.quote(f"-{cluster}")
    script = HOLD.format(who=who, suffix=suffix, folder=cluster and f"/citadelle-verrou{suffix}")
    # The record is in UTF-8, whatever each operator's locale.
    line, pipe = _command_line(machines, os.fsdecode(script.encode())), subprocess.PIPE
    # A new session ignores Ctrl-C, so an interrupted command keeps the lock while it rolls back.
    with subprocess.Popen(line, stdin=pipe, stdout=pipe, start_new_session=True) as process:
        assert process.stdout is not None  # asked for above
        # The script prints an empty line once it has the lock, and nothing if it could not run.
        if not (answer := process.stdout.readline()):
            raise CitadelleError(
                "La machine qui sait si un autre exploitant travaille ici s'est tue : relancez."
            )
        if who := printable(answer.decode(errors="replace").strip()):
            raise BusyError("Un autre exploitant travaille ici", who)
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
