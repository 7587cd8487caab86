"""Test when WAL is dropped, when a replay ends, and when a stalled backup is given up."""

import json
import os
import subprocess
from contextlib import nullcontext
from itertools import count
from unittest.mock import Mock

import pytest
from backup.repository import take, wal_index
from backup.restore import restore_command


@pytest.mark.parametrize(
    ("wanted", "size", "max_wal_size", "reserve"),
    [
        (0, 100_000, "", 5_000 + 1024),
        (0, 4_000_000, "", 20_480 + 1024),
        (0, 20_000, "", 2048 + 1024),
        (0, 4_000, "", 1000 + 1024),
        (0, 50_000, "16GB", 2500 + 16_384),
        (50_000, 100_000, "16GB", 50_000),
        *((100, 50_000, one, 1536) for one in ("1.5GB", "1536", "1536MB", "1572864kB")),
        (100, 50_000, "1610612736B", 1536),
        (100, 4_000_000, "1TB", 2**20),
    ],
)
@pytest.mark.parametrize("bounded", [False, True])
def test_queue_is_bounded_only_on_a_disk_in_danger(
    tmp_path, build_context, *, wanted, size, max_wal_size, reserve, bounded
):
    """The reserve, in MiB, holds the WAL that is written until the next checkpoint."""
    free = reserve - bounded
    line = f"\"max_wal_size = '{max_wal_size}'\"" if max_wal_size else "> /dev/null"
    for name, said in (("df", f"{size - free} {free}"), ("grep", line), ("pgbackrest", '"$@"')):
        (tmp_path / name).write_text(f"#!/bin/sh\necho {said}\n")
        (tmp_path / name).chmod(0o755)
    argv = [build_context / "backup/pgbackrest-push", str(wanted), "1024", "pg_wal/1"]
    said = subprocess.check_output(argv, env={"PATH": f"{tmp_path}:{os.defpath}"}, text=True)

    assert ("--archive-push-queue-max=1024MiB" in said) is bounded


@pytest.mark.parametrize(
    ("answers", "code", "mark"), [(True, 1, "failed"), (False, 126, "outage")], ids=["file", "all"]
)
def test_failure_is_never_the_end_of_the_wal(tmp_path, monkeypatch, answers, code, mark):
    """Only a segment past the plan's last one may end the replay."""
    monkeypatch.setattr(restore_command, "time", Mock(monotonic=count(1, 5).__next__))
    monkeypatch.setattr(restore_command.stanzas, "command", lambda _: ["false"])
    monkeypatch.setattr(restore_command, "_answers", lambda _: answers)
    (tmp_path / "plan.json").write_text(
        json.dumps({"stanzas": ["main"], "consistent": 1, "last": 5})
    )

    assert restore_command.main(tmp_path, wal_index.name(2, 5), tmp_path / "x") == code
    assert {path.name for path in tmp_path.iterdir()} == {"plan.json", mark}


@pytest.mark.parametrize(
    ("step", "seconds", "failover", "reason"),
    [
        ("execute backup start: backup begins after", 900, False, None),
        ("execute backup start: backup begins after", 1, True, "le primaire a changé"),
        ("wait for replay on the standby", 61, False, "ne rejoue pas"),
        ("check archive for segment(s) A:B", 121, False, "n'arrive pas au dépôt"),
        ("replay on the standby reached", 121, False, "rien n'avance"),
        ("repo1: remove expired backup", 900, True, None),
    ],
)
def test_backup_that_does_not_advance(step, seconds, failover, reason):
    """The steps are worded as pgBackRest logs them."""
    with pytest.raises(OSError, match=reason) if reason else nullcontext():
        take.refuse_stalled(step, seconds, failover=failover)
