"""Stream the input and output of commands whose data are too large or too secret to keep.

``engine.execute`` keeps the whole output and quotes its end when the command fails. That is unsafe
for a log or an image, which may contain the very secret that is being searched for.
"""

from __future__ import annotations

import subprocess
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import IO

from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine

BLOCK = 1 << 20

Feed = Callable[[IO[bytes]], None]
# Messages are cut at this width, because one may quote a whole row.
MESSAGE_WIDTH = 300
BUFFER = 2**16


@contextmanager
def command(
    argv: Sequence[str], *, stdin: bytes | IO[bytes] | None = None, both: bool = False
) -> Iterator[IO[bytes]]:
    """Run a command and yield its standard output as a stream, with stderr too if ``both``.

    ``stdin`` is a file, or bytes that fit in a pipe's buffer (64 KiB, pipe(7)), because they are
    written before anything is read.

    Raises:
        CitadelleError: when the command fails. The message does not quote its output.
    """
    source = subprocess.PIPE if isinstance(stdin, bytes) else stdin or subprocess.DEVNULL
    errors = subprocess.STDOUT if both else subprocess.DEVNULL
    with call_log.Process[bytes](
        argv, stdin=source, stdout=subprocess.PIPE, stderr=errors
    ) as process:
        if process.stdin is not None and isinstance(stdin, bytes):
            process.stdin.write(stdin)
            process.stdin.close()
        assert process.stdout is not None  # noqa: S101  # asked for above
        try:
            yield process.stdout
            for _ in blocks(process.stdout):  # a reader may stop before the end
                continue
        except BaseException:
            process.kill()
            raise
    if process.returncode:
        name = call_log.program_name(argv)
        raise CitadelleError(f"{name} a échoué (code {process.returncode}).")


def blocks(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the rest of a file in blocks."""
    while block := file.read(BLOCK):
        yield block


@contextmanager
def pipe_through(
    what: str, argv: Sequence[str], feed: Feed, *, by_block: bool = False
) -> Iterator[Iterable[bytes]]:
    """Yield the lines of a command's output while ``feed`` writes its input.

    With ``by_block``, the output comes in blocks that need not end with a line.

    Raises:
        CitadelleError: with its last messages, if it fails. Errors of ``feed`` are re-raised.
    """
    pipe, last_messages = subprocess.PIPE, deque[str](maxlen=engine.ERROR_LINES)
    process = call_log.Process[bytes](argv, bufsize=BUFFER, stdin=pipe, stdout=pipe, stderr=pipe)
    entry, output, messages = process.stdin, process.stdout, process.stderr
    assert entry and output and messages  # noqa: S101, PT018  # asked for above

    def write() -> None:
        with suppress(BrokenPipeError), entry:  # its exit code tells why
            feed(entry)

    def listen() -> None:
        for line in messages:
            last_messages.append(line.decode(errors="replace").rstrip()[:MESSAGE_WIDTH])

    def lines() -> Iterator[bytes]:
        yield from blocks(output) if by_block else output
        code = process.wait()
        listening.result()
        writing.result()
        if code:
            raise CitadelleError("\n".join((f"{what} a échoué :", *last_messages)))

    with output, messages, ThreadPoolExecutor(2) as pool:
        writing = pool.submit(write)
        listening = pool.submit(listen)
        try:
            yield lines()
        finally:
            process.kill()
            process.wait()
