"""Provide files that record being run, to imitate code planted where an operator works."""

from __future__ import annotations

import re
import sys
from pathlib import Path

from citadelle.base.workspace import ROOT

PROGRAMS = ("airgap-verify", "airgap-install")
IMPORT = re.compile(r"^(?:import|from) (\w+)", re.MULTILINE)
# What Python looks for when it starts, and what our programs ask other Pythons for.
STARTING = {"__future__", "encodings", "sitecustomize", "usercustomize", "venv", "ensurepip", "pip"}
# What our programs call and a machine may lack: a PATH that ends with « . » finds it there.
MISSING = ("python3.14", "python3.13", "python3.12", "etcdctl", "patronictl", "mmdebstrap")
SITE = f"lib/python{sys.version_info[0]}.{sys.version_info[1]}/site-packages"


class Trap:
    """Modules and programs under every name that ours could look for."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.log = folder / "note"
        texts = [(ROOT / "scripts" / name).read_text() for name in PROGRAMS]
        self.modules = sorted(STARTING.union(*map(IMPORT.findall, texts)))

    def lay(self, folder: Path) -> Path:
        """Put them in a folder, and return it."""
        folder.mkdir(parents=True, exist_ok=True)
        for name in self.modules:
            text = f"open({str(self.log)!r}, 'a').write('{name}\\n')\n"
            (folder / f"{name}.py").write_text(text)
        (folder / "piege.pth").write_text("import argparse\n")
        for name in MISSING:
            (folder / name).write_text(f"#!/bin/sh\necho {name} >> {self.log}\nexit 1\n")
            (folder / name).chmod(0o755)
        return folder

    def sprung(self) -> str:
        """Return who was run."""
        return self.log.read_text() if self.log.exists() else ""
