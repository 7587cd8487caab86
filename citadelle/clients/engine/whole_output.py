"""Relay a container's output, and succeed only if all of it has arrived.

Two seconds after a program exits, Docker drops the output that it has not yet sent, and reports the
program's exit code all the same. So the program runs under whole_output.sh, which ends its output
with a mark, the length and the exit code, and does not exit before they have been read.

This file runs as a program, with the standard library alone; its arguments are a docker command.
"""

from __future__ import annotations

import ctypes
import fcntl
import os
import re
import select
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from typing import IO

BLOCK_BYTES = 1 << 20
# The container starts one process for each chunk of input, so a chunk gathers what arrives at once.
CHUNK_BYTES, GATHER_SECONDS = 16 << 20, 0.005
PR_SET_PDEATHSIG = 1
CODE = re.compile(rb"^code (\d+)$", re.MULTILINE)
LENGTH = re.compile(rb"^(\d+) bytes?\b", re.MULTILINE)
INCOMPLETE = "La sortie du conteneur est incomplète : relancez la même commande."


def _read_chunk() -> list[bytes]:
    """Return the next blocks of input, or none at its end."""
    source = sys.stdin.fileno()
    blocks: list[bytes] = []
    size = 0
    while size < CHUNK_BYTES and (block := os.read(source, BLOCK_BYTES)):
        blocks.append(block)
        size += len(block)
        if not select.select([source], [], [], GATHER_SECONDS)[0]:
            break
    return blocks


def _send_input(target: IO[bytes], mark: bytes) -> None:
    with suppress(OSError, ValueError):  # the program may end before its input does
        target.write(mark + b"\n")
        target.flush()
        while blocks := _read_chunk():
            target.write(b"%d\n" % sum(map(len, blocks)))
            target.writelines(blocks)
            target.flush()
        target.write(b"0\n")
        target.flush()


def _undecided_start(data: bytes, mark: bytes) -> int:
    """Return where the data may end with the beginning of the mark, or else their length."""
    start = data.rfind(b"\0", -len(mark))
    if start >= 0 and mark.startswith(data[start:]):
        return start
    return len(data)


def copy_output(source: int, target: IO[bytes], mark: bytes) -> int | None:
    """Copy what precedes the mark. Return the program's exit code, or None if bytes are missing."""
    copied, held = 0, b""
    while chunk := os.read(source, BLOCK_BYTES):
        data = held + chunk
        end = data.find(mark)
        if end < 0:
            end = _undecided_start(data, mark)
        copied += target.write(data[:end])
        target.flush()
        held = data[end:]
        report = held[len(mark) :]
        if report.endswith(b"\0"):
            code, length = CODE.search(report), LENGTH.search(report)
            return int(code[1]) if code and length and int(length[1]) == copied else None
    return None


def _end_with_parent() -> None:
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def relay(argv: list[str]) -> int:
    """Run the docker command on this process's streams, and return the exit code."""
    mark, pipe = os.urandom(16).hex().encode(), subprocess.PIPE
    # No thread has started yet.
    client = subprocess.Popen(argv, stdin=pipe, stdout=pipe, preexec_fn=_end_with_parent)  # noqa: PLW1509
    assert client.stdin and client.stdout  # noqa: S101, PT018  # asked for above
    for stream in (sys.stdin, sys.stdout, client.stdin, client.stdout):
        with suppress(OSError):  # it may be a file
            fcntl.fcntl(stream, fcntl.F_SETPIPE_SZ, BLOCK_BYTES)
    threading.Thread(target=_send_input, args=(client.stdin, mark), daemon=True).start()
    code = copy_output(client.stdout.fileno(), sys.stdout.buffer, b"\0" + mark)
    with suppress(OSError):
        client.stdin.close()
    client_code = client.wait()
    if code is not None:
        return code
    if not client_code:
        print(INCOMPLETE, file=sys.stderr)
    return client_code or 1


if __name__ == "__main__":
    # Like the docker client, it ends without a message when it is interrupted or nobody reads it.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    try:
        os._exit(relay(sys.argv[1:]))
    except BrokenPipeError:
        os._exit(128 + signal.SIGPIPE)
