"""Which Nox sessions a verification runs, which of their tests, and on which cluster."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT

CI, COMPLETE, RESUME = "--ci", "--complet", "--resume"
TIMEOUT = re.compile(r"--timeout=([1-9]\d{0,3})")
# A stage hangs when no test has ended for so long; the first may have to build every image.
SILENT_MINUTES = 30
WITHOUT_TESTS = ("lint", "types")
STATIC = (*WITHOUT_TESTS, "unit")
LAYERS = ("etcd", "patroni", "haproxy", "pgbouncer", "e2e")
# They leave the cluster as it is.
HARMLESS = (*LAYERS, "clients", "watch", "security")
# They share it if it was made for the tests; in the complete run, each starts from a new one.
DISRUPTIVE = ("chaos", "databases", "busy", "multidc", "backup", "current", "site")
# They bring up their own, once the shared one is gone.
APART = (
    *("attacks", "lifecycle", "compat", "applications", "machines"),
    *("airgap_rpms", "airgap", "engine"),
)
STAGES = (*STATIC, *HARMLESS, *DISRUPTIVE, *APART)

# By stage, pytest's -m; None leaves it to the session.
Markers = Mapping[str, str | None]
ESSENTIAL = "essential and not slow"
SHORT: Markers = {
    **dict.fromkeys((*STATIC, *LAYERS), "not slow and not lengthy"),
    **dict.fromkeys(("clients", "watch", "security", "chaos"), f"{ESSENTIAL} and not lengthy"),
}
LEVELS: Mapping[str, Markers] = {
    CI: {
        **SHORT,
        "unit": "not slow and (essential or not lengthy)",
        **dict.fromkeys(("busy", "backup", "airgap"), ESSENTIAL),
    },
    COMPLETE: {
        **dict.fromkeys(STAGES, "not variant"),
        # These two sessions are the two halves of one folder.
        "security": "not disruptive",
        "attacks": "disruptive and not variant",
    },
}


@dataclass(frozen=True)
class Selection:
    """The stages of one run; ``impossible`` has what this machine lacks for those left out."""

    markers: Markers
    static: Sequence[str]
    shared: Sequence[str]
    apart: Sequence[str]
    impossible: Mapping[str, str]
    # Slow tests load the cluster for minutes: never the operator's own.
    sandbox_only: bool
    resume: bool
    silent_minutes: int


def select(argv: Sequence[str]) -> Selection:
    """Return what a command line asks for: a level, some stages, or some stages of a level."""
    minutes = {word: int(found[1]) for word in argv if (found := TIMEOUT.fullmatch(word))}
    if unknown := sorted({*argv} - {*LEVELS, RESUME, *minutes, *STAGES}):
        known = ", ".join((*LEVELS, RESUME, "--timeout=MINUTES", *STAGES))
        raise CitadelleError(f"Étape inconnue : {', '.join(unknown)} (connues : {known}).")
    if CI in argv and COMPLETE in argv:
        raise CitadelleError(f"{CI} ou {COMPLETE}, pas les deux.")
    named = [name for name in STAGES if name in argv]
    level = next((LEVELS[word] for word in argv if word in LEVELS), {} if named else SHORT)
    impossible = _impossible() if COMPLETE in argv and not named else {}
    markers = {name: level.get(name) for name in named or level if name not in impossible}
    shared = HARMLESS if COMPLETE in argv else (*HARMLESS, *DISRUPTIVE)
    return Selection(
        markers,
        static=[name for name in markers if name in STATIC],
        shared=[name for name in markers if name in shared],
        apart=[name for name in markers if name not in (*STATIC, *shared)],
        impossible=impossible,
        sandbox_only=COMPLETE in argv,
        resume=RESUME in argv,
        silent_minutes=max(minutes.values(), default=SILENT_MINUTES),
    )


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
