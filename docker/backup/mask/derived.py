"""Recognise the results that an SQL rule derives from a masked column without hiding it."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from datetime import date

from backup.mask.text import normalised

# An original value, and the rule's result in the same row.
Pair = tuple[str, str]
# This finds every run of four letters or six digits, including those that overlap.
FRAGMENT = re.compile(r"(?=([^\W\d_]{4}|\d{6}))")
# A name or a key is no longer than this.
COMPARED_CHARACTERS = 100
# Fewer different values show no pattern.
MIN_VALUES = 3
# A shorter result, such as an initial, identifies nobody.
MIN_RESULT_LENGTH = 3


def has_fragment(original: str, result: str, constants: str) -> bool:
    """Tell whether a result has a part of the original, in either direction."""
    text = normalised(result)
    return any(
        fragment in text or fragment[::-1] in text
        for fragment in FRAGMENT.findall(normalised(original[:COMPARED_CHARACTERS]))
        # Padding and rounding give runs of zeros.
        if fragment not in constants and "0000" not in fragment
    )


def tells_originals_apart(pairs: Sequence[Pair]) -> bool:
    """Tell whether the results are about as varied as the originals, as those of a hash are."""
    originals = {original for original, _ in pairs}
    results = {result for _, result in pairs if len(normalised(result)) >= MIN_RESULT_LENGTH}
    return len(results) >= MIN_VALUES and 2 * len(results) > len(originals)


def has_one_offset(pairs: Sequence[Pair]) -> bool:
    """Tell whether most dates move by the same number of days, which may be zero."""
    days = {(original[:10], result[:10]) for original, result in pairs}
    offsets: Counter[int] = Counter()
    for before, after in days:
        with suppress(ValueError):  # infinity, or a result that is not a date
            offsets[(date.fromisoformat(after) - date.fromisoformat(before)).days] += 1
    commonest = max(offsets.values(), default=0)
    return commonest >= MIN_VALUES and 2 * commonest > len({before for before, _ in days})
