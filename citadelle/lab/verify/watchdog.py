"""Run a command, and end it with all its processes when it writes nothing for too long."""

from __future__ import annotations

import math
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from citadelle.base.signals import terminated_as_interrupted
from citadelle.base.workspace import ROOT

# How long pytest's fixtures have to remove their cluster after SIGINT.
GRACE_SECONDS = 180.0
POLL_SECONDS = 0.2


def run(
    argv: Sequence[str], environment: Mapping[str, str], seconds: float, hung: Callable[[], None]
) -> int | None:
    """Return the exit code; after ``seconds`` of silence, call ``hung`` and return None."""
    with (
        terminated_as_interrupted(),
        subprocess.Popen(
            argv,
            cwd=ROOT,
            env={**os.environ, **environment, "PYTHONUNBUFFERED": "1"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        ) as process,
    ):
        try:
            if (code := _relay(process, seconds)) is None:
                hung()
            return code
        finally:
            _end(process)


def _relay(process: subprocess.Popen[bytes], seconds: float, end: float = math.inf) -> int | None:
    """Copy the output until the process ends or falls silent; a child may keep the pipe open."""
    heard, pipes = time.monotonic(), [process.stdout.fileno()] if process.stdout else []
    while time.monotonic() < min(heard + seconds, end):
        code = process.poll()
        if not select.select(pipes, [], [], POLL_SECONDS if code is None else 0)[0]:
            if code is not None:
                return code
        elif data := os.read(pipes[0], 2**16):
            with suppress(OSError):  # a closed terminal must not cut its teardown short
                sys.stdout.buffer.write(data)
                sys.stdout.flush()
            heard = time.monotonic()
        else:
            pipes = []
    return None


def _end(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        try:
            os.killpg(process.pid, signal.SIGINT)
            _relay(process, GRACE_SECONDS, time.monotonic() + GRACE_SECONDS)
        finally:
            os.killpg(process.pid, signal.SIGKILL)
