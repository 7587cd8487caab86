"""Test that the repeated lines of a lock wait cost the log none of its other lines."""

import json

import pytest
from log import log_files
from log.repeats import Repeats, Waits

from tests.unit.docker.log_lab import line, write

ONE, TWO, THREE = (f"2026-01-0{day}T000000.json" for day in (1, 2, 3))


def waiting(number, waited, session="a.1", lock="transaction 7", function="ProcSleep"):
    message = f"process 1 still waiting for ShareLock on {lock} after {waited}.114 ms"
    entry = {"session_id": session, "line_num": number, "message": message, "func_name": function}
    return json.dumps(entry, separators=(",", ":")).encode() + b"\n"


FLOOD = [waiting(n, 500 * n, f"a.{session}") for n in range(2, 15) for session in range(40)]


@pytest.mark.parametrize(
    "following",
    [
        waiting(2, 2000, session="b.1"),
        waiting(2, 2000, lock="transaction 8"),
        waiting(2, 1000),
        waiting(3, 2000),
        waiting(2, 2000, function="exec_stmt_raise"),
    ],
)
def test_another_wait_is_no_repeat(following):
    waits = Waits()

    assert waits.admit(waiting(1, 1500))
    assert waits.admit(following)


def test_repeats_push_nothing_out_whether_their_file_is_open_or_closed(tmp_path):
    repeats, size = Repeats(tmp_path), 10_000
    write(tmp_path, ONE, line("before"))
    write(tmp_path, TWO, *FLOOD, line("during"))
    assert [*log_files.bound(tmp_path, 100_000, size, remove_repeats=repeats.remove)] == []

    write(tmp_path, THREE, line("after"))
    assert [*log_files.bound(tmp_path, 100_000, size, remove_repeats=repeats.remove)] == []

    kept = [*log_files.search(tmp_path, "", "")]
    assert kept == [line("before"), *FLOOD[:40], line("during"), line("after")]


def test_limit_still_holds_without_the_repeats(tmp_path):
    write(tmp_path, ONE, *FLOOD)
    write(tmp_path, TWO, line("now"))

    assert [*log_files.bound(tmp_path, 100_000, 1000, remove_repeats=Repeats(tmp_path).remove)]
    assert log_files.names(tmp_path) == [TWO]


def test_reader_inside_a_rewritten_file_misses_nothing(tmp_path):
    write(tmp_path, ONE, *FLOOD)
    reader = log_files.Reader(tmp_path)
    reader.read()
    write(tmp_path, ONE, line("unsent"))
    write(tmp_path, TWO, line("now"))

    Repeats(tmp_path).remove()

    assert line("unsent") in reader.read()
