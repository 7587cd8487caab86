"""Add citadelle/shared to the images' build context, for Python, the shell, C and the page."""

from __future__ import annotations

import json
import shlex
from types import ModuleType

from citadelle.base.workspace import PACKAGE
from citadelle.shared import (
    data_paths,
    log_paths,
    markers,
    name_resolution,
    pooler,
    repository_layout,
    thresholds,
)

# The scripts of docker/ read the constants of these modules from shell/MODULE.sh.
FOR_SHELL = (data_paths, log_paths, markers, name_resolution, repository_layout)


def contents() -> dict[str, bytes]:
    """Return the content of each file, by its path in the build context."""
    found = {}
    for path in (PACKAGE / "__init__.py", *PACKAGE.glob("shared/*.py")):
        found[f"citadelle/{path.relative_to(PACKAGE)}"] = path.read_bytes()
    for module in FOR_SHELL:
        name = module.__name__.rpartition(".")[2]
        found[f"shell/{name}.sh"] = _assignments(module).encode()
    found["extension/shared.h"] = f"#define NEXT_CLIENT {json.dumps(pooler.NEXT_CLIENT)}\n".encode()
    lag = thresholds.REPLICA_LAG_BYTES.notice
    found["watch/page/thresholds.js"] = f"export const NOTICED_LAG_BYTES = {lag};\n".encode()
    return found


def _assignments(module: ModuleType) -> str:
    """Return a module's strings and numbers as shell variables."""
    return "".join(
        f"{name}={shlex.quote(str(value))}\n"
        for name, value in vars(module).items()
        if name.isupper() and isinstance(value, str | int)
    )
