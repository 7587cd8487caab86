"""Run many short programs through one exec, since the engine takes a tenth of a second for each."""

from __future__ import annotations

import json
import select
import subprocess
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import cli

# Reads a command line and its input from each line, and writes its exit code and its two outputs.
SERVER = """
import json, subprocess, sys
for line in sys.stdin:
    argv, data = json.loads(line)
    done = subprocess.run(argv, input=data.encode("latin1"), capture_output=True)
    outputs = [one.decode("latin1") for one in (done.stdout, done.stderr)]
    print(json.dumps([done.returncode, *outputs]), flush=True)
"""
# An exec that was idle for this long is replaced, since its connection may have been dropped.
IDLE_SECONDS = 20


class Runner:
    """The exec of one container. Only the thread that holds ``lock`` may use it."""

    def __init__(self, container: str) -> None:
        self.container, self.lock = container, threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._used = 0.0

    def run(self, argv: Sequence[str], stdin: bytes, seconds: float) -> tuple[int, bytes, bytes]:
        """Return a program's exit code, output and errors; it is never run twice."""
        process = self._open()
        assert process.stdin and process.stdout and process.stderr  # noqa: S101, PT018  # pipes
        try:
            with suppress(BrokenPipeError):  # the engine's message tells why
                process.stdin.write(json.dumps([argv, stdin.decode("latin1")]).encode() + b"\n")
                process.stdin.flush()
            if not select.select([process.stdout], [], [], seconds)[0]:
                raise cli.too_long("exec", seconds)
            if not (line := process.stdout.readline()).endswith(b"\n"):
                raise cli.failure(f"exec {self.container}", line or process.stderr.read())
        except (CitadelleError, KeyboardInterrupt):
            self.close()
            raise
        self._used = time.monotonic()
        code, output, errors = json.loads(line)
        return code, output.encode("latin1"), errors.encode("latin1")

    def _open(self) -> subprocess.Popen[bytes]:
        recent = time.monotonic() - self._used < IDLE_SECONDS
        if self._process and recent and self._process.poll() is None:
            return self._process
        self.close()
        line = cli.command("exec", "--interactive", self.container, "python3", "-ISc", SERVER)
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(line, stdin=pipe, stdout=pipe, stderr=pipe)
        return self._process

    def close(self) -> None:
        """End the exec: the server stops at the end of its input."""
        if process := self._process:
            self._process = None
            with suppress(BrokenPipeError), process:
                process.kill()


runners: dict[str, Runner] = {}


@contextmanager
def reusing(containers: Iterable[str]) -> Iterator[None]:
    """Have `execute` reuse one exec in each of these containers, which must have Python."""
    own = {name: Runner(name) for name in containers if name not in runners}
    runners.update(own)
    try:
        yield
    finally:
        for name in own:
            runners.pop(name).close()
