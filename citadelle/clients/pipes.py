"""Write to a command and read from it at the same time, for data too large for memory."""

from __future__ import annotations

import subprocess
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import IO

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine

Feed = Callable[[IO[bytes]], None]
# Messages are cut at this width, because one may quote a whole row.
MESSAGE_WIDTH = 300
BUFFER = 2**16


@contextmanager
def pipe_through(
    what: str, argv: Sequence[str], feed: Feed, heard: Callable[[str], None] = lambda _: None
) -> Iterator[Iterable[bytes]]:
    """Yield the lines of a command's output while ``feed`` writes its input.

    ``heard`` is called with each line of its standard error.

    Raises:
        CitadelleError: with its last messages, if it fails. Errors of ``feed`` are re-raised.
    """
    pipe, last_messages = subprocess.PIPE, deque[str](maxlen=engine.ERROR_LINES)
    process = subprocess.Popen(argv, BUFFER, stdin=pipe, stdout=pipe, stderr=pipe)
    entry, output, messages = process.stdin, process.stdout, process.stderr
    assert entry and output and messages  # noqa: S101, PT018  # asked for above

    def write() -> None:
        with suppress(BrokenPipeError), entry:  # its exit code tells why
            feed(entry)

    def listen() -> None:
        for line in messages:
            last_messages.append(line.decode(errors="replace").rstrip()[:MESSAGE_WIDTH])
            heard(last_messages[-1])

    def lines() -> Iterator[bytes]:
        yield from output
        code = process.wait()
        listening.result()
        writing.result()
        if code:
            raise CitadelleError("\n".join((f"{what} a échoué :", *last_messages)))

    with output, messages, ThreadPoolExecutor(2) as pool:
        writing, listening = pool.submit(write), pool.submit(listen)
        try:
            yield lines()
        finally:
            process.kill()
            process.wait()
