"""Find the project's git commit. hatch_build.py runs this file alone, without the package."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import suppress
from pathlib import Path

# hatch_build.py writes the first file into a wheel; scripts/airgap-install writes the second.
STAMP, BUNDLE_MARK = ".citadelle-commit.json", ".citadelle-bundle.json"
DIRTY = "-dirty"
_GIT_SECONDS = 10


def of(root: Path) -> str | None:
    """Return the commit of ``root``, with ``DIRTY`` if tracked files changed; None if unknown."""
    for name in (STAMP, BUNDLE_MARK):
        with suppress(OSError, ValueError, KeyError, TypeError):
            return str(json.loads((root / name).read_bytes())["commit"])
    if (root / ".git").exists():  # otherwise git would use a parent directory's repository
        with suppress(OSError, subprocess.SubprocessError):
            changed = _git(root, "status", "--porcelain", "--untracked-files=no")
            return _git(root, "rev-parse", "HEAD") + (DIRTY if changed else "")
    return None


def short(commit: str) -> str:
    """Abbreviate a commit hash to seven digits."""
    return re.sub(r"([0-9a-f]{7})[0-9a-f]+", r"\1", commit)


def _git(root: Path, *argv: str) -> str:
    line = ["git", "--no-optional-locks", "-C", str(root), *argv]
    done = subprocess.run(line, capture_output=True, text=True, timeout=_GIT_SECONDS, check=True)
    return done.stdout.strip()
