"""Tell whether PostgreSQL refuses its settings, in which case its data are not at fault."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import NamedTuple

from monitor.node import PGDATA

# ALTER SYSTEM writes this file, and so do DBAs by hand.
OWN_FILE = PGDATA / "postgresql.auto.conf"
NO_DATA = Path("/run/patroni")
# PostgreSQL gives the line of an unknown name or of a syntax error, but only the name of a setting
# whose value is wrong.
LINE = re.compile(r'auto\.conf\\?",? line (\d+)')
PARAMETER = re.compile(r'parameter \\?"([\w.]+)')
SETTING = re.compile(r"\s*([\w.]*)")


class Refusal(NamedTuple):
    """What PostgreSQL refuses, in French, and the line of OWN_FILE at fault if it is known."""

    text: str = ""
    line: int = 0


def refusal() -> Refusal:
    """Return what PostgreSQL refuses in its settings; the text is empty if it accepts them."""
    if _errors(NO_DATA):
        return Refusal("PostgreSQL refuse ses réglages (PG_SETTINGS)")
    if OWN_FILE.name not in (errors := _errors(PGDATA)):
        return Refusal()
    try:
        text = OWN_FILE.read_text(encoding="utf-8", errors="replace")
    except OSError as error:
        return Refusal(f"{OWN_FILE} est illisible ({error.strerror})")
    line, name = faulty_line(errors, text)
    place = f", ligne {line}" if line else ""
    setting = f" ({name[:63]})" if name else ""
    return Refusal(
        f"PostgreSQL refuse {OWN_FILE}{place}{setting} ; ses données sont intactes", line
    )


def faulty_line(errors: str, text: str) -> tuple[int, str]:
    """Return the line and the setting that the errors are about; a value may be a secret."""
    numbers = LINE.findall(errors)
    names = [name.lower() for name in PARAMETER.findall(errors)]
    found = (0, "")
    for number, line in enumerate(text.split("\n"), 1):
        name = "".join(SETTING.findall(line)[:1])
        # Of several lines for one setting, only the last counts.
        if str(number) in numbers or (not numbers and name.lower() in names):
            found = (number, name)
    return found


def _errors(data: Path) -> str:
    """Have PostgreSQL read its settings, those of patroni.yml included (launch.py)."""
    argv = ["postgres", "-C", "port", "-D", str(data)]
    argv += ["--config-file=/etc/citadelle/postgresql.base.conf"]
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    return (done.stderr or "?") if done.returncode else ""
