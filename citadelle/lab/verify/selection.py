"""Choose the stages of a verification, their tests and their cluster from the command line."""

from __future__ import annotations

import math
import os
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import yaml

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT
from citadelle.lab.verify import changes
from citadelle.lab.verify.stages import (
    DISRUPTIVE,
    HARMLESS,
    LAYERS,
    STAGES,
    STATIC,
    Sources,
    is_product,
)

CI, COMPLETE, CHANGED = "--ci", "--complet", "--changed"
RESUME, DRY_RUN, SANDBOX = "--resume", "--dry-run", "--sandbox"
TIMEOUT = re.compile(r"--timeout=([1-9]\d{0,3})")
# A stage hangs when no test has ended for so long; the first may have to build every image.
SILENT_MINUTES = 30

# The -m expression of pytest for each stage; None leaves the choice to the Nox session.
Markers = Mapping[str, str | None]
ESSENTIAL = "essential and not slow"
QUICK: Markers = {
    **dict.fromkeys((*STATIC, *LAYERS), "not slow and not lengthy"),
    **dict.fromkeys(("clients", "watch", "security", "chaos"), f"{ESSENTIAL} and not lengthy"),
}
SHORT: Markers = {stage: f"{marker} and not ci" for stage, marker in QUICK.items()}
LEVELS: Mapping[str, Markers] = {
    CI: {**QUICK, **dict.fromkeys(("busy", "backup", "airgap"), ESSENTIAL)},
    COMPLETE: {
        **dict.fromkeys(STAGES, "not variant"),
        # These two sessions are the two halves of one folder.
        "security": "not disruptive",
        "attacks": "disruptive and not variant",
    },
}
MINUTES: Mapping[str, Sequence[float]] = yaml.safe_load((ROOT / "tests/durations.yml").read_bytes())
CLUSTER_MINUTES = 1


@dataclass(frozen=True)
class Run:
    """One stage to run, with pytest's -m expression; with ``modules``, only those are run."""

    stage: str
    marker: str | None
    modules: tuple[str, ...] = ()
    # True keeps only the tests marked `disposable`, False only the others, and None all of them.
    disposable: bool | None = None

    @property
    def minutes(self) -> float:
        """Roughly how long it takes; each module counts for an equal share of its stage."""
        whole = MINUTES[self.stage][self.marker == LEVELS[COMPLETE][self.stage]]
        share = len(self.modules) / len(Sources().modules(self.stage)) if self.modules else 1
        return whole * share

    @property
    def options(self) -> list[str]:
        """The options of pytest that choose its tests."""
        marker = [] if self.marker is None else ["-m", self.marker]
        if self.disposable is None:
            return marker
        return ["--disposable=only" if self.disposable else "--disposable=none", *marker]

    def __str__(self) -> str:
        if self.disposable:
            return f"{self.stage} (cluster à part)"
        names = ", ".join(Path(module).stem.removeprefix("test_") for module in self.modules)
        return f"{self.stage} ({names})" if names else self.stage


@dataclass(frozen=True)
class Selection:
    """What one verification runs, grouped by the cluster that it needs."""

    static: Sequence[Run]
    shared: Sequence[Run]
    apart: Sequence[Run]
    # The stages that are left out, with what this machine lacks for each.
    impossible: Mapping[str, str]
    # The changed paths that the table lacks, and which therefore select everything.
    unlisted: Sequence[str]
    has_slow_tests: bool
    # The folder's own cluster is left alone.
    sandbox_only: bool
    resume: bool
    dry_run: bool
    silent_minutes: int

    @property
    def runs(self) -> list[Run]:
        """All of it, in order."""
        return [*self.static, *self.shared, *self.apart]

    @property
    def is_quick(self) -> bool:
        """Whether the shared cluster gets no slow test, and no whole stage that causes failures."""
        whole = (run.stage in DISRUPTIVE and run.marker is None for run in self.shared)
        return not (self.has_slow_tests or any(whole))

    @property
    def minutes(self) -> int:
        """Roughly how long it all takes."""
        minutes = sum(run.minutes for run in self.runs)
        if self.shared:
            minutes += CLUSTER_MINUTES
        return math.ceil(minutes)


def select(argv: Sequence[str]) -> Selection:
    """Return what a command line asks for: a level, some stages, or what has changed."""
    words, revision = _without_revision(argv)
    minutes = {word: int(found[1]) for word in words if (found := TIMEOUT.fullmatch(word))}
    flags = (*LEVELS, SANDBOX, RESUME, DRY_RUN)
    if unknown := sorted({*words} - {*flags, *minutes, *STAGES}):
        known = (*flags, f"{CHANGED} COMMIT", "--timeout=MINUTES", *STAGES)
        raise CitadelleError(
            f"Étape inconnue : {', '.join(unknown)} (connues : {', '.join(known)})."
        )
    if CI in words and COMPLETE in words:
        raise CitadelleError(f"{CI} ou {COMPLETE}, pas les deux.")
    named = [name for name in STAGES if name in words]
    if revision and (named or COMPLETE in words):
        raise CitadelleError(f"{CHANGED} choisit les étapes : n'en nommez pas, et ôtez {COMPLETE}.")
    level = next((LEVELS[word] for word in words if word in LEVELS), {} if named else SHORT)
    paths = changes.since(revision, ROOT) if revision else []
    # The stages whose slow tests run too.
    full = changes.concerned(paths, Sources()) if paths else {}
    if revision and level is SHORT:
        needs_cluster = {*full} - {*STATIC} or any(map(is_product, paths))
        level = {name: QUICK[name] for name in (QUICK if needs_cluster else STATIC)}
    if COMPLETE in words:
        full = {name: set() for name in named or STAGES}
    impossible = {name: need for name, need in _impossible().items() if name in full and not named}
    quick = [Run(name, level.get(name)) for name in named or level if full.get(name) != set()]
    slow = [
        Run(name, LEVELS[COMPLETE][name], tuple(sorted(modules)))
        for name, modules in full.items()
        if name not in impossible
    ]
    runs = sorted((*quick, *slow), key=lambda run: STAGES.index(run.stage))
    static = [run for run in runs if run.stage in STATIC]
    shared = [r for r in runs if r.stage in HARMLESS or (r.stage in DISRUPTIVE and r in quick)]
    return Selection(
        static,
        shared,
        apart=[run for run in runs if run not in (*static, *shared)],
        impossible=impossible,
        unlisted=[path for path in paths if not changes.is_listed(path)],
        has_slow_tests=bool(full),
        sandbox_only=SANDBOX in words,
        resume=RESUME in words,
        dry_run=DRY_RUN in words,
        silent_minutes=max(minutes.values(), default=SILENT_MINUTES),
    )


def split(wanted: Selection) -> tuple[list[Run], list[Run]]:
    """Divide the shared stages between the folder's own cluster and a disposable one."""
    harmless = [run for run in wanted.shared if run.stage in HARMLESS]
    if wanted.has_slow_tests:
        # These load a cluster for minutes, so the folder's own only gets the quick tests.
        stages = dict.fromkeys(run.stage for run in harmless)
        return [Run(name, QUICK[name], disposable=False) for name in stages], [*wanted.shared]
    marked = [replace(run, disposable=True) for run in harmless]
    disruptive = [run for run in wanted.shared if run not in harmless]
    return [replace(run, disposable=False) for run in harmless], marked + disruptive


def _without_revision(argv: Sequence[str]) -> tuple[list[str], str]:
    """Take ``--changed REV`` or ``--changed=REV`` out of a command line."""
    words = [
        w for word in argv for w in (word.split("=", 1) if word.startswith(CHANGED) else [word])
    ]
    if CHANGED not in words:
        return words, ""
    place = words.index(CHANGED)
    revision = "".join(words[place + 1 : place + 2])
    if not revision or revision.startswith("-") or words.count(CHANGED) > 1:
        raise CitadelleError(f"{CHANGED} attend un commit, et un seul : « {CHANGED} main ».")
    return words[:place] + words[place + 2 :], revision


def _impossible() -> dict[str, str]:
    """Return the stages that cannot run here, as from an installed bundle, and what they need."""
    root, git = os.geteuid() == 0, (ROOT / ".git").exists()
    needs = {
        "compat": (git, "un clone git"),
        "machines": (
            root and git and shutil.which("mmdebstrap"),
            "root, un clone git et mmdebstrap",
        ),
        "airgap_rpms": (git and shutil.which("dpkg-scanpackages"), "un clone git et dpkg-dev"),
        "airgap": (root and git, "root et un clone git"),
        "engine": (root and git and shutil.which("mmdebstrap"), "root, un clone git et mmdebstrap"),
    }
    return {name: what for name, (present, what) in needs.items() if not present}
