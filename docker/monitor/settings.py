"""Tell whether PostgreSQL refuses its settings, in which case its data are not at fault."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

from monitor.node import PGDATA

# ALTER SYSTEM writes this file, and so do DBAs by hand.
OWN_FILE = PGDATA / "postgresql.auto.conf"
NO_DATA = Path("/run/patroni")
# PostgreSQL gives the line of an unknown name or of a syntax error, but only the name of a setting
# whose value is wrong.
LINE = re.compile(r'auto\.conf\\?",? line (\d+)')
PARAMETER = re.compile(r'parameter \\?"([\w.]+)')
SETTING = re.compile(r"\s*([\w.]*)")


def refusal() -> str:
    """Return what PostgreSQL refuses in its settings, in French; empty if it accepts them."""
    if _errors(NO_DATA):
        return "PostgreSQL refuse ses réglages (PG_SETTINGS)"
    if OWN_FILE.name not in (errors := _errors(PGDATA)):
        return ""
    try:
        text = OWN_FILE.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        return f"{OWN_FILE} est illisible ({error.strerror})"
    return f"PostgreSQL refuse {OWN_FILE}{faulty_line(errors, text)} ; ses données sont intactes"


def faulty_line(errors: str, text: str) -> str:
    """Return the line and the setting that the errors are about; a value may be a secret."""
    numbers = LINE.findall(errors)
    names = [name.lower() for name in PARAMETER.findall(errors)]
    found = ""
    for number, line in enumerate(text.split("\n"), 1):
        name = "".join(SETTING.findall(line)[:1])
        # Of several lines for one setting, only the last counts.
        if str(number) in numbers or (not numbers and name.lower() in names):
            found = f", ligne {number}" + (f" ({name[:63]})" if name else "")
    return found


def _errors(data: Path) -> str:
    """Have PostgreSQL read its settings, those of patroni.yml included (launch.py)."""
    argv = ["postgres", "-C", "port", "-D", str(data)]
    argv += ["--config-file=/etc/citadelle/postgresql.base.conf"]
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    return (done.stderr or "?") if done.returncode else ""
