"""Compute the pseudonyms of the rule `substitute`, on values in PostgreSQL's text form.

Each function is a permutation of the values that have the same format, so two values never get the
same substitute, and a substitute fits wherever its original did. The result depends on the key and
the value alone. Changing this module changes the pseudonyms of every pre-production.

All columns share these permutations, so the rule remains only for the masks written for 1.3.0.
"""

from __future__ import annotations

import calendar
import hashlib
import math
import re
import unicodedata
from bisect import bisect
from datetime import date, timedelta
from functools import cache

ROUNDS = [bytes([number]) for number in range(10)]
# Longer values are permuted piece by piece, since arithmetic on large numbers is quadratic.
PIECE = 256
# An integer stays between two of these bounds: it keeps its number of digits and fits the same
# types. Each power of two is alone in its range, because only its negative fits the smaller type.
BOUNDS = sorted(
    {0, *(10**n for n in range(PIECE + 1)), *(2**n + end for n in (15, 31, 63) for end in (0, 1))}
)
INTEGER = re.compile(rf"(-?)([0-9]{{1,{PIECE}}})(?:\.0+)?")
DIGITS = re.compile(rf"-?[0-9]{{1,{PIECE}}}")
LOWER_UUID = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
UUID = re.compile(f"{LOWER_UUID}|{LOWER_UUID.upper()}")
MOMENT = re.compile(r"(\d+)-(\d\d)-(\d\d)(?: (\d\d):(\d\d):(\d\d))?(.*)")
DAY_SECONDS = 86400
# A character is replaced within its block of code points, which keeps its script.
BLOCK = 128
# In an SQL_ASCII database, these stand for the letters of a single-byte encoding (PEP 383).
RAW_LETTERS = "".join(map(chr, range(0xDCC0, 0xDD00)))


class NotAnIntegerError(Exception):
    """A numeric value has decimals, is not finite, or has too many digits."""


class Substitutes:
    """The substitutes under one key; ``codec`` is the encoding that must be able to hold them."""

    def __init__(self, key: bytes, codec: str = "utf-8") -> None:
        self._key, self._codec = hashlib.sha256(key).digest(), codec

    def integer(self, value: str) -> str:
        """Return an integer with the same sign and the same number of digits."""
        if not (found := INTEGER.fullmatch(value)):
            raise NotAnIntegerError
        index = bisect(BOUNDS, number := int(found[2]))
        low, high = BOUNDS[index - 1 : index + 1]
        return f"{found[1]}{low + self._permute(number - low, high - low, b'integer')}"

    def uuid(self, value: str) -> str:
        """Return a UUID of the same version and variant."""
        digits = value.replace("-", "")
        free = int(digits[:12] + digits[13:16] + digits[17:], 16)
        new = f"{self._permute(free, 16**30, b'uuid'):030x}"
        return f"{new[:8]}-{new[8:12]}-{digits[12]}{new[12:15]}-{digits[16]}{new[15:18]}-{new[18:]}"

    def moment(self, value: str) -> str:
        """Return a date or a timestamp of the same year. Midnight and infinity are kept."""
        if not (found := MOMENT.fullmatch(value)):
            return value
        year, month, day, hours, minutes, seconds = map(int, found.groups("0")[:6])
        leap = calendar.isleap(1 - year if value.endswith("BC") else year)
        # PostgreSQL has more years than Python, so a year of the same length stands in.
        first = date(2000 if leap else 2001, 1, 1)
        days = 366 if leap else 365
        rank = (first.replace(month=month, day=day) - first).days
        new = first + timedelta(self._permute(rank, days, b"day %d" % year))
        if time := hours * 3600 + minutes * 60 + seconds:
            time = 1 + self._permute(time - 1, DAY_SECONDS - 1, b"time %d %d" % (year, rank))
        clock = f" {time // 3600:02}:{time // 60 % 60:02}:{time % 60:02}" if found[4] else ""
        return f"{found[1]}-{new:%m-%d}{clock}{found[7]}"

    def binary(self, value: str) -> str:
        """Return a bytea of the same length."""
        pieces, before = ["\\x"], hashlib.sha256(b"binary")
        for start in range(2, len(value), PIECE):
            piece = value[start : start + PIECE]
            new = self._permute(int(piece, 16), 16 ** len(piece), before.digest())
            pieces.append(f"{new:0{len(piece)}x}")
            before.update(piece.encode())
        return "".join(pieces)

    def text(self, value: str) -> str:
        """Return a text with other letters and digits, and the same case and punctuation.

        An integer or a UUID that is stored as text gets the substitute that its own type gives it.
        """
        text = value.rstrip(" ")  # char(n) pads with spaces
        if DIGITS.fullmatch(text):
            text = self.integer(text).zfill(len(text))
        elif UUID.fullmatch(text):
            text = self.uuid(text).upper() if text.isupper() else self.uuid(text)
        else:
            text = self._letters(text)
            while UUID.fullmatch(text):  # these results belong to the branch above
                text = self._letters(text)
        return text.ljust(len(value))

    def _letters(self, text: str) -> str:
        """Permute a text as one number, whose digits are the ranks of its characters."""
        pieces, before = [], hashlib.sha256(b"text")
        for start in range(0, len(text), PIECE):
            places = [alphabet_and_rank(one, self._codec) for one in text[start : start + PIECE]]
            number, size, letters = 0, 1, []
            for alphabet, rank in reversed(places):
                number, size = number * len(alphabet) + rank, size * len(alphabet)
            new = self._permute(number, size, before.digest())
            for alphabet, _ in places:
                new, rank = divmod(new, len(alphabet))
                letters.append(alphabet[rank])
            pieces.append("".join(letters))
            before.update(b"%x " % number)
        return "".join(pieces)

    def _permute(self, number: int, size: int, tweak: bytes) -> int:
        """Permute ``range(size)`` with a Feistel network on a square, and cycle walking."""
        side = math.isqrt(size - 1) + 1
        width, prefix = side.bit_length() // 8 + 9, b"%b%x %b " % (self._key, size, tweak)
        while True:
            left, right = divmod(number, side)
            for step in ROUNDS:
                noise = hashlib.shake_256(prefix + step + right.to_bytes(width)).digest(width)
                left, right = right, (left + int.from_bytes(noise)) % side
            if (number := left * side + right) < size:
                return number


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
