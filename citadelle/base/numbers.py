"""Format numbers, sizes and durations in the French style."""

from __future__ import annotations

MINUTE = 60
HOUR = 3600
# In French, a noun is plural from two on.
PLURAL = 2
# `amount` shows decimals only below this value.
SMALL = 100
KILO = 1000
UNITS = ("o", "ko", "Mo", "Go", "To")


def count(number: float) -> str:
    """Format a whole number, with a narrow no-break space as the thousands separator."""
    return f"{number:,.0f}".replace(",", "\u202f")


def amount(number: float | None) -> str:
    """Format a measurement with two decimals below 1 and one below 100; None gives a dash."""
    if number is None:
        return "–"
    if number >= SMALL:
        return count(number)
    return decimal(number, 2 if number < 1 else 1)


def size(octets: float) -> str:
    """Format a number of bytes with a decimal unit (ko, Mo, Go, To)."""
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
    """Format a number with its noun and adjectives, which take an « s » from two on."""
    words = noun.split()
    if number >= PLURAL:
        words = [word if word.endswith(("s", "x", "z")) else f"{word}s" for word in words]
    return f"{count(number)} {' '.join(words)}"
