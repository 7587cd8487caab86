"""What a restore starts from and must reach: a backup, a timeline, its last archived segment.

``restore_plan.py OPTIONS`` (those of `plan`, in JSON) prints the state and the plan, as JSON.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
import time
from datetime import datetime
from pathlib import Path
from typing import Any

import archives
import integrity
import wal_index
from restore import RestoreError

# Of a history file: a timeline, and where the next one left it.
FORK = re.compile(r"^(\d+)\t([0-9A-F]+/[0-9A-F]+)", re.MULTILINE)
COMMIT = re.compile(r"desc: COMMIT (\S+ \S+) UTC")
# How far before a gap the last commit is sought.
SOUGHT_SEGMENTS = 64
# A segment may arrive this long after the next one: the replay waits for it.
IN_FLIGHT_SECONDS = 20


def lsn(text: str) -> int:
    """Return a position in the WAL as a number."""
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def plan(known: dict[str, Any], target: float | None, *, fallback: bool = True) -> dict[str, Any]:
    """Return the plan for a moment, or for all that is archived by now.

    With ``fallback``, an older backup replaces a damaged one. RestoreError without any.
    """
    before = [b for b in known["backups"] if target is None or b["stop"] <= target]
    if not before:
        raise RestoreError("aucune sauvegarde : « invoke backup » en prend une")
    for timeline, last in _ends(before[-1], target):  # noqa: B007  # the last pair is kept
        # Without its history, a timeline is out of reach; the moments before it are not.
        if (usable := _leading_to(before, timeline)) or target is None:
            break
    # Its end is known to the second only: within that second it may not be consistent yet.
    if target is not None and usable[1:] and 0 < target - usable[-1]["stop"] < 1:
        usable.pop()
    skipped = []
    for backup in reversed(usable if fallback else usable[-1:]):
        lacking = filter(None, map(integrity.missing, [*backup["needs"], backup["label"]]))
        if reason := backup["damage"] or next(lacking, None):
            skipped.append(f"la sauvegarde {backup['label']} est abîmée ({reason})")
            continue
        _refuse_gap(known["gaps"], backup, timeline, target)
        if target is not None and target <= (known["archived"] or 0):
            end = wal_index.name(timeline, last)
            reason = f"aucun commit lisible ne suit ce moment, jusqu'au dernier segment ({end})"
            _refuse_past(backup, timeline, last, target, reason)
        consistent = wal_index.number(backup["wal"])
        return {
            **{name: backup[name] for name in ("label", "stop", "size", "version")},
            "target": target,
            "timeline": "current" if int(backup["wal"][:8], 16) == timeline else str(timeline),
            "consistent": consistent,
            "last": max(last, consistent),
            "skipped": skipped,
        }
    raise RestoreError(" ; ".join(skipped) or f"aucune sauvegarde ne mène à la timeline {timeline}")


def _refuse_gap(
    gaps: list[dict[str, Any]], backup: dict[str, Any], timeline: int, target: float | None
) -> None:
    """Raise RestoreError, before hours of work, for a gap between a backup and the target."""
    epoch = backup["last"] // archives.RETURN
    ahead = (g for g in gaps if g["segment"] and g["next"] > backup["last"] + 1)
    gap = next((g for g in ahead if g["last"] // archives.RETURN == epoch), None)
    if gap is None or int(gap["segment"][:8], 16) > timeline:
        return
    if any(began == timeline and at > backup["stop"] for at, began, _ in archives.returns()):
        return  # the gap may be in what a restore gave up: the replay decides
    if time.time() - gap["until"] < IN_FLIGHT_SECONDS:
        return
    reason = f"le segment de WAL {gap['segment']} manque au dépôt, ou est illisible"
    _refuse_past(backup, timeline, gap["last"] % archives.RETURN, target, reason)


def _refuse_past(
    backup: dict[str, Any], timeline: int, last: int, target: float | None, reason: str
) -> None:
    """Raise RestoreError when the target is past the last commit up to a segment."""
    segments = range(last, wal_index.number(backup["wal"]), -1)
    commits = (_last_commit(backup, timeline, one) for one in segments[:SOUGHT_SEGMENTS])
    commit = next(filter(None, commits), 0)
    reached = max(commit, backup["stop"])
    if (commit or len(segments) <= SOUGHT_SEGMENTS) and (target is None or target > reached):
        raise RestoreError(reason, reached)


def _last_commit(backup: dict[str, Any], timeline: int, segment: int) -> float | None:
    """Return when the last transaction of a segment was committed."""
    folder = archives.ARCHIVE / f"{backup['version']}-{backup['database']}"
    names = (wal_index.name(line, segment) for line in range(timeline, 0, -1))
    file = next((f for name in names for f in folder.glob(f"{name[:16]}/{name}-*.zst")), None)
    if file is None:
        return None
    get = [*archives.PGBACKREST, "repo-get", str(file.relative_to(archives.ARCHIVE.parents[1]))]
    with tempfile.TemporaryDirectory() as scratch:
        wal = str(Path(scratch, file.name[:24]))
        packed = subprocess.run(get, capture_output=True, check=False).stdout
        subprocess.run(["zstd", "-dqo", wal], input=packed, capture_output=True, check=False)
        dump = [f"/usr/lib/postgresql/{backup['version']}/bin/pg_waldump", "-rTransaction", wal]
        said = subprocess.run(dump, env={"TZ": "UTC"}, capture_output=True, check=False).stdout
    found = COMMIT.findall(said.decode(errors="replace"))
    return datetime.fromisoformat(f"{found[-1]}Z").timestamp() if found else None


def _ends(backup: dict[str, Any], target: float | None) -> list[tuple[int, int]]:
    """Return the timelines to follow from a backup's time on, the latest first, and their ends.

    What a later restore of the cluster gave up is on the timelines before the one that it began.
    """
    later = (
        began
        for at, began, version in archives.returns()
        if target is not None and at >= target and version == backup["database"]
    )
    limit = min(later, default=float("inf"))
    archived = (
        (one.timeline, one.last)
        for one in wal_index.ranges(archives.ARCHIVE)
        if one.version == backup["database"] and one.timeline < limit
    )
    own = (int(backup["wal"][:8], 16), wal_index.number(backup["wal"]))
    return [*reversed(dict(sorted([own, *archived])).items())]


def _leading_to(backups: list[dict[str, Any]], timeline: int) -> list[dict[str, Any]]:
    """Return the backups of the last one's version that ended before the timeline left theirs."""
    last = backups[-1]
    history = archives.history(f"{last['version']}-{last['database']}/{timeline:08X}.history")
    forks = {int(parent): lsn(at) for parent, at in FORK.findall(history or "")}
    return [
        backup
        for backup in backups
        if backup["database"] == last["database"]
        and (
            (own := int(backup["wal"][:8], 16)) == timeline
            or lsn(backup["lsn"]) <= forks.get(own, 0)
        )
    ]


def main(options: dict[str, Any]) -> None:
    """Print the state, with the plan or why there is none."""
    try:
        known = archives.state()
    except OSError as error:
        sys.exit(str(error))
    try:
        known["plan"] = plan(known, **options)
    except RestoreError as error:
        known |= {"refusal": str(error), "reached": error.reached}
    print(json.dumps(known))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
