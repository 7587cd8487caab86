"""Find damaged backups: missing or truncated files, and wrong checksums."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from subprocess import PIPE, STDOUT
from typing import Any

from backup.archives import storage
from backup.repository import commits, stanzas, wal_index
from backup.repository.contents import CHECKED, HISTORIES, VERIFIED, damaged_histories, info
from backup.repository.processes import processes, transferred
from backup.repository.state_files import replace, stored

POLL_SECONDS = 2
# An encrypted file is a header and at least one more block, each of this size.
BLOCK_BYTES = 16
# These parse the output of `pgbackrest verify`, which exits 0 whatever it finds.
INVALID_BACKUP = re.compile(r"backup: (\S+), status: (?:invalid|manifest missing)")
INVALID_WAL = re.compile(r"invalid \w+ '?(\d+-\d+/[0-9A-F]{16}/[0-9A-F]{24}-[\w.]+)")
STATUS = re.compile(r"^\s*status: (\w+)", re.MULTILINE)


def expected(manifest: Iterable[str]) -> Iterator[tuple[str, int]]:
    """Yield each file that a backup stores itself, and the size that it has at least."""
    section = ""
    for line in manifest:
        if line.startswith("["):
            section = line.strip()
        elif section == "[target:file]" and line.strip():
            name, _, value = line.rpartition("={")
            file = json.loads("{" + value)
            if "reference" in file or not file["size"]:
                continue
            size = file.get("repo-size", file["size"])
            # "bni" and "bno" are a bundle's number and the file's offset in it. "bim" marks a file
            # that is stored as a block incremental.
            if "bni" in file:
                yield f"bundle/{file['bni']}", file.get("bno", 0) + size
            else:
                yield name + (".pgbi" if "bim" in file else ".zst"), size


def missing(label: str) -> str | None:
    """Return, in French, the first file that a backup lacks; only its manifest is read."""
    folder = stanzas.backups(stanzas.of_backup(label)) / label
    argv = stanzas.read_command(folder / "backup.manifest")
    with subprocess.Popen(
        argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, errors="replace"
    ) as manifest:
        try:
            for name, size in expected(manifest.stdout or ()):
                path = folder / name
                if not path.is_file():
                    return f"{name} manque"
                if path.stat().st_size < size:
                    return f"{name} est tronqué"
        except (ValueError, KeyError):
            return "backup.manifest est illisible"
    return "backup.manifest manque, ou est illisible" if manifest.returncode else None


def truncated_segments(offsets: Mapping[str, int]) -> list[Path]:
    """Return the segments whose size is impossible, and the oldest ones if they are damaged.

    `pgbackrest verify` stops at the oldest segment of a version if it cannot read its beginning.
    """
    found = set()
    oldest: dict[Path, Path] = {}
    for _, path, _ in wal_index.arrived(offsets, "*/*/*.zst"):
        if not wal_index.SEGMENT.fullmatch(path.name):
            continue
        with contextlib.suppress(FileNotFoundError):  # it has expired meanwhile
            size = path.stat().st_size
            if size <= BLOCK_BYTES or size % BLOCK_BYTES:
                found.add(path)
            version = path.parents[1]
            oldest[version] = min(path, oldest.get(version, path))
    with tempfile.TemporaryDirectory() as scratch:
        found.update(
            one for one in oldest.values() if not commits.unpack(one, Path(scratch, "wal"))
        )
    return sorted(found)


def check() -> None:
    """Look for the files of every backup and for truncated WAL, and record what is wrong."""
    known = info()
    labels = [backup["label"] for backup in known["backup"]]
    HISTORIES.unlink(missing_ok=True)  # a failing disk changes neither their date nor their size
    segments = truncated_segments(known["stanzas"])
    histories = damaged_histories(known["stanzas"])
    record = {
        "date": time.time(),
        "backups": {label: reason for label in labels if (reason := missing(label))},
        # A segment is named from its stanza's folder, as `pgbackrest verify` does.
        "wal": [str(path.relative_to(path.parents[2])) for path in segments],
        "histories": [str(path.relative_to(stanzas.ROOT)) for path in histories],
    }
    replace(CHECKED, json.dumps(record))


def verify(tell: Callable[..., None], *, only_current: bool = False) -> None:
    """Have pgBackRest read every backup and every segment, and record what is wrong.

    With ``only_current``, the former stanzas keep the result of the last complete verification.
    """
    started = time.time()
    tell(phase="verify")
    check()
    names = []
    if not only_current:
        storage.verify(tell)
        names = list(info()["stanzas"])
    if not names:
        names = [stanzas.current()]
    found = [_verify(name, tell) for name in names]
    sound = [name for name, damage in zip(names, found, strict=True) if not any(damage.values())]
    before = stored(VERIFIED) if only_current else {"date": time.time()}
    found.append(before)
    record = {
        "date": before.get("date"),
        "backups": {label: why for one in found for label, why in one.get("backups", {}).items()},
        "wal": sorted({segment for one in found for segment in one.get("wal", ())}),
        "unexplained": any(one.get("unexplained") for one in found),
        # A file of these stanzas may replace an off-site copy from which it differed by then.
        "sound": dict.fromkeys(sound, started),
    }
    replace(VERIFIED, json.dumps(record))


def _verify(name: str, tell: Callable[..., None]) -> dict[str, Any]:
    folders = stanzas.archive(name), stanzas.backups(name)
    options = ("--output=text", "--verbose", "--log-level-console=info", processes())
    # du fails if a file expires meanwhile, but still prints the total.
    sizes = subprocess.run(["du", "-sbc", *folders], capture_output=True, check=False)
    total = int(sizes.stdout.split()[-2])
    argv = [*stanzas.command(name), *options, "verify"]
    with subprocess.Popen(argv, stdout=PIPE, stderr=STDOUT, process_group=0) as work:
        while True:
            try:
                output = work.communicate(timeout=POLL_SECONDS)[0].decode(errors="replace")
                break
            except subprocess.TimeoutExpired:
                tell(phase="verify", done=min(transferred(work.pid), total), total=total)
    if work.returncode or not STATUS.search(output):
        if truncated := stored(CHECKED).get("wal"):
            raise OSError(
                f"le segment {Path(truncated[0]).name[:24]} est tronqué, et arrête pgBackRest : "
                "« invoke backup.fetch --repair », ou sans copie, retirez-le (docs/sauvegardes.md)"
            )
        raise OSError(output)
    return findings(output)


def findings(output: str) -> dict[str, Any]:
    """Return what the output of `pgbackrest verify` says is damaged."""
    backups = dict.fromkeys(INVALID_BACKUP.findall(output), "pgbackrest verify la refuse")
    wal = sorted({*INVALID_WAL.findall(output)})
    unexplained = {*STATUS.findall(output)} != {"ok"} and not (backups or wal)
    return {"backups": backups, "wal": wal, "unexplained": unexplained}
