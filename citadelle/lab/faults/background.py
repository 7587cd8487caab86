"""Repeat an action in the background for as long as a fault lasts."""

from __future__ import annotations

import threading
from collections.abc import Callable

from citadelle.base.errors import CitadelleError
from citadelle.lab.faults.fault import FaultContext


def repeat(context: FaultContext, seconds: float, action: Callable[[], object]) -> None:
    """Wait for ``seconds``, then act, again and again until `end` is called."""
    over = threading.Event()

    def work() -> None:
        try:
            while not over.wait(seconds):
                action()
        except CitadelleError as error:
            context.missed.append(f"la panne ou sa mesure s'est interrompue : {error}")

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    context.endings += [over.set, thread.join]


def end(context: FaultContext) -> None:
    """Run the fault's endings, in order and once each."""
    while context.endings:
        context.endings.pop(0)()
