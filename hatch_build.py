"""Write the commit into the package: once installed, there is no git to ask."""

from __future__ import annotations

import json
import runpy
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class CommitHook(BuildHookInterface):  # type: ignore[type-arg]  # their number varies with hatchling
    """Adds one file to a wheel or an sdist, and none to the checkout."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Run before the build; an editable installation asks its checkout."""
        self._scratch = tempfile.TemporaryDirectory()
        commit = runpy.run_path(f"{self.root}/citadelle/base/commit.py")
        if version != "editable" and (found := commit["of"](Path(self.root))):
            stamp = Path(self._scratch.name, commit["STAMP"])
            stamp.write_text(json.dumps({"commit": found}), encoding="utf-8")
            folder = "citadelle/_project/" if self.target_name == "wheel" else ""
            build_data["force_include"][str(stamp)] = folder + stamp.name

    def finalize(self, *_: object, **__: object) -> None:
        """Run after the build."""
        self._scratch.cleanup()
