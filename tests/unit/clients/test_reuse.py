"""Test the exec that runs many programs, with its server as a local process."""

import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import cli, reuse


@pytest.fixture
def runner(monkeypatch):
    monkeypatch.setattr(cli, "command", lambda *argv: [sys.executable, *argv[-2:]])
    found = reuse.Runner("pg1")
    yield found
    found.close()


def test_each_thread_gets_its_own_answer(runner):
    inputs = [bytes([number]) * 1000 * number for number in range(200)]

    with ThreadPoolExecutor(16) as pool:
        results = [*pool.map(lambda data: runner.run(["cat"], data, 60), inputs)]

    assert results == [(0, data, b"") for data in inputs]


def test_program_that_times_out_delays_and_fails_no_other(runner, tmp_path):
    until_created = ["sh", "-c", 'until [ -e "$0" ]; do sleep 0.01; done', str(tmp_path / "end")]
    with ThreadPoolExecutor(1) as pool:
        patient = pool.submit(runner.run, until_created, b"", 60)
        with pytest.raises(CitadelleError):
            runner.run(until_created, b"", 0.5)
        runner.run(["touch", str(tmp_path / "end")], b"", 60)

    assert patient.result() == (0, b"", b"")


def test_lost_exec_fails_its_program_and_is_replaced(runner):
    with pytest.raises(CitadelleError, match="exec pg1"):
        runner.run(["sh", "-c", "kill -9 $PPID"], b"", 60)

    assert runner.run(["absent-program"], b"", 60)[0] == 127
