"""Rejouer une transaction perdue dans une bascule, sans jamais la compter deux fois.

    reprise.replay(connecter, lambda connexion: facturer(connexion, identifiant))

``connecter`` ouvre une connexion, par l'URI d'« invoke db.show --driver psycopg ». Le travail est
une transaction entière. Son identifiant est choisi avant le premier essai, et va dans une colonne
UNIQUE : un essai validé dont la réponse s'est perdue ne compte alors qu'une fois (INSERT … ON
CONFLICT DO NOTHING).
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TypeVar

import psycopg

T = TypeVar("T")

# A failover takes seconds; who waits a minute has another problem.
PATIENCE_SECONDS = 60.0
FIRST_PAUSE, LONGEST_PAUSE = 0.1, 2.0
# Connection lost, server that stops or starts, former primary, transactions in conflict.
AGAIN = ("08", "57P01", "57P02", "57P03", "25006", "40001", "40P01")


def replay(connect: Callable[[], psycopg.Connection], work: Callable[[psycopg.Connection], T]) -> T:
    """Do the work in a transaction of its own, again if it is lost; other errors are raised."""
    deadline, pause = time.monotonic() + PATIENCE_SECONDS, FIRST_PAUSE
    while True:
        try:
            with connect() as connection:
                return work(connection)
        except psycopg.Error as error:
            # Without a SQLSTATE: the connection itself is gone, or never was.
            lost = error.sqlstate is None and isinstance(error, psycopg.OperationalError)
            known = error.sqlstate is not None and error.sqlstate.startswith(AGAIN)
            if not (lost or known) or time.monotonic() > deadline:
                raise
        time.sleep(pause)
        pause = min(2 * pause, LONGEST_PAUSE)
