"""Keep the result of each stage and of each test module, with the digest of its inputs."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from pathlib import Path

from citadelle.base import files

# Tells tests/stage_plugin.py which modules to run, and where to keep their results.
MODULES_VARIABLE = "CITADELLE_STAGE_MODULES"
# The name of the row for starting a sandbox, or for checking the health of the folder's cluster.
CLUSTER = "cluster"


@dataclass(frozen=True)
class Result:
    """How a stage or a test module ended; ``problem`` is empty when it passed."""

    name: str
    seconds: float
    passed: int = 0
    failed: int = 0
    skipped: int = 0
    problem: str = ""
    # The result comes from an earlier run on the same inputs.
    resumed: bool = False
    # The cluster that the stage examined, in French; empty if it needs none.
    cluster: str = ""
    # The stage could not run, and ``problem`` says why.
    left_out: bool = False


@dataclass(frozen=True)
class Results:
    """The last results of one stage: one file for the stage, and one for each of its modules."""

    folder: Path

    @classmethod
    def of(cls, reports: Path, stage: str, scope: str) -> Results:
        """Return those of a scope, which says which tests ran and on which images."""
        return cls(reports / "verify" / stage / hashlib.sha256(scope.encode()).hexdigest()[:8])

    def passed(self, name: str, key: str) -> Result | None:
        """Return the last result if it is a pass on the inputs that have this digest."""
        kept, result = self._read(name)
        return result if result and kept == key and not result.problem else None

    def failed(self, name: str) -> bool:
        """Tell whether the last run failed or was interrupted, whatever its inputs were."""
        result = self._read(name)[1]
        return bool(result and result.problem)

    def keep(self, result: Result, key: str) -> None:
        """Replace the last result."""
        text = json.dumps(asdict(result) | {"key": key}, ensure_ascii=False)
        files.replace(self._file(result.name), text.encode())

    def forget_passes(self, names: Iterable[str]) -> None:
        """Remove the results that are passes; a failure still says what to run first."""
        for name in names:
            if not self.failed(name):
                self._file(name).unlink(missing_ok=True)

    def _read(self, name: str) -> tuple[str, Result | None]:
        try:
            row = json.loads(self._file(name).read_text(encoding="utf-8"))
            return row.pop("key"), Result(**row | {"resumed": True})
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return "", None

    def _file(self, name: str) -> Path:
        return self.folder / f"{Path(name).stem}.json"
