"""Find in a message the phrases that are written in Citadelle's source.

A message is made of such phrases and of values. Only the values can hold a secret, SQL or a row.
"""

from __future__ import annotations

import functools
import re
import sys
from collections.abc import Iterator
from importlib.machinery import SourceFileLoader
from types import CodeType

# A shorter phrase could be part of a value by chance. It counts only if the message also has a long
# phrase of the same function.
LONG_PHRASE = 12
SHORT_PHRASE = 4
# A phrase ends at a field of `str.format` and at the end of a line.
_SEPARATOR = re.compile(r"\{[^{}]*\}|\n")
# This leaves out keys, punctuation and SQL's keywords.
_PROSE = re.compile(r"[a-zà-ÿ] | [a-zà-ÿ]")


def spans(message: str) -> list[tuple[int, int]]:
    """Return the start and the end of each phrase, in no order. They may overlap."""
    found: list[tuple[int, int]] = []
    for name in list(sys.modules):
        if name.startswith("citadelle."):
            for phrases in _phrases_by_function(name):
                present = [phrase for phrase in phrases if phrase in message]
                if any(len(phrase) >= LONG_PHRASE for phrase in present):
                    for phrase in present:
                        found += [one.span() for one in re.finditer(re.escape(phrase), message)]
    return found


@functools.cache
def _phrases_by_function(module: str) -> list[set[str]]:
    loader = getattr(sys.modules[module], "__loader__", None)
    if not isinstance(loader, SourceFileLoader):
        return []
    try:
        code = loader.get_code(module)
    except (OSError, SyntaxError):  # the package has been replaced since the command began
        return []
    return [_phrases(function.co_consts) for function in _functions(code)] if code else []


def _functions(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _functions(constant)


def _phrases(constants: tuple[object, ...]) -> set[str]:
    found = set()
    for constant in constants:
        if isinstance(constant, tuple):
            found |= _phrases(constant)
        elif isinstance(constant, str):
            parts = _SEPARATOR.split(constant)
            found |= {part for part in parts if len(part) >= SHORT_PHRASE and _PROSE.search(part)}
    return found
