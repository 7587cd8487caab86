"""Run programs in a container that is already running."""

from __future__ import annotations

import socket
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from citadelle.base import call_log, shell
from citadelle.clients.engine import api, cli, hosts, reuse
from citadelle.model.topology.inventory import Machine

# Each chunk of output starts with its stream and its size (Engine API, "Stream format").
HEADER = struct.Struct(">BxxxI")
STDOUT = 1
# These two halves prove that a stream has reached its end: one runs here, and one in the container.
RELAY = (sys.executable, "-IS", str(Path(__file__).with_name("whole_output.py")))
WRAPPER = ("sh", "-c", shell.load(__file__, "whole_output.sh"), "sh")


def execute(
    container: str, *argv: str, stdin: bytes | None = None, seconds: float = 60, user: str = ""
) -> str:
    """Run a command inside a container and return its standard output.

    Raises:
        CitadelleError: when it fails, takes too long, or the engine is lost before its end.
    """
    runner = None if user else reuse.runners.get(container)
    with call_log.call("moteur", f"exec {container} {argv[0]}") as logged:
        if runner:
            code, output, errors = runner.run(argv, stdin or b"", seconds)
        else:
            code, output, errors = _execute(container, argv, stdin, seconds, user)
        if code:
            logged.outcome = f"code {code}"
            raise cli.failure(f"exec {container}", output + errors)
    return output.decode(errors="replace")


def _execute(
    container: str, argv: Sequence[str], stdin: bytes | None, seconds: float, user: str
) -> tuple[int, bytes, bytes]:
    machine, deadline = hosts.where(container), time.monotonic() + seconds
    # Docker can lose the end of an empty input, and the program then waits for ever.
    streams = {"AttachStdin": bool(stdin), "AttachStdout": True, "AttachStderr": True}
    asked = {"Cmd": argv, "User": user, **streams}
    created = api.call(machine, f"/containers/{quote(container)}/exec", asked, seconds)
    path = f"/exec/{created['Id']}"
    output = bytearray()
    errors = bytearray()
    with api.connection(machine, seconds) as link:
        try:
            for stream, chunk in _chunks(link, path, stdin, deadline):
                (output if stream == STDOUT else errors).extend(chunk)
            code = _exit_code(machine, path, deadline)
        except TimeoutError:
            raise cli.too_long("exec", seconds) from None
    return code, bytes(output), bytes(errors)


def _chunks(
    link: socket.socket, path: str, stdin: bytes | None, deadline: float
) -> Iterator[tuple[int, bytes]]:
    with api.send(link, f"{path}/start", {}, Connection="Upgrade", Upgrade="tcp") as response:
        if stdin:
            threading.Thread(target=_feed, args=(link.dup(), stdin), daemon=True).start()
        while len(header := response.fp.read(HEADER.size)) == HEADER.size:
            stream, size = HEADER.unpack(header)
            if len(chunk := response.fp.read(size)) < size:
                break
            yield stream, chunk
            link.settimeout(_left(deadline))
        if header:
            raise ConnectionError("réponse coupée")


def _feed(link: socket.socket, content: bytes) -> None:
    with link, suppress(OSError):  # if the program stops reading, its exit code tells why
        link.sendall(content)
        link.shutdown(socket.SHUT_WR)


def _exit_code(machine: Machine, path: str, deadline: float) -> int:
    seen = api.call(machine, f"{path}/json", seconds=_left(deadline))
    # Both engines record the exit code before they close the output.
    if seen["Running"] or seen["ExitCode"] is None:
        raise ConnectionError("réponse coupée")
    return int(seen["ExitCode"])


def _left(deadline: float) -> float:
    if (left := deadline - time.monotonic()) <= 0:
        raise TimeoutError
    return left


def spawn(container: str, *argv: str) -> None:
    """Start a program in a container without waiting for it."""
    cli.docker("exec", "--detach", container, *argv)


def exec_command(
    container: str,
    *argv: str,
    user: str = "",
    stdin: bool = False,
    terminal: bool = False,
    environment: Mapping[str, str] | None = None,
) -> list[str]:
    """Return a command line that runs a program in a container, for a terminal or messages."""
    options = cli.options(interactive=stdin, tty=terminal, user=user, env=environment)
    return cli.command("exec", *options, container, *argv)


def stream_command(container: str, *argv: str, user: str = "") -> list[str]:
    """Return a command line like `exec_command`'s, which fails unless its whole output arrives."""
    return [*RELAY, *exec_command(container, *WRAPPER, *argv, user=user, stdin=True)]


def interactive(command: Sequence[str]) -> int:
    """Run a command line on the operator's terminal and return its exit code."""
    return subprocess.run(command, check=False).returncode  # the caller exits with it
