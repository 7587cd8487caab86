"""Run a timer in each pooler's container that resumes its databases (a dead man's switch).

Whatever happens to the operator's command, its machine or the network, no client stays paused
longer than LIMIT_SECONDS. The timer needs no password, because the container's account is the
console's administrator on the private socket. A token file lets the command disarm it, so that it
cannot resume a database that an operator later pauses on purpose.
"""

from __future__ import annotations

import uuid
from collections.abc import Callable, Collection, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from citadelle.base import shell
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.pgbouncer import CONSOLE, NOT_PAUSED, PAUSE_TOKEN, Database
from citadelle.model.parsing.quoting import console_word
from citadelle.model.topology import Topology
from citadelle.shared.pooler import SOCKET_DIRECTORY

# The limit counts from the arming, which precedes the first PAUSE, so a pause is always shorter. It
# must not exceed client_login_timeout (pgbouncer.ini), or clients that connect during a pause would
# be disconnected.
LIMIT_SECONDS = 10
# The timer fires a second early, because it then starts psql and sends a command per database.
TIMER_SECONDS = LIMIT_SECONDS - 1
# The longest timer that a command sets, except for a major upgrade.
ENDED_SECONDS = 35
# Starting a process in a container takes up to a second on two busy cores.
ARM_SECONDS = 5

TIMER = shell.load(__file__, "resume_timer.sh", console=CONSOLE, not_paused=NOT_PAUSED)
# Arguments: token file, token. Succeeds when this token's timer is alive.
ARMED = '[ -r "$1" ] && read -r held pid < "$1" && [ "$held" = "$2" ] && kill -0 "$pid"'
# Arguments: token file, token. Restarts the countdown of this token's timer.
RENEW = f'{ARMED} && : > "$1.renew"'
# Argument: token file. Succeeds when any command's timer is alive.
ANY_ARMED = '[ -r "$1" ] && read -r _ pid < "$1" && kill -0 "$pid"'
# Arguments: token file, token. Another command's token stays.
DISARM = '[ ! -r "$1" ] || { read -r held _ < "$1" && [ "$held" != "$2" ]; } || rm -f "$1"'


@dataclass(frozen=True)
class Timers:
    """The timers of one command, one in each pooler's container."""

    topology: Topology
    token: str

    def renew(self) -> None:
        """Restart every timer's countdown; raise CitadelleError if one has already ended."""
        _everywhere(
            self.topology, lambda pooler: _sh(self.topology, pooler, RENEW, PAUSE_TOKEN, self.token)
        )

    def disarm(self, but: Collection[str] = ()) -> None:
        """Cancel every timer, except on the poolers in ``but``, which still have clients to resume.

        An unreachable pooler is ignored: its timer is dead, or will find nothing to resume.
        """

        def cancel(pooler: str) -> None:
            if pooler in but:
                return
            with ignoring(CitadelleError):
                _sh(self.topology, pooler, DISARM, PAUSE_TOKEN, self.token)

        _everywhere(self.topology, cancel)


def arm(topology: Topology, databases: Sequence[Database], seconds: int = TIMER_SECONDS) -> Timers:
    """Start a timer of ``seconds`` in each pooler, and return once each is seen to be running.

    Raises:
        CitadelleError: if a timer does not start, perhaps because another command is pausing. This
            one has paused nothing, so the timers that did start will find nothing to resume.
    """
    switch = Timers(topology, uuid.uuid4().hex)
    _everywhere(topology, lambda pooler: _start(switch, pooler, databases, seconds))
    _everywhere(topology, lambda pooler: _wait_armed(switch, pooler))
    return switch


def wait_ended(topology: Topology) -> None:
    """Wait for the timers of a command that was killed: they resume what it had paused."""

    def alive(pooler: str) -> bool:
        try:
            _sh(topology, pooler, ANY_ARMED, PAUSE_TOKEN)
        except CitadelleError:
            return False
        return True

    def missing() -> str | None:
        with ThreadPoolExecutor() as pool:
            return (
                "en cours" if any(pool.map(alive, topology.present(topology.pgbouncer))) else None
            )

    advice = "Une autre bascule en cours ? Sinon, réessayez."
    wait_until(missing, "Minuteur de reprise d'une autre commande", ENDED_SECONDS, advice)


def timer_arguments(
    switch: Timers, databases: Sequence[Database], pooler: str, seconds: int = TIMER_SECONDS
) -> list[str]:
    """Return the arguments of one pooler's timer; they hold no secret."""
    port = str(switch.topology.settings.pgbouncer_port)
    mine = [f"--command=RESUME {console_word(d.name)}" for d in databases if d.pooler == pooler]
    return [PAUSE_TOKEN, switch.token, str(seconds), SOCKET_DIRECTORY, port, *mine]


def _start(switch: Timers, pooler: str, databases: Sequence[Database], seconds: int) -> None:
    container = switch.topology.container(pooler)
    arguments = timer_arguments(switch, databases, pooler, seconds)
    engine.spawn(container, "sh", "-c", TIMER, "garde", *arguments)


def _wait_armed(switch: Timers, pooler: str) -> None:
    def missing() -> str | None:
        try:
            _sh(switch.topology, pooler, ARMED, PAUSE_TOKEN, switch.token)
        except CitadelleError:
            return "pas de minuterie, ou celle d'une autre commande"
        return None

    advice = f"Une autre bascule en cours ? Sinon : réessayez dans {LIMIT_SECONDS} s."
    wait_until(missing, f"Minuteur de reprise de {pooler}", ARM_SECONDS, advice, poll=0.1)


def _sh(topology: Topology, pooler: str, script: str, *arguments: str) -> None:
    engine.execute(topology.container(pooler), "sh", "-c", script, "garde", *arguments)


def _everywhere(topology: Topology, work: Callable[[str], None]) -> None:
    """Run ``work`` for every pooler in parallel; raise the first error once all have ended."""
    with ThreadPoolExecutor(len(topology.pgbouncer)) as pool:
        list(pool.map(work, topology.present(topology.pgbouncer)))
