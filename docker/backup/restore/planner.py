"""Plan a restore: choose the backup, the timeline and the last segment to replay.

``planner.py OPTIONS`` (those of `plan`, in JSON) prints the state and the plan, as JSON.
With the option ``only``, which holds the arguments of `selection.narrow`, the plan is selective.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from functools import partial
from typing import Any

from backup.repository import commits, contents, integrity, stanzas, timelines, wal_index
from backup.repository.timelines import Branch, Choice, Tree
from backup.restore import selection
from backup.restore.replay import RestoreError

from citadelle.shared.repository_records import BackupRow, Plan, State

# The search for the last commit before a gap reads at most this many segments.
SOUGHT_SEGMENTS = 64
# A segment may arrive this long after the next one: the replay waits for it.
IN_FLIGHT_SECONDS = 20
NO_KEY = (
    "le dépôt {} ne s'ouvre avec aucune clé de .env. Si ce fichier date d'avant « invoke rotate "
    "--backup-key », prenez un coffre plus récent ou faites « git pull » ; sinon ce dépôt est abîmé"
)


def plan(
    known: State,
    target: float | None,
    *,
    fallback: bool = True,
    leader: int = 0,
    timeline: int = 0,
) -> Plan:
    """Return the plan for a moment, or for all that is archived by now.

    With ``fallback``, an older backup replaces a damaged one. RestoreError without any.
    ``leader`` is the living primary's timeline; ``timeline``, the one that the operator chose.
    """
    before = [backup for backup in known["backups"] if target is None or backup["stop"] <= target]
    if not before:
        empty = "aucune sauvegarde : « invoke backup » en prend une"
        raise RestoreError(NO_KEY.format(max(known["locked"])) if known["locked"] else empty)
    version = before[-1]["database"]
    saved = ((backup["database"], backup["wal"], backup["stop"]) for backup in known["backups"])
    tree = contents.trees(known["stanzas"], saved)[version]
    choice = _choice(tree, target, leader if version == known.get("database") else 0, timeline)
    branch = choice.branch
    usable = _backups_on(branch, before)
    # A timeline without a history file cannot be restored, but the earlier ones can.
    while not usable and target is not None and not branch.ends:
        earlier = tree.before(branch.tip)
        if not earlier.timelines:
            break
        branch = timelines.choose(earlier).branch
        usable = _backups_on(branch, before)
    # A backup's end is only known to the second, so it may not be consistent within that second.
    if target is not None and len(usable) > 1 and 0 < target - usable[-1]["stop"] < 1:
        usable.pop()
    candidates = usable if fallback else usable[-1:]
    chosen = _best_plan(candidates, partial(_plan_from, known, tree, branch, target))
    if not chosen:
        raise RestoreError(f"aucune sauvegarde ne mène à la timeline {branch.tip}")
    # The timelines of a stanza that does not open keep their numbers.
    locked = wal_index.arrived(
        dict.fromkeys(known["locked"], 0), f"{chosen['version']}-*/*.history"
    )
    taken = (int(path.stem, 16) for _, path, _ in locked if timelines.HISTORY.fullmatch(path.name))
    chosen |= {"target": target, "free": max(choice.free, 1 + max(taken, default=0))}
    if damaged := contents.damaged_histories(known["stanzas"]):
        of_version = (
            file for file in damaged if file.parent.name.startswith(f"{chosen['version']}-")
        )
        chosen["damaged"] = [f"{path.parents[1].name}/{path.name}" for path in of_version]
    return chosen


def _choice(tree: Tree, target: float | None, leader: int, timeline: int) -> Choice:
    """Return the branch to follow; RestoreError when only the operator can tell."""

    def listed(numbers: Iterable[int]) -> str:
        dates = ((one, datetime.fromtimestamp(tree.until(one), UTC)) for one in sorted(numbers))
        return ", ".join(f"{n} (dernier WAL le {at:%d/%m/%Y %H:%M:%S} UTC)" for n, at in dates)

    if timeline and timeline not in tree.timelines:
        raise RestoreError(f"pas de timeline {timeline} au dépôt, qui a {listed(tree.timelines)}")
    if timeline:  # the operator's choice holds, whichever branch the cluster was on at the target
        found = timelines.choose_at(tree, None, timeline)
    else:
        found = timelines.choose_at(tree, target, leader)
    if found.rivals:
        raise RestoreError(
            "plusieurs timelines ont continué en même temps, et rien ne dit laquelle était celle "
            f"du cluster : {listed(found.rivals)}. Choisissez par « invoke restore --timeline N »"
        )
    return found


def _backups_on(branch: Branch, backups: list[BackupRow]) -> list[BackupRow]:
    """Return the backups of the last one's version that lie on a branch."""
    return [
        backup
        for backup in backups
        if backup["database"] == backups[-1]["database"]
        and branch.holds(int(backup["wal"][:8], 16), timelines.lsn(backup["lsn"]))
    ]


def _best_plan(backups: list[BackupRow], start: Callable[[BackupRow], Plan]) -> Plan | None:
    """Return the plan from the latest sound backup; else from one with damaged pages."""
    skipped: list[str] = []
    last_resort: Plan | None = None
    for backup in reversed(backups):
        lacking = filter(None, map(integrity.missing, [*backup["needs"], backup["label"]]))
        if reason := backup["damage"] or next(lacking, None):
            skipped.append(f"la sauvegarde {backup['label']} est abîmée ({reason})")
        elif backup["error"]:
            if not last_resort:
                last_resort = start(backup) | {"skipped": list(skipped)}
            skipped.append(f"la sauvegarde {backup['label']} a des pages abîmées")
        else:
            try:
                return start(backup) | {"skipped": skipped}
            except RestoreError:
                if not last_resort:
                    raise
                break
    if skipped and not last_resort:
        raise RestoreError(" ; ".join(skipped))
    return last_resort


def _plan_from(
    known: State, tree: Tree, branch: Branch, target: float | None, backup: BackupRow
) -> Plan:
    """Return the replay from one backup; RestoreError when it would not reach the target."""
    own = int(backup["wal"][:8], 16)
    consistent = wal_index.number(backup["wal"])
    archived = ((span.last, span.timeline) for span in map(branch.clip, tree.segments) if span)
    last, timeline = max([(consistent, own), *archived])
    restored = timelines.restores(tree, branch.tip)
    # After a PITR, a gap may lie in the abandoned WAL, so only the replay can tell if it matters.
    if not any(branch.holds(began, 0) and began > own for began in restored):
        _refuse_gap(known, backup, branch, target)
    for name, until in known["locked"].items():
        if until > (known["archived"] or 0):
            _refuse_past(known, backup, branch, last, target, NO_KEY.format(name))
            if target is None:
                raise RestoreError(NO_KEY.format(name))
    if target is not None and target <= (known["archived"] or 0):
        end = wal_index.name(timeline, last)
        reason = f"aucun commit lisible ne suit ce moment, jusqu'au dernier segment ({end})"
        _refuse_past(known, backup, branch, last, target, reason)
    folders = wal_index.arrived(known["stanzas"], f"{backup['version']}-*")
    holders = (path.parent.name for version, path, _ in folders if version == backup["database"])
    return {
        "stanzas": [*dict.fromkeys((stanzas.of_backup(backup["label"]), *holders))],
        "label": backup["label"],
        "stop": backup["stop"],
        "size": backup["size"],
        "version": backup["version"],
        "damaged_pages": backup["error"],
        "timeline": "current" if own == timeline else str(timeline),
        "last_timeline": timeline,
        "consistent": consistent,
        "last": last,
    }


def _refuse_gap(known: State, backup: BackupRow, branch: Branch, target: float | None) -> None:
    """Raise RestoreError, before hours of work, for a gap between a backup and the target."""
    epoch = backup["last"] // contents.RETURN
    ahead = (gap for gap in known["gaps"] if gap["segment"] and gap["next"] > backup["last"] + 1)
    gap = next((gap for gap in ahead if gap["last"] // contents.RETURN == epoch), None)
    segment = gap["segment"] if gap else None
    if gap is None or segment is None or int(segment[:8], 16) > branch.tip:
        return
    if abs(time.time() - gap["until"]) < IN_FLIGHT_SECONDS:
        return
    reason = f"le segment de WAL {segment} manque au dépôt, ou est illisible"
    _refuse_past(known, backup, branch, gap["last"] % contents.RETURN, target, reason)


def _refuse_past(
    known: State,
    backup: BackupRow,
    branch: Branch,
    last: int,
    target: float | None,
    reason: str,
) -> None:
    """Raise RestoreError when the target is past the last commit up to a segment."""
    segments = range(last, wal_index.number(backup["wal"]), -1)
    dates = (_last_commit(known, backup, branch, one) for one in segments[:SOUGHT_SEGMENTS])
    commit = next(filter(None, dates), 0)
    reached = max(commit, backup["stop"])
    # If the search stopped at its limit without finding a commit, only the replay can tell.
    conclusive = bool(commit) or len(segments) <= SOUGHT_SEGMENTS
    if conclusive and (target is None or target > reached):
        raise RestoreError(reason, reached)


def _last_commit(known: State, backup: BackupRow, branch: Branch, segment: int) -> float | None:
    """Return when the last transaction of a segment was committed."""
    name = wal_index.name(branch.timeline_of(segment), segment)
    return commits.last_in(known["stanzas"], backup["version"], backup["database"], name)


def main(options: dict[str, Any]) -> None:
    """Print the state, with the plan or why there is none."""
    try:
        known = contents.state(options.get("timeline") or options.get("leader", 0))
    except stanzas.OtherKeyError as error:
        print(json.dumps({"other_key": str(error)}))
        return
    except OSError as error:
        sys.exit(str(error))
    only = options.pop("only", None)
    outcome: dict[str, object]
    try:
        whole = plan(known, **options)
        outcome = {"plan": selection.narrow(whole, **only) if only else whole}
    except RestoreError as error:
        outcome = {"refusal": str(error), "reached": error.reached}
    print(json.dumps({**known, **outcome}))


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
