"""Decide which commands may run together, from the resources that each one needs.

A resource has one holder at a time, and nothing starts while the nodes are being changed. A command
waits for a brief holder, and is refused by any other. An urgent command also takes the resources of
a holder that is idle or interruptible.

Each resource is locked on a machine of the cluster, and also in the operator's folder, in case that
machine is lost. Outside `running`, as in the lab's own clusters, nothing is locked.
"""

from __future__ import annotations

import hashlib
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field

from citadelle import pki
from citadelle.base import files, program
from citadelle.base.call_log import ignoring
from citadelle.base.errors import BusyError, CitadelleError
from citadelle.base.lock_state import LockState
from citadelle.base.needs import DECLARATIONS, NODES, REPOSITORY, Needs
from citadelle.base.workspace import Home
from citadelle.clients.ssh import operator_lock
from citadelle.clients.ssh.operator_lock import Holder, Request
from citadelle.model.topology import inventory

# A brief holder is waited for this long. It may be stuck on the very outage that an urgent command
# will end, so such a command then goes on without the declarations.
BRIEF_SECONDS = 60.0
# A command tries again instead of queueing, so that it holds nothing while it waits.
RETRY_SECONDS = 1.0
# A holder has no record for a moment when it starts, ends or changes its state.
UNNAMED_TRIES = 3
DATABASE_PREFIX = "database-"


class DisplacedError(CitadelleError):
    """The command has lost its resources, and must not touch them, even to clean up."""


def database(name: str) -> str:
    """Return the resource that stands for one database."""
    return DATABASE_PREFIX + hashlib.sha256(name.encode(errors="replace")).hexdigest()[:16]


@dataclass
class _Group:
    """Resources that were taken together."""

    resources: Sequence[str]
    state: LockState
    holder: Holder | None = None
    in_folder: ExitStack = field(default_factory=ExitStack)


@dataclass
class _Command:
    """The running command, and what it holds."""

    home: Home
    task: str
    needs: Needs
    groups: list[_Group] = field(default_factory=list)
    stopped_by: str = ""

    def holds(self, resource: str) -> bool:
        return any(resource in group.resources for group in self.groups)

    def take(self, resources: Sequence[str], *, patient: bool = False) -> ExitStack:
        """Apply the rule, and return the stack that releases the resources."""
        deadline, announced = time.monotonic() + BRIEF_SECONDS, None
        # The nodes come last, so that they are not held while the rest is waited for.
        resources, unnamed = sorted(resources, key=lambda one: one == NODES), 0
        while True:
            try:
                return self._try(resources)
            except BusyError as busy:
                if not busy.holder and unnamed < UNNAMED_TRIES:
                    unnamed += 1
                    continue
                brief = busy.state is LockState.BRIEF
                late = time.monotonic() >= deadline
                if brief and late and self.needs.urgent and DECLARATIONS in resources:
                    _tell(f"Cette commande n'attend plus {busy.holder}.")
                    resources = [one for one in resources if one != DECLARATIONS]
                    continue
                if not patient and (late or not brief):
                    raise
                if busy.holder != announced:
                    _tell(f"Cette commande attend la fin de {busy.holder or '?'}.")
                    announced = busy.holder
            time.sleep(RETRY_SECONDS)

    def _try(self, resources: Sequence[str]) -> ExitStack:
        group = _Group(resources, self._state(resources))
        with ExitStack() as stack:
            if not self.needs.local:
                group.holder = self._lock_machine(group, stack)
            stack.enter_context(group.in_folder)
            self.lock_folder(group)
            self.groups.append(group)
            stack.callback(self.groups.remove, group)
            return stack.pop_all()

    def _state(self, resources: Sequence[str]) -> LockState:
        if DECLARATIONS in resources and {NODES, REPOSITORY}.isdisjoint(resources):
            return LockState.BRIEF
        return LockState.INTERRUPTIBLE if self.needs.interruptible else LockState.BUSY

    def _lock_machine(self, group: _Group, stack: ExitStack) -> Holder | None:
        path, own = self.home.machines, ""
        machines = inventory.load(path).machines if path.is_file() else ()
        with ignoring(CitadelleError):
            own = f"-{pki.fingerprint(self.home)[:16]}"
        if len(machines) <= 1 and not own:  # without certificates, this folder reaches no cluster
            return None
        # Clusters that share several machines must not restart them at the same time.
        scope = "" if len(machines) > 1 else own
        nodes, wanted = f"{scope}-{NODES}", group.resources
        checks_nodes = not self.groups or DECLARATIONS in wanted
        request = Request(
            self.task,
            [nodes if one == NODES else f"{own}-{one}" for one in wanted],
            free=[nodes] if checks_nodes and not (NODES in wanted or self.holds(NODES)) else [],
            state=group.state,
            urgent=self.needs.urgent,
        )
        lock = operator_lock.acquire(machines or [inventory.HERE], request, self._stop, _tell)
        return stack.enter_context(lock)

    def lock_folder(self, group: _Group) -> None:
        for one in group.resources:
            if one.startswith(DATABASE_PREFIX):
                continue
            path = self.home.lock if one == DECLARATIONS else self.home.build / f"{one}.lock"
            lock = files.locked(path, f"invoke {self.task}", state=group.state)
            group.in_folder.enter_context(lock)

    def _stop(self, who: str) -> None:
        """Interrupt the command once, so that it cleans up as after Ctrl-C."""
        if not self.stopped_by:
            self.stopped_by = who
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGTERM)

    def resume(self, writer: bytes) -> None:
        """End an idle period; raise CitadelleError if another command has come in between."""
        for group in self.groups:
            if group.holder and not group.holder.set_state(group.state):
                who = group.holder.taken_by or "sa connexion a été coupée"
                raise CitadelleError(f"Cette commande a perdu son tour ({who}).")
        if self.last_writer() != writer:
            raise CitadelleError("Une autre commande a pu changer ce dossier.")
        for group in self.groups:
            self.lock_folder(group)

    def last_writer(self) -> bytes:
        """Return the record of the last command that could change the files that this one read."""
        if self.needs.local or not self.holds(DECLARATIONS):
            return b""
        return self.home.lock.read_bytes()


_current: ContextVar[_Command | None] = ContextVar("command", default=None)


def _tell(text: str) -> None:
    print(program.rewrite_commands(text), file=sys.stderr, flush=True)


@contextmanager
def running(home: Home, task: str, needs: Needs, databases: Sequence[str] = ()) -> Iterator[None]:
    """Hold what a command needs, and these databases; raise BusyError if the rule refuses it."""
    command = _current.get() or _Command(home, task, needs)
    wanted = dict.fromkeys((*needs.resources, *map(database, databases)))
    token = _current.set(command)
    try:
        with holding(*wanted) if command.groups else command.take([*wanted]):
            yield
    except KeyboardInterrupt:
        if not command.stopped_by:
            raise
        raise DisplacedError(
            f"Cette commande a laissé la place à {command.stopped_by}. Relancez-la ensuite."
        ) from None
    finally:
        _current.reset(token)


@contextmanager
def holding(*resources: str, patient: bool = False) -> Iterator[None]:
    """Hold more resources for one step. A ``patient`` step ends long work, and is never refused."""
    with ExitStack() as stack:
        command = _current.get()
        if command and (missing := [one for one in resources if not command.holds(one)]):
            stack.enter_context(command.take(missing, patient=patient))
        yield


@contextmanager
def idle(advice: str, *, only_with: str = "") -> Iterator[None]:
    """Let an urgent command take this one's resources while it waits, if it holds ``only_with``.

    The machine keeps them otherwise, so what was checked before the wait is still true after it.

    Raises:
        DisplacedError: with ``advice``, if another command may have used them meanwhile.
    """
    command = _current.get()
    if command is None or (only_with and not command.holds(only_with)):
        yield
        return
    writer = command.last_writer()
    for group in command.groups:
        group.in_folder.close()
        if group.holder:
            group.holder.set_state(LockState.IDLE)
    try:
        yield
    finally:
        try:
            command.resume(writer)
        except CitadelleError as error:
            raise DisplacedError(f"{error} {advice}") from None
