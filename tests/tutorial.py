"""Extract the commands of docs/tutoriel.md as a reader would type them."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass

from citadelle.base.workspace import ROOT

PAGE = ROOT / "docs" / "tutoriel.md"
BLOCK = re.compile(r"^```console\n(.*?)^```$", re.MULTILINE | re.DOTALL)
PSQL_PROMPT = re.compile(r"^\w+=> ")
ASSIGNMENT = re.compile(r"(\w+)=\$\((.+)\)")


@dataclass(frozen=True)
class Step:
    """A command line, what is then typed into psql, and the lines that the page shows."""

    line: str
    typed: tuple[str, ...]
    shown: tuple[str, ...]

    def task(self) -> list[str]:
        """Return what follows `./bootstrap invoke`."""
        words = shlex.split(self.line)
        assert words[:2] == ["./bootstrap", "invoke"], self.line
        return words[2:]


def steps() -> list[Step]:
    """Return every command of the page, in order."""
    session = "".join(BLOCK.findall(PAGE.read_text(encoding="utf-8")))
    return [_step(*text.splitlines()) for text in re.split(r"(?m)^\$ ", session)[1:]]


def _step(line: str, *rest: str) -> Step:
    typed = tuple(PSQL_PROMPT.sub("", one) for one in rest if PSQL_PROMPT.match(one))
    return Step(line, typed, tuple(one for one in rest if not PSQL_PROMPT.match(one)))
