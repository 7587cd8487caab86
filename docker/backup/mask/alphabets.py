"""Give each character the alphabet within which the rule `key` replaces it.

Changing this module changes the pseudonyms of every pre-production.
"""

from __future__ import annotations

import unicodedata
from functools import cache

# A character is replaced within its block of code points, which keeps its script.
BLOCK = 128
# In an SQL_ASCII database, these stand for the letters of a single-byte encoding (PEP 383).
RAW_LETTERS = "".join(map(chr, range(0xDCC0, 0xDD00)))


@cache
def alphabet_and_rank(character: str, codec: str) -> tuple[str, int]:
    """Return the characters that may replace this one, and its rank among them.

    Both cases of a letter have the same rank, so that citext and lower() keep their equalities.
    """
    if character in RAW_LETTERS:
        return RAW_LETTERS, RAW_LETTERS.index(character)
    if not character.isalnum():
        return character, 0
    if (kind := _kind(character, codec)) == "upper":
        alphabet, rank = alphabet_and_rank(character.lower(), codec)
        return alphabet.upper(), rank
    alphabet = _alphabet(ord(character) // BLOCK, kind, codec)
    return alphabet, alphabet.index(character)


@cache
def _alphabet(block: int, kind: str, codec: str) -> str:
    every = map(chr, range(block * BLOCK, (block + 1) * BLOCK))
    return "".join(one for one in every if one.isalnum() and _kind(one, codec) == kind)


def _kind(character: str, codec: str) -> str:
    if not character.encode(codec, "ignore"):
        return "foreign"
    other = character.swapcase()
    paired = other != character and other.swapcase() == character
    if paired and len(other) == 1 and other.encode(codec, "ignore"):
        return "upper" if character.isupper() else "lower"
    return unicodedata.category(character)
