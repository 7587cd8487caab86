"""Numbers as French readers write them."""

from __future__ import annotations

MINUTE = 60
HOUR = 3600
# From here on a noun is plural.
PLURAL = 2
# Below, a decimal says something.
SMALL = 100
KILO = 1000
UNITS = ("o", "ko", "Mo", "Go", "To")


def count(number: float) -> str:
    """Return a whole number, its thousands apart (narrow no-break space)."""
    return f"{number:,.0f}".replace(",", "\u202f")


def amount(number: float | None) -> str:
    """Return a measure with as many decimals as it deserves; a dash when there is none."""
    if number is None:
        return "–"
    if number >= SMALL:
        return count(number)
    return decimal(number, 2 if number < 1 else 1)


def size(octets: float) -> str:
    """Return a number of bytes as people read it."""
    power = next(
        (p for p in range(len(UNITS)) if round(octets / KILO**p, 1) < KILO), len(UNITS) - 1
    )
    return f"{decimal(octets / KILO**power, 1 if power else 0)} {UNITS[power]}"


def duration(seconds: float) -> str:
    """Return a duration as h, min and s."""
    whole = int(seconds)
    if whole >= HOUR:
        return f"{whole // HOUR} h {whole % HOUR // MINUTE:02} min"
    return f"{whole // MINUTE} min {whole % MINUTE:02} s" if whole >= MINUTE else f"{whole} s"


def decimal(value: float, places: int = 1) -> str:
    """Return a number with a fixed number of decimals."""
    return f"{value:.{places}f}".replace(".", ",")


def quantity(number: float, noun: str) -> str:
    """Return a number and its noun, adjectives included: « s » from two on, as French has it."""
    words = noun.split()
    if number >= PLURAL:
        words = [word if word.endswith(("s", "x", "z")) else f"{word}s" for word in words]
    return f"{count(number)} {' '.join(words)}"
