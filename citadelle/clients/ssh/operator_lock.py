"""Hold locks that every workstation sees, with flock(1) on the first reachable machine."""

from __future__ import annotations

import getpass
import os
import queue
import shlex
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path

from citadelle.base import call_log
from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.lock_state import LockState
from citadelle.base.progress import printable
from citadelle.clients import ssh
from citadelle.model.topology.inventory import Machine

# `machines.prepare` creates the first folder, for the accounts that may use Docker.
PLACE = 'place=/opt/citadelle/conduite; [ -d "$place" ] || place=/tmp'
HANDOVER_SECONDS = 120
FUNCTIONS = Path(__file__).with_suffix(".sh").read_text(encoding="utf-8")
# The locks are held while stdin is open, so they go with the operator's program or connection.
MAIN = """
(while echo poll && sleep 0.2; do :; done & cat; echo end) 2>/dev/null |
(trap release EXIT; trap '' PIPE; {steps}; serve)
"""
# A POSIX shell has no descriptor above 9, which is kept for the folder of the locks.
DESCRIPTORS = range(3, 9)


@dataclass(frozen=True)
class Request:
    """The locks to take together, and those that must only be ``free`` at that moment."""

    task: str
    names: Sequence[str]
    free: Sequence[str] = ()
    state: LockState = LockState.BUSY
    urgent: bool = False

    def script(self) -> str:
        """Return the shell program that holds these locks."""
        account = f"{getpass.getuser()} sur {socket.gethostname()}"
        now = datetime.now().astimezone()
        variables = {
            "who": f"« invoke {self.task} », {account}, depuis {now:%H:%M:%S}",
            "state": self.state,
            "note": self.state.note,
            "urgent": "yes" if self.urgent else "no",
            "handover": str(HANDOVER_SECONDS),
        }
        steps = [["enter"]]
        steps += [["require_free", name] for name in self.free]
        steps += [["take", str(DESCRIPTORS[rank]), name] for rank, name in enumerate(self.names)]
        values = [f"{name}={shlex.quote(value)}" for name, value in variables.items()]
        main = MAIN.format(steps="; ".join(map(shlex.join, steps)))
        return "\n".join([PLACE, *values, FUNCTIONS, main])


class Holder:
    """The program that holds some locks; ``taken_by`` names the urgent command that wants them."""

    def __init__(self, process: subprocess.Popen[bytes], stop: Callable[[str], None]) -> None:
        self._process, self._stop, self.taken_by = process, stop, ""
        self.answers: queue.Queue[tuple[str, str]] = queue.Queue()

    def listen(self) -> None:
        """Read the program's lines until it ends."""
        with suppress(ValueError, OSError):  # the pipe was closed
            for line in self._process.stdout or ():
                word, _, who = printable(line.decode(errors="replace").strip()).partition(" ")
                if word == "stop":
                    self._stop(who)
                elif word == "lost":
                    self.taken_by = who
                else:
                    self.answers.put((word, who))
        self.answers.put(("ended", ""))

    def set_state(self, state: LockState) -> bool:
        """Change the state, and tell whether the locks are still held."""
        assert self._process.stdin is not None  # noqa: S101  # a pipe
        with suppress(BrokenPipeError):
            self._process.stdin.write(f"state {state} {state.note}\n".encode())
        answer = self.answers.get()
        if answer[0] != "held":
            self.answers.put(answer)  # a later call gets the same answer
        return answer[0] == "held"


@contextmanager
def acquire(
    machines: Sequence[Machine],
    request: Request,
    stop: Callable[[str], None] = lambda _: None,
    tell: Callable[[str], None] = lambda _: None,
) -> Iterator[Holder]:
    """Hold all the requested locks during the block.

    Another thread calls ``stop`` when an urgent command wants interruptible locks.

    Raises:
        BusyError: when another command holds one; the message says who, where and since when.
        CitadelleError: when no machine answers.
    """
    # The records are in UTF-8, whatever each operator's locale.
    line, pipe = _command_line(machines, os.fsdecode(request.script().encode())), subprocess.PIPE
    # A new session ignores Ctrl-C, so an interrupted command keeps the lock while it rolls back.
    with call_log.Process[bytes](
        line, bufsize=0, stdin=pipe, stdout=pipe, start_new_session=True
    ) as process:
        holder = Holder(process, stop)
        threading.Thread(target=holder.listen, daemon=True).start()
        word, who = holder.answers.get()
        while word == "asking":
            tell(f"Cette commande passe avant {who}.")
            word, who = holder.answers.get()
        if word == "busy":
            state, _, who = who.partition(" ")
            raise BusyError("Un autre exploitant travaille ici", who, LockState.read(state))
        if word != "held":
            raise CitadelleError(
                "La machine qui sait si un autre exploitant travaille ici s'est tue : relancez."
            )
        yield holder


def _command_line(machines: Sequence[Machine], command: str) -> list[str]:
    """Return the command line for the first machine that answers, which all operators share."""
    problems = []
    # All are tried at once, so that two silent machines cost one timeout.
    pool = ThreadPoolExecutor(len(machines))
    attempts = [pool.submit(ssh.command_line, machine, command) for machine in machines]
    pool.shutdown(wait=False)
    for attempt in attempts:
        try:
            return attempt.result()
        except ssh.UnreachableError as error:
            problems.append(str(error))
    raise CitadelleError("\n".join(problems))
