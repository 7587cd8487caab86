"""Run many short programs through one exec, since the engine takes a tenth of a second for each."""

from __future__ import annotations

import itertools
import json
import subprocess
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import contextmanager, suppress

from citadelle.clients.engine import cli

# Each line gives a number, a command line and its input. The programs run at the same time, and
# each answer has that number, the exit code and the two outputs.
SERVER = """
import json, subprocess, sys, threading
lock = threading.Lock()
def run(number, argv, data):
    try:
        done = subprocess.run(argv, input=data.encode("latin1"), capture_output=True)
        answer = [done.returncode, done.stdout.decode("latin1"), done.stderr.decode("latin1")]
    except OSError as error:
        answer = [127, "", ascii(error)]
    with lock:
        print(json.dumps([number, *answer]), flush=True)
for line in sys.stdin:
    threading.Thread(target=run, args=json.loads(line), daemon=True).start()
"""
# An exec that was idle for this long is replaced, since its connection may have been dropped.
IDLE_SECONDS = 20
# The exit code, the output and the errors of a program.
Result = tuple[int, bytes, bytes]


class _Exec:
    """One exec of SERVER, and the thread that reads its answers."""

    def __init__(self, container: str) -> None:
        self._container = container
        line = cli.command("exec", "--interactive", container, "python3", "-ISc", SERVER)
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(line, stdin=pipe, stdout=pipe, stderr=pipe)
        self._numbers = itertools.count()
        self._awaited: dict[int, Future[Result]] = {}
        # This holds the engine's message once the exec has ended.
        self._ended: Future[bytes] = Future()
        self._used = time.monotonic()
        threading.Thread(target=self._read, daemon=True).start()

    @property
    def is_usable(self) -> bool:
        return not self._ended.done() and time.monotonic() - self._used < IDLE_SECONDS

    @property
    def is_awaited(self) -> bool:
        return bool(self._awaited)

    def send(self, argv: Sequence[str], stdin: bytes) -> Future[Result]:
        assert self._process.stdin  # noqa: S101  # a pipe
        number = next(self._numbers)
        answer = Future[Result]()
        self._awaited[number] = answer
        with suppress(BrokenPipeError):  # the engine's message tells why
            self._process.stdin.write(json.dumps([number, argv, stdin.decode("latin1")]).encode())
            self._process.stdin.write(b"\n")
            self._process.stdin.flush()
        self._ended.add_done_callback(lambda ended: self._fail(number, ended.result()))
        return answer

    def _fail(self, number: int, message: bytes) -> None:
        if answer := self._awaited.pop(number, None):
            answer.set_exception(cli.failure(f"exec {self._container}", message))

    def _read(self) -> None:
        assert self._process.stdout and self._process.stderr  # noqa: S101, PT018  # pipes
        # The engine may print its own error on the output.
        while (line := self._process.stdout.readline()).startswith(b"[") and line.endswith(b"\n"):
            number, code, output, errors = json.loads(line)
            self._used = time.monotonic()
            self._awaited.pop(number).set_result(
                (code, output.encode("latin1"), errors.encode("latin1"))
            )
        self._ended.set_result(line or self._process.stderr.read())

    def close(self) -> None:
        """End the exec: the server stops at the end of its input."""
        self._process.kill()
        self._ended.result()
        with suppress(BrokenPipeError), self._process:
            pass


class Runner:
    """The execs of one container, which several threads may use at once."""

    def __init__(self, container: str) -> None:
        self._container, self._lock = container, threading.Lock()
        # A replaced exec stays open while it owes an answer.
        self._opened: list[_Exec] = []
        self._current: _Exec | None = None

    def run(self, argv: Sequence[str], stdin: bytes, seconds: float) -> Result:
        """Return a program's result; it is never run twice."""
        with self._lock:
            if not (self._current and self._current.is_usable):
                for finished in [one for one in self._opened if not one.is_awaited]:
                    self._opened.remove(finished)
                    finished.close()
                self._current = _Exec(self._container)
                self._opened.append(self._current)
            answer = self._current.send(argv, stdin)
        try:
            return answer.result(seconds)
        except TimeoutError:
            self._current = None
            raise cli.too_long("exec", seconds) from None

    def close(self) -> None:
        """End the execs."""
        for one in self._opened:
            one.close()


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
