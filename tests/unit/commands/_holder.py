"""Run as a command that takes its real locks, then obeys the lines of its standard input."""

import sys
from contextlib import ExitStack

from invoke.exceptions import Exit

from citadelle.base.needs import DECLARATIONS
from citadelle.base.workspace import home
from citadelle.clients import locks
from citadelle.clients.ssh import operator_lock
from citadelle.commands import shared
from citadelle.commands.needs import NEEDS


def main(place, command, *databases):
    operator_lock.PLACE = place
    lock = locks.running(home(), command.split()[0], NEEDS[command], databases)
    with shared.handle_errors(), lock, ExitStack() as held:
        print("started")
        for order in map(str.strip, sys.stdin):
            if order == "ask":
                shared.confirm("question\n", "oui", "refused")
            else:
                held.enter_context(locks.holding(DECLARATIONS, patient=True))
            print("done")


if __name__ == "__main__":
    try:
        main(*sys.argv[1:])
    except Exit as end:
        print(end.message)
        sys.exit(end.code)
