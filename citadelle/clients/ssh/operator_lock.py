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
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum

from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.progress import printable
from citadelle.clients import ssh
from citadelle.model.topology.inventory import Machine


class State(StrEnum):
    """What a holder lets other commands expect; the value ends the record that they read."""

    BUSY = ""
    # It is worth waiting for.
    BRIEF = ", pour un instant"
    # An urgent command takes its locks, even if its workstation no longer answers.
    IDLE = ", en attente"
    # An urgent command asks it to stop, and waits for its cleanup.
    INTERRUPTIBLE = ", interruptible"


# `machines.prepare` creates the first folder, for the accounts that may use Docker.
PLACE = 'place=/opt/citadelle/conduite; [ -d "$place" ] || place=/tmp'
HANDOVER_SECONDS = 120
# A lock is a directory, which every account can open, and a record beside it names its holder. The
# last holder removes the directory, so a lock only counts if its directory is still there.
FUNCTIONS = r"""
umask 022; set -C; export LC_ALL=C
own=$(id -u).$$ records= held= queued= waiter=

lock() {  # descriptor, directory, -s or -x, seconds
  for try in 1 2 3; do
    mkdir -p "$2"
    { eval "command exec $1<\"\$2\""; } 2>/dev/null || continue
    flock "$3" -w "$4" "$1" || return 1
    if [ "$2" -ef "/dev/fd/$1" ]; then return 0; fi
  done
  exit 1
}
unlock() {  # descriptor, directory
  if [ "$2" != "$place" ] && flock -xn "$1" && [ "$2" -ef "/dev/fd/$1" ]; then
    rmdir "$2" 2>/dev/null
  fi
  eval "exec $1<&-"
}
read_holder() {
  record=$(ls -t "$place/citadelle-conduit$1".* 2>/dev/null | head -n 1)
  holder=$(head -n 1 "$record" 2>/dev/null)
}
refuse() { printf 'busy %s\n' "${holder:-?}"; exit 1; }

take() {  # descriptor, name
  folder=$place/citadelle-verrou$2
  # A full disk has no room for a new directory: the single lock of 1.3.0 then stands for all.
  if ! mkdir -p "$folder" 2>/dev/null && flock -xn 9 2>/dev/null; then write_records; return; fi
  if ! lock "$1" "$folder" -x 0.3; then
    read_holder "$2"
    case $urgent$holder in yes*"$idle" | yes*"$interruptible") ;; *) refuse ;; esac
    request=$place/demande-${record##*/}
    printf '%s\n' "$who" 2>/dev/null >"$request"
    printf 'asking %s\n' "$holder"
    lock "$1" "$folder" -x "$handover" || { rm -f "$request"; refuse; }
    rm -f "$request"
  fi
  rm -f "$place/citadelle-conduit$2".* 2>/dev/null
  held="$held $1:${folder#"$place"}" records="$records citadelle-conduit$2.$own"
  write_records
}
require_free() {  # name
  [ -d "$place/citadelle-verrou$1" ] || return 0
  if ! lock 3 "$place/citadelle-verrou$1" -s 0.3; then
    read_holder "$1"
    case $holder in *"$idle") ;; *) refuse ;; esac
  fi
  unlock 3 "$place/citadelle-verrou$1"
}
# Up to 1.3.0, every command takes one exclusive lock, which later releases share.
exclude_earlier_release() {  # name, whether to keep it
  folder=$place${1:+/citadelle-verrou$1}
  if lock 9 "$folder" -s 0.3; then
    if [ "$2" = yes ]; then records="citadelle-conduit$1.$own"; fi
  else
    read_holder "$1"
    task=${holder#*invoke }
    case " $tolerated " in *" ${task%% *} "*) [ -n "$task" ] || refuse ;; *) refuse ;; esac
    if [ "$2" = yes ]; then
      # This locks our descriptor as soon as that task ends, before the next one can start.
      flock -s 9 >/dev/null 2>&1 &
      waiter=$! queued=$folder queued_record=citadelle-conduit$1.$own
    fi
  fi
  if [ "$2" = yes ]; then held="9:${folder#"$place"}"; else unlock 9 "$folder"; fi
}

write_records() {
  for name in $records; do
    rm -f "$place/$name"; printf '%s\n' "$who$state" >"$place/$name"
  done
}
poll() {
  if [ -n "$queued" ] && flock -sn 9; then
    waiter=
    if [ "$queued" -ef /dev/fd/9 ] || lock 9 "$queued" -s 0; then
      queued= records="$records $queued_record"; write_records
    fi
  fi
  for name in $records; do
    [ -s "$place/demande-$name" ] || continue
    case $state in
      "$idle") printf 'lost %s\n' "$(head -n 1 "$place/demande-$name")"; exit ;;
      "$interruptible") printf 'stop %s\n' "$(head -n 1 "$place/demande-$name")" ;;
    esac
  done
}
serve() {
  echo held
  while read -r order; do
    case $order in
      poll) poll ;;
      state*) poll; state=${order#state}; write_records; echo held ;;
      *) exit ;;
    esac
  done
}
release() {
  if [ -n "$waiter" ]; then kill "$waiter" 2>/dev/null; fi
  for name in $records; do rm -f "$place/$name"; done
  for one in $held; do unlock "${one%%:*}" "$place${one#*:}"; done
  echo ended 2>/dev/null
}
"""
# The locks are held while stdin is open, so they go with the operator's program or connection.
MAIN = """
(while echo poll && sleep 0.2; do :; done & cat; echo end) 2>/dev/null |
(trap release EXIT; trap '' PIPE; {steps}; serve)
"""
# A POSIX shell has no descriptor above 9, which is kept for the lock of earlier releases.
DESCRIPTORS = range(3, 9)


@dataclass(frozen=True)
class Request:
    """The locks to take together, and those that must only be ``free`` at that moment.

    ``earlier`` names the single lock of 1.3.0, which is checked, and kept with ``keep_earlier``.
    The ``tolerated`` tasks of that release may hold it.
    """

    task: str
    names: Sequence[str]
    free: Sequence[str] = ()
    state: State = State.BUSY
    urgent: bool = False
    earlier: str = ""
    keep_earlier: bool = False
    tolerated: Sequence[str] = ()

    def script(self) -> str:
        """Return the shell program that holds these locks."""
        account = f"{getpass.getuser()} sur {socket.gethostname()}"
        now = datetime.now().astimezone()
        variables = {
            "who": f"« invoke {self.task} », {account}, depuis {now:%H:%M:%S}",
            "state": self.state,
            "idle": State.IDLE,
            "interruptible": State.INTERRUPTIBLE,
            "urgent": "yes" if self.urgent else "no",
            "tolerated": " ".join(self.tolerated),
            "handover": str(HANDOVER_SECONDS),
        }
        steps = [["exclude_earlier_release", self.earlier, "yes" if self.keep_earlier else "no"]]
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

    def set_state(self, state: State) -> bool:
        """Change the state, and tell whether the locks are still held."""
        assert self._process.stdin is not None  # noqa: S101  # a pipe
        with suppress(BrokenPipeError):
            self._process.stdin.write(f"state{state}\n".encode())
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
    with subprocess.Popen(line, 0, stdin=pipe, stdout=pipe, start_new_session=True) as process:
        holder = Holder(process, stop)
        threading.Thread(target=holder.listen, daemon=True).start()
        word, who = holder.answers.get()
        while word == "asking":
            tell(f"Cette commande passe avant {who}.")
            word, who = holder.answers.get()
        if word == "busy":
            raise BusyError("Un autre exploitant travaille ici", who)
        if word != "held":
            raise CitadelleError(
                "La machine qui sait si un autre exploitant travaille ici s'est tue : relancez."
            )
        yield holder


def _command_line(machines: Sequence[Machine], command: str) -> list[str]:
    """Return the command line for the first machine that answers, which all operators share."""
    problems = []
    for machine in machines:
        try:
            return ssh.command_line(machine, command)
        except ssh.UnreachableError as error:
            problems.append(str(error))
    raise CitadelleError("\n".join(problems))
