"""Compute the pseudonyms of the rule `key`: one permutation for each domain of keys.

A key is ranked among the values of its format, and FF1 permutes the ranks. The pseudonym therefore
fits wherever the key did. Changing this module changes the pseudonyms of every pre-production.
"""

from __future__ import annotations

import hmac
import re
from bisect import bisect
from collections import defaultdict
from collections.abc import Callable, Sequence

from backup.mask.alphabets import alphabet_and_rank
from backup.mask.ff1 import FF1

MAX_DIGITS = 256
INTEGER = re.compile(rf"(-?)([0-9]{{1,{MAX_DIGITS}}})(?:\.0+)?")
DIGITS = re.compile(rf"-?[0-9]{{1,{MAX_DIGITS}}}")
LOWER_UUID = "[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
UUID = re.compile(f"{LOWER_UUID}|{LOWER_UUID.upper()}")
# Arithmetic on long values is quadratic, and a B-tree holds no longer key.
MAX_CHARACTERS = 8192
# An integer stays between two consecutive bounds, so it keeps its number of digits and fits the
# same types. The last tenth and the last hundredth below each limit are ranges of their own: unless
# the real keys have reached them, they stay free for the column's sequence.
TYPE_LIMITS = (2**15, 2**31, 2**63)
LIMITS = (*(10**digits for digits in range(2, MAX_DIGITS + 1)), *TYPE_LIMITS)
BOUNDS = sorted(
    {0, 1, 10, *LIMITS}
    | {limit - limit // share for limit in LIMITS for share in (10, 100)}
    # A type holds the negative of its limit, but not the limit.
    | {limit + 1 for limit in TYPE_LIMITS}
)
# A key's rank, the number of values of its format, and a function that spells any of their ranks.
Ranked = tuple[int, int, Callable[[int], str]]


class NotAnIntegerError(Exception):
    """A numeric value has decimals, is not finite, or has too many digits."""


class TooLongError(Exception):
    """A value is too long to be a key."""


class Keys:
    """The pseudonyms of one domain; ``codec`` is the encoding that must be able to hold them."""

    def __init__(self, key: bytes, domain: str, codec: str = "utf-8") -> None:
        self._cipher = FF1(hmac.digest(key, b"keys", "sha256"), domain.encode())
        self._codec = codec

    def integer(self, values: Sequence[str]) -> list[str]:
        """Return integers with the same sign and the same number of digits."""
        return self._permute([_integer(value) for value in values])

    def uuid(self, values: Sequence[str]) -> list[str]:
        """Return UUIDs of the same version and variant."""
        return self._permute([_uuid(value) for value in values])

    def binary(self, values: Sequence[str]) -> list[str]:
        """Return bytea values of the same length."""
        return self._permute([_binary(value) for value in values])

    def text(self, values: Sequence[str]) -> list[str]:
        """Return texts of the same shape; an integer or a UUID gets the pseudonym of its type."""
        return self._permute([self._text(value) for value in values])

    def _text(self, value: str) -> Ranked:
        if DIGITS.fullmatch(value):
            return _integer(value)
        if UUID.fullmatch(value):
            return _uuid(value)
        return _characters(value, self._codec)

    def _permute(self, keys: Sequence[Ranked]) -> list[str]:
        indexes_by_size = defaultdict(list)
        for index, (_, size, _) in enumerate(keys):
            indexes_by_size[size].append(index)
        ranks = [rank for rank, _, _ in keys]
        for size, indexes in indexes_by_size.items():
            permuted = self._cipher.permute([ranks[index] for index in indexes], size)
            for index, rank in zip(indexes, permuted, strict=True):
                ranks[index] = rank
        return [spell(rank) for (_, _, spell), rank in zip(keys, ranks, strict=True)]


def _integer(value: str) -> Ranked:
    if not (found := INTEGER.fullmatch(value)):
        raise NotAnIntegerError
    sign, digits = found.groups()
    number = int(digits)
    index = bisect(BOUNDS, number)
    low, high = BOUNDS[index - 1], BOUNDS[index]
    return number - low, high - low, lambda rank: sign + str(low + rank).zfill(len(digits))


def _uuid(value: str) -> Ranked:
    digits = value.replace("-", "")
    version, variant = digits[12], digits[16]

    def spell(rank: int) -> str:
        new = f"{rank:030X}" if value.isupper() else f"{rank:030x}"
        return f"{new[:8]}-{new[8:12]}-{version}{new[12:15]}-{variant}{new[15:18]}-{new[18:]}"

    return int(digits[:12] + digits[13:16] + digits[17:], 16), 16**30, spell


def _binary(value: str) -> Ranked:
    if len(value) > MAX_CHARACTERS:
        raise TooLongError
    data = bytes.fromhex(value.removeprefix("\\x"))
    length = len(data)
    return int.from_bytes(data), 256**length, lambda rank: f"\\x{rank.to_bytes(length).hex()}"


def _characters(value: str, codec: str) -> Ranked:
    """Rank a text as one number, whose digits are the ranks of its characters."""
    if len(value) > MAX_CHARACTERS:
        raise TooLongError
    places = [alphabet_and_rank(character, codec) for character in value]
    number, size = 0, 1
    for alphabet, digit in reversed(places):
        number = number * len(alphabet) + digit
        size *= len(alphabet)

    def spell(rank: int) -> str:
        characters = []
        for alphabet, _ in places:
            rank, digit = divmod(rank, len(alphabet))
            characters.append(alphabet[digit])
        return "".join(characters)

    return number, size, spell
