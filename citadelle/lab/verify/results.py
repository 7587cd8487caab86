"""The results of the verification's stages, kept for each source tree as they end."""

from __future__ import annotations

import hashlib
import json
import tomllib
from dataclasses import asdict, dataclass
from pathlib import Path

from citadelle.base import files
from citadelle.base.workspace import ROOT


@dataclass(frozen=True)
class Stage:
    """How one stage ended; ``problem`` is empty when it passed."""

    name: str
    seconds: float
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    problem: str = ""
    # By an earlier run on the same tree.
    resumed: bool = False


def tree(root: Path = ROOT) -> str:
    """Return the digest of what the wheel holds, committed or not; a bundle has no git."""
    project = tomllib.loads((root / "pyproject.toml").read_text(encoding="utf-8"))
    wheel = project["tool"]["hatch"]["build"]["targets"]["wheel"]
    paths = {root / name for name in wheel["force-include"]}
    paths |= {path for name in wheel["only-include"] for path in (root / name).rglob("*")}
    rows = [
        (str(path.relative_to(root)), files.mode(path), files.digest(path, "sha256"))
        for path in sorted(paths)
        if path.is_file() and "__pycache__" not in path.parts
    ]
    return hashlib.sha256(json.dumps(rows).encode()).hexdigest()[:12]


class Results:
    """One file for each stage; ``scope`` says which of its tests ran, and on which images."""

    def __init__(self, reports: Path) -> None:
        self.tree = tree()
        self.folder = reports / "verify" / self.tree
        self.folder.mkdir(parents=True, exist_ok=True)

    def passed(self, name: str, scope: str) -> Stage | None:
        """Return the stage if its last run passed, with the same scope."""
        try:
            row = json.loads(self._file(name).read_text(encoding="utf-8"))
            same = row.pop("scope") == scope
            stage = Stage(**row | {"resumed": True})
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return None
        return stage if same and not stage.problem else None

    def keep(self, stage: Stage, scope: str) -> None:
        """Replace what is known of a stage."""
        row = asdict(stage) | {"scope": scope}
        files.replace(self._file(stage.name), json.dumps(row, ensure_ascii=False).encode())

    def _file(self, name: str) -> Path:
        return self.folder / f"{name}.json"
