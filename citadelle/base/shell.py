"""Load the shell programs that are kept beside their modules, where shellcheck reads them."""

from __future__ import annotations

import shlex
from pathlib import Path


def load(module_file: str, name: str, /, **variables: str | int) -> str:
    """Return the text of a script for ``sh -c``, after lines that set these variables.

    The script lists them as ``: "${name:?}"``. It then stops if one is missing or empty, and
    shellcheck reports any other that is never set.
    """
    assignments = [f"{key}={shlex.quote(str(value))}\n" for key, value in variables.items()]
    return "".join(assignments) + Path(module_file).with_name(name).read_text(encoding="utf-8")
