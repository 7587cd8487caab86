"""Test that log rotation loses no PostgreSQL line, and that a flood costs only its own day."""

from __future__ import annotations

import json
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest.mock import Mock

import pytest
from backup.repository import clocks
from log import log_files as files

from tests.unit.docker.log_lab import TRAIL, line, write

ONE, TWO, THREE = (f"2026-01-0{day}T000000.json" for day in (1, 2, 3))
FOREVER = 100_000  # days
LONG = "x" * files.LONGEST


def test_reads_on_from_file_to_file(tmp_path: Path) -> None:
    """The last lines of a file come before the first ones of the next."""
    write(tmp_path, ONE, line("a"))
    reader = files.Reader(tmp_path)
    first = reader.read()
    write(tmp_path, ONE, line("b"))
    write(tmp_path, TWO, line("c"))

    assert [first, reader.read(), reader.read(), reader.read()] == [
        [line("a")],
        [line("b")],
        [line("c")],
        [],
    ]


def test_waits_for_the_rest_of_a_line(tmp_path: Path) -> None:
    """PostgreSQL writes a long line in pieces."""
    write(tmp_path, ONE, line("a")[:20])
    reader = files.Reader(tmp_path)
    before = reader.read()
    write(tmp_path, ONE, line("a")[20:])

    assert (before, reader.read()) == ([], [line("a")])


def test_takes_long_lines_a_few_at_a_time(tmp_path: Path) -> None:
    """A thousand at once would exhaust the container's memory, again after each restart."""
    write(tmp_path, ONE, *[line(LONG)] * 100)
    reader = files.Reader(tmp_path)
    batches = list(iter(reader.read, []))

    assert sum(map(len, batches)) == 100
    assert max(sum(map(len, batch)) for batch in batches) <= files.BATCH_BYTES + files.LONGEST


def test_survives_the_removal_of_its_file(tmp_path: Path) -> None:
    """When the size limit removes the file, the reader goes on with the next one."""
    path = write(tmp_path, ONE, line("a"))
    reader = files.Reader(tmp_path)
    reader.read()
    path.unlink()
    write(tmp_path, TWO, line("b"))

    assert reader.read() == [line("b")]


def test_lagging_reader_still_gets_the_audit_lines(tmp_path: Path) -> None:
    """A file that was reduced to its audit lines is read again under its new name."""
    write(tmp_path, ONE, line("act", TRAIL), *[line("flood")] * 1000)
    write(tmp_path, TWO, line("now"))
    reader = files.Reader(tmp_path, ONE, 50)
    list(files.bound(tmp_path, FOREVER, 1000))

    assert [reader.read(), reader.read()] == [[line("act", TRAIL)], [line("now")]]


@pytest.mark.parametrize("end", ["", "é" * 9, "\\" * 9, '"' * 9, "\x1b" * 9])
@pytest.mark.parametrize("shift", range(7))
def test_cuts_a_long_line(tmp_path: Path, end: str, shift: int) -> None:
    """The truncated line is valid JSON with its user and source, and the next line is intact."""
    words = LONG[: -80 - shift] + end + LONG
    write(tmp_path, ONE, line(words, TRAIL), line("b"))
    cut, whole = files.Reader(tmp_path).read()
    entry = json.loads(cut)

    assert (entry["user"], entry["file_name"], entry["truncated"]) == ("app", TRAIL, True)
    assert words.startswith(entry["message"][:-1])
    assert whole == line("b")


def test_a_long_line_that_is_no_text_is_still_json(tmp_path: Path) -> None:
    """A database in SQL_ASCII takes any bytes."""
    write(tmp_path, ONE, line("NAME" + LONG, TRAIL).replace(b"NAME", b"\xff"))

    assert json.loads(files.Reader(tmp_path).read()[0])["truncated"]


def test_long_line_cannot_pose_as_an_audit_line(tmp_path: Path) -> None:
    """A message must not be able to pass itself off as a line of pgAudit."""
    write(tmp_path, ONE, line(LONG + '"file_name":"pgaudit.c"'))

    assert "file_name" not in json.loads(files.Reader(tmp_path).read()[0])


def test_files_past_retention_are_deleted(tmp_path: Path) -> None:
    """Older files are deleted, including those of PostgreSQL's standard error."""
    now = datetime.now(UTC)
    days = [f"{now - timedelta(age):%Y-%m-%d}T000000" for age in (32, 29, 22, 15, 8, 1)]
    kept = [name for day in days[1:] for name in (day, f"{day}.json")]
    for name in (days[0], f"{days[0]}.json", *kept):
        write(tmp_path, name, line("a"))
    said = list(files.bound(tmp_path, 30, 1 << 20))

    assert sorted(path.name for path in tmp_path.glob("[0-9]*")) == kept
    assert len(said) == 2


@pytest.mark.parametrize("counting", [True, False])
def test_clock_that_jumps_ahead_deletes_no_file(tmp_path: Path, counting: bool) -> None:
    """PostgreSQL has opened a file under the new date, perhaps before the keeper first ran."""
    write(tmp_path, "2001-01-01T000000.json", line("act", TRAIL))
    write(tmp_path, "2001-01-02T000000.json", line("act", TRAIL))
    if counting:
        list(files.bound(tmp_path, FOREVER, 1 << 20))
    write(tmp_path, f"{datetime.now(UTC):%Y-%m-%d}T000000.json", line("a"))

    assert list(files.bound(tmp_path, 30, 1 << 20)) == []


def test_file_opened_under_a_late_clock_is_kept_for_the_retention(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Reducing it to its audit trail does not make it younger."""
    write(tmp_path, f"{datetime.now(UTC):%Y-%m-%d}T000000.json", line("a"))

    def pruned_after(hours: int) -> list[str]:
        monkeypatch.setattr(clocks, "time", Mock(monotonic=lambda: hours * 3600, time=time.time))
        return list(files.bound(tmp_path, 2, 1 << 20))

    pruned_after(0)
    write(tmp_path, "2001-01-01T000000.json", line("act", TRAIL))
    assert not any(pruned_after(hours) for hours in range(48))
    (tmp_path / "2001-01-01T000000.json").rename(tmp_path / "2001-01-01T000000.trail.json")
    assert pruned_after(48) == ["2001-01-01T000000.trail.json supprimé : plus de 2 jours"]


def test_file_opened_after_the_clock_went_back_is_still_read(tmp_path: Path) -> None:
    """PostgreSQL goes on writing to it under its new name."""
    write(tmp_path, ONE, line("before"))
    write(tmp_path, "2999-01-01T000000.json", line("ahead"))
    reader = files.Reader(tmp_path)
    assert list(files.bound(tmp_path, FOREVER, 1 << 20)) == []
    assert reader.read() + reader.read() == [line("before"), line("ahead")]

    with (tmp_path / TWO).open("ab", buffering=0) as opened:
        assert len(list(files.bound(tmp_path, FOREVER, 1 << 20))) == 1
        opened.write(line("corrected"))

    assert list(files.bound(tmp_path, FOREVER, 1 << 20)) == []
    assert reader.read() == [line("corrected")]


def test_a_flood_costs_only_its_own_day(tmp_path: Path) -> None:
    """The audit lines of that day are kept, so a flood cannot hide what its author did."""
    write(tmp_path, ONE, line("before"))
    write(tmp_path, TWO, line("act", TRAIL), *[line("flood")] * 1000)
    write(tmp_path, TWO.replace("00.json", "01.json"), *[line("flood")] * 1000)
    write(tmp_path, THREE, line("after"))
    said = list(files.bound(tmp_path, FOREVER, 2000))

    assert list(files.search(tmp_path, "", "")) == [
        line("before"),
        line("act", TRAIL),
        line("after"),
    ]
    assert len(said) == 2


def test_size_limit_removes_the_oldest_audit_lines(tmp_path: Path) -> None:
    """The size limit also applies to audit lines, and their removal is reported."""
    write(tmp_path, ONE, *[line("old", TRAIL)] * 100)
    write(tmp_path, ONE.replace("00.json", "01.json"), *[line("new", TRAIL)] * 100)
    write(tmp_path, TWO, line("now"))
    said = list(files.bound(tmp_path, FOREVER, 15_000))

    assert set(files.search(tmp_path, "", "")) == {line("new", TRAIL), line("now")}
    assert "trace comprise" in said[-1]


def test_standard_error_counts_and_goes_first(tmp_path: Path) -> None:
    """PostgreSQL dumps its memory contexts there whenever a session runs out of memory."""
    write(tmp_path, ONE, line("act", TRAIL))
    for name in (ONE, TWO):
        write(tmp_path, name.removesuffix(".json"), *[line("memory")] * 100)
    said = list(files.bound(tmp_path, FOREVER, 10_000))

    assert sorted(path.name for path in tmp_path.glob("2*")) == [ONE, TWO.removesuffix(".json")]
    assert len(said) == 1


def test_never_removes_what_is_being_written(tmp_path: Path) -> None:
    """PostgreSQL would keep writing to the deleted file."""
    write(tmp_path, ONE, *[line("a")] * 100)

    assert list(files.bound(tmp_path, FOREVER, 1)) == []


def test_searches_from_the_file_of_a_moment_on(tmp_path: Path) -> None:
    """The search includes the file that was already open at that time."""
    for name in (ONE, TWO, THREE):
        write(tmp_path, name, line(name), line("other"))

    assert list(files.search(tmp_path, "2026-01-02T12:00:00", ".json")) == [line(TWO), line(THREE)]
