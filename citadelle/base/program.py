"""Messages are written for a checkout, « invoke up »; they are shown for the program that runs."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable

from citadelle.base.workspace import ROOT

INVOKE = "invoke"
_ENGINE = f"« sudo bash {shlex.quote(str(ROOT / 'scripts' / 'install_local_tools.sh'))} --engine »"
# What an operator without a checkout has instead.
_WITHOUT_CHECKOUT = {
    r"« (?:\./bootstrap|scripts/install_local_tools\.sh --engine) »": _ENGINE,
    r"\bclone neuf\b": "dossier neuf",
}
_replacements: dict[str, str] = {}


def call(name: str, commands: Iterable[str]) -> None:
    """Say from now on ``name`` before these commands and options; elsewhere « invoke » is text."""
    _replacements.clear()
    if name != INVOKE:
        words = "|".join(map(re.escape, commands))
        pattern = rf"(?:\./bootstrap |(?<![\w./-])){INVOKE}(?=\s+(?:{words})(?![\w-]))"
        _replacements.update({pattern: name, **_WITHOUT_CHECKOUT})


def named(text: str) -> str:
    """Return a message with the commands that this operator can type."""
    for pattern, words in _replacements.items():
        text = re.sub(pattern, words.replace("\\", r"\\"), text)
    return text
