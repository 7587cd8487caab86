"""Pause the clients at every PgBouncer, so that they do not notice a change behind it.

PAUSE waits for the transactions in progress, closes every connection to PostgreSQL, and lets
clients queue. RESUME is always sent: from here at the end of the block, or by the timers of
`resume_timer` if this process dies.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field

import psycopg

from citadelle.apply.switchover import drain, resume_timer
from citadelle.apply.switchover.drain import Drain, DrainOptions
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.progress import Steps, wait_until
from citadelle.clients import pgbouncer
from citadelle.clients.pgbouncer import AdminCommand, Connection, Database
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.quoting import console_word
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

    consoles: dict[str, Connection]
    deadline: float
    # How long the resume timers let the pause last, in seconds.
    limit: int = resume_timer.TIMER_SECONDS
    held: dict[Database, float] = field(default_factory=dict)
    durations: dict[Database, float] = field(default_factory=dict)
    expired: list[Database] = field(default_factory=list)
    # The poolers on which RESUME failed; their own timers will send it.
    unreached: set[str] = field(default_factory=set)
    switch: resume_timer.Timers | None = None

    def renew(self) -> None:
        """Restart the pause's countdown, unless a timer has already ended it."""
        if self.switch:
            with suppress(CitadelleError):
                now = time.monotonic()
                self.switch.renew()
                self.deadline = now + self.limit - MARGIN_SECONDS

    def resume(self, wanted: Callable[[Database], bool] = lambda _: True) -> None:
        """Resume the ``wanted`` databases; by default, all those that are still paused."""
        problems = []
        for database in [d for d in self.held if wanted(d)]:
            since = self.held.pop(database)
            try:
                still = pgbouncer.resume(self.consoles[database.pooler], database.name)
            except psycopg.Error as error:
                problems.append(f"{pgbouncer.names([database])} ({error})")
                self.unreached.add(database.pooler)
                continue
            self.durations[database] = time.monotonic() - since
            if not still:
                self.expired.append(database)
        if problems:
            raise CitadelleError(
                f"RESUME refusé : {', '.join(problems)}. Le minuteur de reprise le fera dans "
                f"{self.limit} s au plus ; vérifiez avec « invoke status »."
            )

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
            known = pausable_databases(
                cluster.topology, consoles, with_sessions=wait.direct or wait.sessions
            )
            databases = [d for d in known if wanted(d)]
            switch = resume_timer.arm(cluster.topology, databases, seconds)
            if seconds > resume_timer.TIMER_SECONDS:
                stack.enter_context(_longer_timeouts(consoles.values(), seconds))
        pause = Pause(consoles, 0.0, seconds, switch=switch)
        controller = _PauseController(cluster, pause, databases, switch)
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
    pause: Pause
    databases: Sequence[Database]
    switch: resume_timer.Timers
    renewed: float = field(default_factory=time.monotonic)
    undrained: int = 0

    @property
    def consoles(self) -> dict[str, Connection]:
        return self.pause.consoles

    def hold(self, drain: Drain) -> None:
        """Pause every database or none; retry if a transaction begins just before the PAUSE."""
        while True:
            with self._orders(self.databases) as orders:
                drain.wait()
                if not (missed := self._pause_all(orders)):
                    return
            if drain.expired() or any(order.error for order in missed):
                reasons = {order.error or f"plus de {PAUSE_SECONDS:.0f} s" for order in missed}
                raise CitadelleError(
                    f"PAUSE impossible sur {pgbouncer.names(o.database for o in missed)} "
                    f"({', '.join(sorted(reasons))}) : une transaction dure. Rien n'a été changé, "
                    "les clients continuent (ceux du mode session, parfois sur une nouvelle "
                    "connexion). Voir --wait et --terminate-after."
                )
            self.pause.resume()
            drain.again()

    def _pause_all(self, orders: Sequence[AdminCommand]) -> list[AdminCommand]:
        """Pause session-mode pools while the others serve, then the rest; return the failures."""
        self.keep_alive(0)
        if first := [order for order in orders if order.database.session]:
            late = self._give(first, SENT_SECONDS)
            if refused := [order for order in late if order.error]:
                return refused
            if late:
                entries = [order.database for order in late]
                if not drain.end_sessions(
                    self.cluster, self.consoles, entries, PAUSE_SECONDS, self.undrained
                ):
                    self.undrained += 1
                    return late
                self.keep_alive(0)
        self.pause.deadline = self.renewed + self.pause.limit - MARGIN_SECONDS
        return self._give([order for order in orders if not order.database.session], PAUSE_SECONDS)

    def begin(self, name: str) -> None:
        """Pause one database, without waiting for its transactions."""
        with self._orders([d for d in self.databases if d.name == name]) as orders:
            self._give(orders, SENT_SECONDS)

    def release(self, name: str) -> None:
        """Resume one database."""
        self.pause.resume(lambda database: database.name == name)

    def keep_alive(self, after: float = RENEW_SECONDS) -> None:
        """Renew the timers if the last renewal is at least ``after`` seconds old."""
        if (now := time.monotonic()) - self.renewed >= after:
            self.switch.renew()
            self.renewed = now

    @contextmanager
    def _orders(self, databases: Sequence[Database]) -> Iterator[list[AdminCommand]]:
        with ExitStack() as stack:
            orders = []
            for database in databases:
                self.keep_alive()
                connection = stack.enter_context(
                    pgbouncer.closing_console(self.cluster, database.pooler)
                )
                orders.append(
                    AdminCommand(database, f"PAUSE {console_word(database.name)}", connection)
                )
            yield orders

    def _give(self, orders: Sequence[AdminCommand], seconds: float) -> list[AdminCommand]:
        if any(order.database.session for order in orders):
            pgbouncer.await_gap_in_logins(self.consoles.values())
        _wait_no_login(self.consoles)
        # Record it before PAUSE is sent, so that the end of the block always resumes it.
        self.pause.held = {o.database: time.monotonic() for o in orders} | self.pause.held
        return pgbouncer.send_commands(orders, seconds, self.consoles.values())


@contextmanager
def _longer_timeouts(consoles: Collection[Connection], seconds: int) -> Iterator[None]:
    """Raise the poolers' wait timeouts during the block: pgbouncer.ini's only fit a switchover."""
    try:
        for connection in consoles:
            pgbouncer.set_wait_timeouts(connection, seconds + USUAL_WAIT_SECONDS)
        yield
    finally:
        for connection in consoles:
            with suppress(CitadelleError):  # a dead pooler has nothing to reload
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
    already = stopped + [
        pgbouncer.names([d]) for d in databases if d.paused and d.name == pgbouncer.LOOKUP
    ]
    if already:
        raise CitadelleError(
            f"Déjà en pause : {', '.join(already)}. Rien n'a été touché : RESUME d'abord, ou "
            "demandez à qui l'a posée."
        )
    return [one for one in databases if not one.paused]


def _wait_no_login(consoles: dict[str, Connection]) -> None:
    """Wait for a moment when no connection to PostgreSQL is being opened.

    PAUSE would close it, and PgBouncer takes that for a failed login: the first queries after
    RESUME would be refused ("server login has been failing", check_fast_fail in src/objects.c).
    """

    def missing() -> str | None:
        opening = sum(pgbouncer.logging_in(connection) for connection in consoles.values())
        return f"{quantity(opening, 'connexion')} en train de s'ouvrir" if opening else None

    advice = "Rien n'a été changé. Réessayez : PostgreSQL répond-il (« invoke status ») ?"
    wait_until(missing, "Calme des PgBouncer", QUIET_SECONDS, advice, poll=QUIET_POLL_SECONDS)
