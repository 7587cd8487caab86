"""Pause the clients at every PgBouncer, so that they do not notice a change behind it.

PAUSE waits for the transactions in progress, closes every connection to PostgreSQL, and lets
clients queue. RESUME is always sent: from here at the end of the block, or by the timers of
`resume_timer` if this process dies.

Every database is paused, since a client may come to any of them. Those in use are paused last and
resumed first, so that their clients do not wait for the others.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent import futures
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial

from citadelle.apply.switchover import drain, resume_timer
from citadelle.apply.switchover.drain import Drain, DrainOptions
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import pgbouncer, pgbouncer_batch
from citadelle.clients.pgbouncer import LOOKUP, NOT_PAUSED, Connection, Database
from citadelle.clients.pgbouncer_batch import BatchConsole, batches
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# How long PAUSE may wait for the transactions in progress, in seconds; every client waits too.
PAUSE_SECONDS = 2.0
# Opening a connection to PostgreSQL takes some 30 ms; a busy pooler opens one after another.
QUIET_SECONDS = 2.0
QUIET_POLL_SECONDS = 0.002
# The time reserved for sending RESUME before the resume timers fire.
MARGIN_SECONDS = 1.0
# The interval between two renewals of the timers, and the time for a command to reach its pooler.
RENEW_SECONDS, SENT_SECONDS = 2.0, 0.1
# query_wait_timeout (pgbouncer.ini), of which a database paused early may have used a part.
USUAL_WAIT_SECONDS = 60
DEFAULT_WAIT = DrainOptions()


@dataclass
class Pause:
    """A pause in progress; ``durations`` (seconds) and ``expired`` fill as databases resume."""

    consoles: dict[str, BatchConsole]
    deadline: float
    # How long the resume timers let the pause last, in seconds.
    limit: int = resume_timer.TIMER_SECONDS
    held: dict[Database, float] = field(default_factory=dict)
    # The databases that had a connection to PostgreSQL when they were paused.
    used: set[Database] = field(default_factory=set)
    durations: dict[Database, float] = field(default_factory=dict)
    expired: list[Database] = field(default_factory=list)
    # The poolers on which RESUME failed; their own timers will send it.
    unreached: set[str] = field(default_factory=set)
    switch: resume_timer.Timers | None = None
    sending: list[futures.Future[None]] = field(default_factory=list)

    def on_each_pooler(
        self,
        databases: Sequence[Database],
        work: Callable[[str, Sequence[Database]], None],
        meanwhile: Callable[[], None] = lambda: None,
    ) -> None:
        """Run ``work`` on each pooler's databases, in threads that Ctrl-C does not interrupt."""
        poolers = dict.fromkeys(d.pooler for d in databases)
        with futures.ThreadPoolExecutor(len(poolers) or 1) as pool:
            for pooler in poolers:
                own = [d for d in databases if d.pooler == pooler]
                self.sending.append(pool.submit(work, pooler, own))
            while futures.wait(self.sending, SENT_SECONDS).not_done:
                meanwhile()
        ended, self.sending = self.sending, []
        for task in ended:
            task.result()

    def renew(self) -> None:
        """Restart the pause's countdown, unless a timer has already ended it."""
        if self.switch:
            with ignoring(CitadelleError):
                now = time.monotonic()
                self.switch.renew()
                self.deadline = now + self.limit - MARGIN_SECONDS

    def resume(self, wanted: Callable[[Database], bool] = lambda _: True) -> None:
        """Resume the ``wanted`` databases; by default, all those that are still paused."""
        problems: list[str] = []

        def outlast() -> None:
            """Keep the timers from firing while a slow pooler resumes its unused databases."""
            if self.left() < self.limit / 2:
                self.renew()

        # After Ctrl-C, a PAUSE may still be on its way.
        futures.wait(self.sending)
        self.sending.clear()
        chosen = [d for d in self.held if wanted(d)]
        chosen.sort(key=lambda d: (d.name != LOOKUP, d not in self.used))
        self.on_each_pooler(chosen, partial(self._resume_on, problems), outlast)
        if problems:
            raise CitadelleError(
                f"RESUME refusé : {', '.join(problems)}. Le minuteur de reprise le fera dans "
                f"{self.limit} s au plus ; vérifiez avec « invoke status »."
            )

    def _resume_on(self, problems: list[str], pooler: str, databases: Sequence[Database]) -> None:
        since = {d.name: (d, self.held.pop(d)) for d in databases}
        refusals: set[str] = set()
        try:
            for batch in batches(since):
                refusals.update(self.consoles[pooler].run("RESUME", batch))
                for database, start in (since[name] for name in batch):
                    self.durations[database] = time.monotonic() - start
                    if (late := f"database {database.name} {NOT_PAUSED}") in refusals:
                        refusals.remove(late)
                        self.expired.append(database)
        except CitadelleError as error:
            refusals = {str(error)}
        if refusals:
            problems.append(f"{pooler} ({min(refusals)})")
            self.unreached.add(pooler)

    def left(self) -> float:
        """Return how many seconds remain before the clients must be resumed."""
        return max(0.0, self.deadline - time.monotonic())

    def problem(self) -> str | None:
        """Return what clients may have noticed, in French."""
        if not self.expired:
            return None
        return (
            f"Le minuteur de reprise a expiré avant la fin ({self.limit} s) : "
            f"{pgbouncer.names(self.expired)}. Des clients ont pu voir des erreurs."
        )


@contextmanager
def paused(
    cluster: Cluster,
    steps: Steps,
    wanted: Callable[[Database], bool] = lambda _: True,
    seconds: int = resume_timer.TIMER_SECONDS,
    wait: DrainOptions = DEFAULT_WAIT,
) -> Iterator[Pause]:
    """Pause the ``wanted`` databases of every pooler during the block, for at most ``seconds``.

    Long transactions are waited for first, while the other clients go on.

    Raises:
        CitadelleError: before anything is paused if a pooler does not answer or is already paused;
            with everything resumed if a transaction outlasts the wait.
    """
    with ExitStack() as stack:
        with steps.step("Consoles et minuteur de reprise des PgBouncer"):
            resume_timer.wait_ended(cluster.topology)
            consoles = stack.enter_context(pgbouncer.consoles(cluster))
            senders = {
                name: stack.enter_context(pgbouncer_batch.console(cluster, name))
                for name in consoles
            }
            known = pausable_databases(
                cluster.topology, consoles, with_sessions=wait.direct or wait.sessions
            )
            databases = [d for d in known if wanted(d)]
            switch = resume_timer.arm(cluster.topology, databases, seconds)
            if seconds > resume_timer.TIMER_SECONDS:
                stack.enter_context(_longer_timeouts(consoles.values(), seconds))
        pause = Pause(senders, 0.0, seconds, switch=switch)
        controller = _PauseController(cluster, consoles, pause, databases, switch)
        try:
            with steps.step("Fin des transactions longues, PAUSE des PgBouncer"):
                controller.hold(Drain(cluster, controller, wait))
            yield pause
        finally:
            # Resume first, so that the timers stay armed where RESUME fails.
            pause.resume()
            switch.disarm(pause.unreached)


@dataclass
class _PauseController:
    """Sends the commands of one pause, and renews its timers meanwhile."""

    cluster: Cluster
    consoles: dict[str, Connection]
    pause: Pause
    databases: Sequence[Database]
    switch: resume_timer.Timers
    renewed: float = field(default_factory=time.monotonic)
    undrained: int = 0

    def hold(self, drain: Drain) -> None:
        """Pause every database or none; retry if a transaction begins just before the PAUSE."""
        while True:
            drain.wait()
            if not (late := self._pause_all()):
                return
            if drain.expired():
                raise CitadelleError(
                    f"PAUSE impossible sur {pgbouncer.names(late)} (plus de "
                    f"{PAUSE_SECONDS:.0f} s) : une transaction dure. Rien n'a été changé, "
                    "les clients continuent (ceux du mode session, parfois sur une nouvelle "
                    "connexion). Voir --wait et --terminate-after."
                )
            self.pause.resume()
            drain.again()

    def _pause_all(self) -> list[Database]:
        """Pause session-mode pools while the others serve, then the rest; return the late ones."""
        self.keep_alive(0)
        if late := self._give([d for d in self.databases if d.session], SENT_SECONDS):
            if not drain.end_sessions(
                self.cluster, self.consoles, late, PAUSE_SECONDS, self.undrained
            ):
                self.undrained += 1
                return late
            self.keep_alive(0)
        late = self._give([d for d in self.databases if not d.session], PAUSE_SECONDS)
        self.pause.deadline = self.renewed + self.pause.limit - MARGIN_SECONDS
        return late

    def begin(self, name: str) -> None:
        """Pause one database, without waiting for its transactions."""
        self.keep_alive()
        self._give([d for d in self.databases if d.name == name], 0)

    def release(self, name: str) -> None:
        """Resume one database."""
        self.pause.resume(lambda database: database.name == name)

    def keep_alive(self, after: float = RENEW_SECONDS) -> None:
        """Renew the timers if the last renewal is at least ``after`` seconds old."""
        if (now := time.monotonic()) - self.renewed >= after:
            self.switch.renew()
            self.renewed = now

    def _give(self, databases: Sequence[Database], seconds: float) -> list[Database]:
        """Pause databases, and return those in which a transaction outlasts ``seconds``."""
        if not databases:
            return []
        if any(d.session for d in databases):
            pgbouncer.await_gap_in_logins(self.consoles.values())
        _wait_no_login(self.consoles, [d for d in self.databases if not d.session])
        busy = {name: pgbouncer.connected(console) for name, console in self.consoles.items()}
        used = [d for d in databases if d.name == LOOKUP or d.name in busy[d.pooler]]
        self.pause.used.update(used)
        unused = [d for d in databases if d not in self.pause.used]
        self.pause.on_each_pooler(unused, self._send, self.keep_alive)
        self.pause.on_each_pooler([d for d in databases if d in self.pause.used], self._send)
        return pgbouncer.await_drained(self.consoles, databases, seconds)

    def _send(self, pooler: str, databases: Sequence[Database]) -> None:
        """Send PAUSE for each database, at a moment when it is not opening a connection."""
        left, start = {d.name: d for d in databases}, time.monotonic()
        while left:
            waited, opening = time.monotonic() - start, pgbouncer.logging_in(self.consoles[pooler])
            if waited > SENT_SECONDS:  # a session pool may never stop opening connections
                opening -= {d.name for d in left.values() if d.session}
            if batch := next(batches(name for name in left if name not in opening), []):
                # Record it before PAUSE is sent, so that the end of the block always resumes it.
                for name in batch:
                    self.pause.held.setdefault(left.pop(name), time.monotonic())
                if errors := self.pause.consoles[pooler].run("PAUSE", batch):
                    raise CitadelleError(
                        f"PAUSE impossible sur {pooler} ({errors[0]}). Rien n'a été changé ; "
                        "voir « invoke status »."
                    )
            elif waited > QUIET_SECONDS:
                raise _still_opening(left.values())
            else:
                time.sleep(QUIET_POLL_SECONDS)


@contextmanager
def _longer_timeouts(consoles: Collection[Connection], seconds: int) -> Iterator[None]:
    """Raise the poolers' wait timeouts during the block: pgbouncer.ini's only fit a switchover."""
    try:
        for connection in consoles:
            pgbouncer.set_wait_timeouts(connection, seconds + USUAL_WAIT_SECONDS)
        yield
    finally:
        for connection in consoles:
            with ignoring(CitadelleError):  # a dead pooler has nothing to reload
                pgbouncer.reload(connection)


def pausable_databases(
    topology: Topology, consoles: dict[str, Connection], *, with_sessions: bool = True
) -> list[Database]:
    """Return the databases of every pooler, except those that an operator has paused.

    Raises:
        CitadelleError: if a whole pooler is paused, or its lookups of passwords.
    """
    databases = [
        d
        for name, c in consoles.items()
        for d in pgbouncer.databases(topology, name, c, sessions=with_sessions)
    ]
    stopped = [name for name, connection in consoles.items() if pgbouncer.paused(connection)]
    already = stopped + [pgbouncer.names([d]) for d in databases if d.paused and d.name == LOOKUP]
    if already:
        raise CitadelleError(
            f"Déjà en pause : {', '.join(already)}. Rien n'a été touché : RESUME d'abord, ou "
            "demandez à qui l'a posée."
        )
    return [one for one in databases if not one.paused]


def _wait_no_login(consoles: dict[str, Connection], databases: Sequence[Database]) -> None:
    """Wait for a moment when none of these databases is opening a connection to PostgreSQL.

    PAUSE would close it, and PgBouncer takes that for a failed login: the first queries after
    RESUME would be refused ("server login has been failing", check_fast_fail in src/objects.c).
    Among many busy databases that moment may never come; each is then paused at its own.

    Raises:
        CitadelleError: if one of them was opening a connection all the while.
    """
    end, stuck = time.monotonic() + QUIET_SECONDS, list(databases)
    while time.monotonic() < end:
        opening = {name: pgbouncer.logging_in(console) for name, console in consoles.items()}
        if not any(d.name in opening[d.pooler] for d in databases):
            return
        stuck = [d for d in stuck if d.name in opening[d.pooler]]
        time.sleep(QUIET_POLL_SECONDS)
    if stuck:
        raise _still_opening(stuck)


def _still_opening(databases: Collection[Database]) -> CitadelleError:
    return CitadelleError(
        f"Calme des PgBouncer : après {QUIET_SECONDS:.0f} s, une connexion est toujours en train "
        f"de s'ouvrir sur {pgbouncer.names(databases)}. Rien n'a été changé. Réessayez : "
        "PostgreSQL répond-il (« invoke status ») ?"
    )
