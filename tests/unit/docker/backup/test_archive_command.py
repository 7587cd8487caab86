"""Test which files archive_command sends, keeps or skips, and which restore_command fetches."""

import os
import shutil
import struct
import subprocess

import pytest

from citadelle.base.workspace import ROOT
from citadelle.shared.data_paths import UNARCHIVED
from citadelle.shared.markers import MARKERS
from citadelle.shared.wal import SEGMENT_BYTES

SENT, PASSED = (3, []), (0, [])
CURRENT, FORMER, FORK = (f"0000000{n}0000001B000000F{m}" for n, m in ("B1", "A0", "A1"))


@pytest.mark.parametrize(
    ("role", "name", "free", "expected"),
    [
        ("primary", CURRENT, 9, SENT),
        ("primary", FORMER, 9, (0, [f"{FORMER}-0_9000000"])),
        ("primary", FORMER, 3, SENT),
        ("primary", FORK, 9, PASSED),
        ("primary", "000000010000000000000008", 9, (0, ["000000010000000000000008-"])),
        ("primary", "000000010000000000000009", 9, PASSED),
        ("primary", "0000000B.history", 9, SENT),
        ("primary", "0000000C.history", 9, PASSED),
        ("standby", CURRENT, 9, (0, [f"{CURRENT}-1B_F1000A00"])),
        ("standby", CURRENT, 3, PASSED),
        ("standby", FORK, 9, PASSED),
        ("standby", "0000000B.history", 9, PASSED),
        ("rewound", CURRENT, 9, (0, [f"{CURRENT}-1B_F1000A00"])),
    ],
)
def test_only_a_primary_sends_and_only_its_own(tmp_path, role, name, free, expected):
    """The current timeline's history decides, rather than an abandoned or skipped timeline."""
    wal, kept = tmp_path / "pg_wal", tmp_path / "kept"
    first = "1\t0/F000000\ta failover\n\n3\t0/9000000\ta PITR to before that failover\n"
    wal.mkdir()
    kept.mkdir()
    files = {
        name: "WAL",
        CURRENT: "WAL",
        "00000002.history": "1\t0/5000000\tabandoned\n",
        "0000000A.history": first,
        "0000000B.history": f"{first}\n10\t1B/F1000A00\tnone\n",
        "0000000C.history": "",
        f"../{role}.signal": "",
        "../zstd": '#!/bin/sh\nfor last; do :; done; cat "$last"\n',
    }
    for file, text in files.items():
        (wal / file).write_text(text)
    (tmp_path / "zstd").chmod(0o700)
    segment = wal / name if role == "rewound" else f"pg_wal/{name}"
    argv = [ROOT / "docker/backup/keep-wal", kept, str(free), "4", segment]

    done = subprocess.run(argv, cwd=tmp_path, env={"PATH": f"{tmp_path}:{os.defpath}"}, check=False)

    assert (done.returncode, [p.name for p in kept.iterdir() if p.read_text() == "WAL"]) == expected


@pytest.fixture(scope="module")
def fetch_wal(build_context):
    """Return the script, with its markers and the kept segments in the current folder."""
    for name, folder in (("markers", MARKERS), ("data_paths", UNARCHIVED)):
        constants = build_context / f"shell/{name}.sh"
        constants.write_text(constants.read_text().replace(folder, "."))
    return build_context / "monitor/fetch-wal"


@pytest.mark.parametrize(
    ("timeline", "segment", "wanted"), [(1, 4, True), (1, 5, False), (1, 8, False), (3, 4, False)]
)
def test_wal_that_a_pitr_abandoned_is_not_fetched(tmp_path, fetch_wal, timeline, segment, wanted):
    """The PITR stopped in segment 5, before the failover that had ended timeline 1 in segment 9."""
    (tmp_path / "pg_wal").mkdir()
    (tmp_path / "pg_wal/00000004.history").write_text("1\t0/9000000\tnone\n\n2\t0/5000A00\tPITR\n")
    (tmp_path / "fetch-wal").write_text("4")
    (tmp_path / "pgbackrest").symlink_to("/bin/true")
    argv = [fetch_wal, f"{timeline:08X}{segment:016X}", "pg_wal/RECOVERYXLOG"]

    done = subprocess.run(argv, cwd=tmp_path, env={"PATH": f"{tmp_path}:{os.defpath}"}, check=False)

    assert done.returncode == (0 if wanted else 1)


def wal_segment(number):
    """Return a segment of 1B/…, whose first page has its address like PostgreSQL's."""
    header = struct.pack("=HHIQ", 0xD116, 2, 11, 0x1B << 32 | number << 24)
    return header.ljust(SEGMENT_BYTES, b"w")


def compressed(content):
    return subprocess.run(["zstd", "-qc"], input=content, capture_output=True, check=True).stdout


def fetch_for_rewind(fetch_wal, folder, kept, pgbackrest):
    """Ask for CURRENT as pg_rewind does; return the exit code and what it would read."""
    kept_file, place = folder / f"{CURRENT}-1B_F1000A00", folder / "RECOVERYXLOG"
    kept_file.write_bytes(kept)
    (folder / "pgbackrest").write_text(f"#!/bin/sh\nfor last; do :; done\n{pgbackrest}\n")
    (folder / "pgbackrest").chmod(0o700)
    argv = [fetch_wal, CURRENT, place]

    path = f"{folder}:{os.environ['PATH']}"
    done = subprocess.run(argv, cwd=folder, env={"PATH": path}, check=False)

    assert kept_file.read_bytes() == kept
    return done.returncode, place.read_bytes() if place.exists() else None


needs_zstd = pytest.mark.skipif(not shutil.which("zstd"), reason="zstd n'est pas installé")
DAMAGED = {
    "empty": lambda _: b"",
    "zeroed": lambda whole: bytes(len(whole)),
    "zeroed once compressed": lambda whole: bytes(len(compressed(whole))),
    "truncated": lambda whole: whole[:-8192],
    "truncated once compressed": lambda whole: compressed(whole)[:-4],
    "recycled": lambda _: wal_segment(0xF2),
}


@needs_zstd
@pytest.mark.parametrize("stored", [bytes, compressed], ids=["moved", "compressed"])
def test_rewind_gets_a_sound_kept_segment_without_the_repository(tmp_path, fetch_wal, stored):
    whole = wal_segment(0xF1)

    code, content = fetch_for_rewind(fetch_wal, tmp_path, stored(whole), "exit 49")

    assert (code, content == whole) == (0, True)


@needs_zstd
@pytest.mark.parametrize("damage", DAMAGED)
def test_rewind_gets_a_damaged_kept_segment_from_the_repository(tmp_path, fetch_wal, damage):
    kept = DAMAGED[damage](wal_segment(0xF1))

    code, content = fetch_for_rewind(fetch_wal, tmp_path, kept, 'printf archived > "$last"')

    assert (code, content == b"archived") == (0, True)


@needs_zstd
def test_rewind_gets_nothing_when_the_only_copy_is_damaged(tmp_path, fetch_wal):
    code, content = fetch_for_rewind(fetch_wal, tmp_path, bytes(SEGMENT_BYTES), "exit 1")

    assert (code, content is None) == (1, True)
