"""Which commit the project's files come from; hatch_build.py runs this without the package."""

from __future__ import annotations

import json
import re
import subprocess
from contextlib import suppress
from pathlib import Path

# Left by hatch_build.py in a wheel, and by scripts/airgap-install where it installs.
STAMP, BUNDLE_MARK = ".citadelle-commit.json", ".citadelle-bundle.json"
DIRTY = "-dirty"
_GIT_SECONDS = 10


def of(root: Path) -> str | None:
    """Return it, followed by ``DIRTY`` if git sees changed files; None when nothing tells."""
    for name in (STAMP, BUNDLE_MARK):
        with suppress(OSError, ValueError, KeyError, TypeError):
            return str(json.loads((root / name).read_bytes())["commit"])
    if (root / ".git").exists():  # else git would answer for a repository further up
        with suppress(OSError, subprocess.SubprocessError):
            changed = _git(root, "status", "--porcelain", "--untracked-files=no")
            return _git(root, "rev-parse", "HEAD") + (DIRTY if changed else "")
    return None


def short(commit: str) -> str:
    """Return it with seven digits."""
    return re.sub(r"([0-9a-f]{7})[0-9a-f]+", r"\1", commit)


def _git(root: Path, *argv: str) -> str:
    line = ["git", "--no-optional-locks", "-C", str(root), *argv]
    done = subprocess.run(line, capture_output=True, text=True, timeout=_GIT_SECONDS, check=True)
    return done.stdout.strip()
