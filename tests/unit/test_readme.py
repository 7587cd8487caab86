"""README.md (English) and README.fr.md (French) give the same commands and the same code."""

from __future__ import annotations

import re

from citadelle.base.workspace import ROOT

BLOCK = re.compile(r"^```(?:console|text|python|js)\n(.*?)^```$", re.MULTILINE | re.DOTALL)


def commands(name: str) -> list[str]:
    """Return the lines of the command blocks, without comments: these are translated."""
    text = (ROOT / name).read_text(encoding="utf-8")
    lines = (line for block in BLOCK.findall(text) for line in block.splitlines())
    bare = (re.sub(r"(^|\s+)#.*$", "", line).rstrip() for line in lines)
    return [line for line in bare if line]


def test_readmes_give_the_same_commands() -> None:
    assert commands("README.md") == commands("README.fr.md")


def terms(name: str) -> list[list[str]]:
    """Return the code in each row of the tables: names, values and paths have no language."""
    lines = (ROOT / name).read_text(encoding="utf-8").splitlines()
    return [re.findall(r"`[^`]+`", line) for line in lines if line.startswith("|")]


def test_readmes_have_the_same_tables() -> None:
    assert terms("README.md") == terms("README.fr.md")


def test_readme_gives_commands() -> None:
    """Two empty lists would pass the comparison of the READMEs."""
    assert commands("README.md") != []


def test_readme_gives_the_command_of_ci() -> None:
    last = (ROOT / ".ci" / "run").read_text(encoding="utf-8").splitlines()[-1]

    assert f"$ {last}" in commands("README.md")
