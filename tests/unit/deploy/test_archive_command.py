"""Which refusals of pgBackRest archive_command passes over."""

import os
import subprocess

import pytest

from citadelle.base.workspace import ROOT


@pytest.mark.parametrize(
    ("segment", "refusal", "code"),
    [
        ("000000010000000000000009", 29, 0),
        ("000000010000000000000008", 45, 0),
        ("000000010000000000000008", 29, 29),
        ("000000010000000000000007", 45, 45),
        ("0000000A0000001B000000F1", 45, 0),
        ("0000000A0000001B000000F1", 103, 103),
        ("0000000A0000001B000000F0", 45, 45),
        ("0000000B0000001B000000F1", 29, 29),
        ("000000010000000000000005", 29, 29),
    ],
)
def test_only_the_end_of_an_earlier_timeline(tmp_path, segment, refusal, code):
    """By the current history, not by an abandoned one; any other segment is needed."""
    (tmp_path / "00000002.history").write_text("1\t0/5000000\tabandoned\n")
    (tmp_path / "0000000B.history").write_text("1\t0/9000000\tno target\n\n10\t1B/F1000A00\tnone\n")
    (tmp_path / segment).touch()
    (tmp_path / "pgbackrest").write_text(f"#!/bin/sh\nexit {refusal}\n")
    (tmp_path / "pgbackrest").chmod(0o700)
    argv = [ROOT / "docker/backup/pgbackrest-push", "0", "1024", tmp_path / segment]

    done = subprocess.run(argv, env={"PATH": f"{tmp_path}:{os.defpath}"}, check=False)

    assert done.returncode == code
