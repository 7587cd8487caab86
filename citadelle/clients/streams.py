"""Stream the input and output of commands whose data are too large or too secret to keep.

``engine.execute`` keeps the whole output and quotes its end when the command fails. That is unsafe
for a log or an image, which may contain the very secret that is being searched for.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import IO

from citadelle.base.errors import CitadelleError

BLOCK = 1 << 20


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
    with subprocess.Popen(argv, stdin=source, stdout=subprocess.PIPE, stderr=errors) as process:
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
        raise CitadelleError(f"{' '.join(argv[:2])} a échoué (code {process.returncode}).")


def blocks(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the rest of a file in blocks."""
    while block := file.read(BLOCK):
        yield block
