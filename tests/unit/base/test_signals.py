"""Test that the end of a session acts as Ctrl-C, unless its signal is ignored (nohup)."""

from __future__ import annotations

import os
import signal

import pytest

from citadelle.base import signals


@pytest.mark.usefixtures("default_signals")
@pytest.mark.parametrize("number", signals.TERMINATION_SIGNALS, ids=lambda number: number.name)
def test_termination_signal_raises_keyboard_interrupt(number: signal.Signals) -> None:
    """By default, SIGTERM and SIGHUP end Python without running `finally` blocks."""
    with pytest.raises(KeyboardInterrupt), signals.terminated_as_interrupted():
        os.kill(os.getpid(), number)

    assert signal.getsignal(number) is signal.SIG_DFL


def test_nohup_is_kept() -> None:
    """A command started with nohup keeps ignoring SIGHUP."""
    kept = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        with signals.terminated_as_interrupted():
            os.kill(os.getpid(), signal.SIGHUP)
    finally:
        signal.signal(signal.SIGHUP, kept)
