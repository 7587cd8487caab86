"""Provide files that record being run, to imitate code planted where an operator works."""

from __future__ import annotations

import re
import shlex
import sys
from pathlib import Path

from citadelle.base.workspace import ROOT

PROGRAMS = ("airgap-verify", "airgap-install")
IMPORT = re.compile(r"^(?:import|from) (\w+)", re.MULTILINE)
# Python imports these modules at startup, or our scripts run them in another interpreter.
STARTING = {"__future__", "encodings", "sitecustomize", "usercustomize", "venv", "ensurepip", "pip"}
# Our scripts call these programs. If one is not installed, a PATH that ends with "." finds it in
# the current directory.
MISSING = ("python3.14", "python3.13", "python3.12", "etcdctl", "patronictl", "mmdebstrap")
SITE = f"lib/python{sys.version_info[0]}.{sys.version_info[1]}/site-packages"


class Trap:
    """Planted modules and programs, under the names that our scripts may look up."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.log = folder / "note"
        texts = [(ROOT / "scripts" / name).read_text() for name in PROGRAMS]
        self.modules = sorted(STARTING.union(*map(IMPORT.findall, texts)))

    def lay(self, folder: Path) -> Path:
        """Write the modules and programs into a folder, and return that folder."""
        folder.mkdir(parents=True, exist_ok=True)
        for name in self.modules:
            text = f"open({str(self.log)!r}, 'a').write('{name}\\n')\n"
            (folder / f"{name}.py").write_text(text)
        (folder / "piege.pth").write_text("import argparse\n")
        log = shlex.quote(str(self.log))
        for name in MISSING:
            (folder / name).write_text(f"#!/bin/sh\necho {name} >> {log}\nexit 1\n")
            (folder / name).chmod(0o755)
        return folder

    def sprung(self) -> str:
        """Return the names of the planted files that were run."""
        return self.log.read_text() if self.log.exists() else ""
