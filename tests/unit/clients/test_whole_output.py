"""Test both halves of the relay, with a shell in the place of the engine."""

import io
import os
import random
import subprocess

import psutil
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients.engine import whole_output
from citadelle.clients.engine.processes import RELAY, WRAPPER

DRAW = random.Random(1)  # noqa: S311  # seeded
MARK = b"\0" + b"5f" * 16


def run(*program, given=b"", engine=()):
    argv = [*RELAY, *engine, *WRAPPER, *program]
    return subprocess.run(argv, input=given, capture_output=True, timeout=60, check=False)


@pytest.mark.parametrize(
    "content",
    [b"", b"\0", b"0\n", b"no end of line", bytes(3 << 20), DRAW.randbytes(5 << 20)],
    ids=len,
)
def test_bytes_messages_and_exit_code_pass_unchanged(content):
    done = run("sh", "-c", "cat; echo said >&2; exit 3", given=content)

    assert (done.stdout == content, done.stderr, done.returncode) == (True, b"said\n", 3)


def test_program_may_leave_its_input_unread():
    done = run("head", "-c", "2", given=bytes(9 << 20))

    assert (done.stdout, done.stderr, done.returncode) == (b"\0\0", b"", 0)


@pytest.mark.parametrize("kept", [0, 999, 1000, 1010, 1040])
def test_output_that_ends_early_is_a_failure(kept):
    """The engine drops the end, and reports a success."""
    engine = ("sh", "-c", f'exec 5<&0; "$@" <&5 | head -c {kept} & exec >&-; wait', "sh")
    done = run("head", "-c", "1000", "/dev/zero", engine=engine)

    assert (done.returncode, done.stderr.decode().strip()) == (1, whole_output.INCOMPLETE)


def copied(pieces):
    """Return the output and the exit code of a stream that arrives in these pieces."""
    target, pieces = io.BytesIO(), iter(pieces)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "read", lambda *_: next(pieces, b""))
        code = whole_output.copy_output(0, target, MARK)
    return target.getvalue(), code


def test_mark_is_found_wherever_the_stream_is_cut():
    content = b"a\0" + MARK[:9] + b"\0\0"
    stream = content + MARK + b"code 7\n%d bytes copied\0" % len(content)
    for cut in range(1, len(stream)):
        assert copied([stream[:cut], stream[cut:]]) == (content, 7)
    assert copied(bytes([one]) for one in stream) == (content, 7)


def test_bytes_lost_before_the_mark_are_a_failure():
    assert copied([b"abc" + MARK + b"code 0\n4 bytes copied\0"])[1] is None


def test_line_arrives_before_the_program_ends_and_a_kill_ends_the_client():
    argv, pipe = [*RELAY, *WRAPPER, "cat"], subprocess.PIPE
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe, bufsize=0) as relay:
        relay.stdin.write(b"first\n")
        assert relay.stdout.readline() == b"first\n"
        (client,) = psutil.Process(relay.pid).children()
        relay.kill()

    def alive():
        try:
            return None if client.status() == psutil.STATUS_ZOMBIE else "en marche"
        except psutil.NoSuchProcess:
            return None

    wait_until(alive, "La fin du client", 10)
