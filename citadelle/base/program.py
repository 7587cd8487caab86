"""Adapt the commands quoted in messages (« invoke up ») to the program that is running."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable

from citadelle.base.workspace import ROOT

INVOKE = "invoke"
_ENGINE = f"« sudo bash {shlex.quote(str(ROOT / 'scripts' / 'install_local_tools.sh'))} --engine »"
# These patterns replace advice that only applies to a git checkout.
_WITHOUT_CHECKOUT = {
    r"« (?:\./bootstrap|scripts/install_local_tools\.sh --engine) »": _ENGINE,
    r"\bclone neuf\b": "dossier neuf",
}
_replacements: dict[str, str] = {}


def set_name(name: str, commands: Iterable[str]) -> None:
    """Set the program name that replaces « invoke » before the given commands and options."""
    _replacements.clear()
    if name != INVOKE:
        words = "|".join(map(re.escape, commands))
        pattern = rf"(?:\./bootstrap |(?<![\w./-])){INVOKE}(?=\s+(?:{words})(?![\w-]))"
        # French drops a vowel before « invoke », but not before the other name.
        elision = rf"(?:(?<=\bd)|(?<=qu))'(?=« {re.escape(name)} )"
        _replacements.update({pattern: name, elision: "e ", **_WITHOUT_CHECKOUT})


def rewrite_commands(text: str) -> str:
    """Rewrite the commands in a message so that this operator can type them."""
    for pattern, words in _replacements.items():
        text = re.sub(pattern, words.replace("\\", r"\\"), text)
    return text
