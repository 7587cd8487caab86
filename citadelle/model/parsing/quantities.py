"""Parse numbers written with thousands separators, or with a unit of size or time."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from fractions import Fraction

from citadelle.model.parsing.spelling import folded

NUMBER = re.compile(r"(\d[\d _'\u2019.,]{0,20}?) ?([a-z]*)")
GROUPED = re.compile(r"[1-9]\d{0,2}([ _'\u2019.,])\d{3}(\1\d{3})*")
DECIMAL = re.compile(r"\d+([.,]\d+)?")
# "1,234" and "1.234" are thousands in some countries and decimals in others.
TWO_READINGS = re.compile(r"[1-9]\d{0,2}[.,]\d{3}")
# Every spelling means a power of 1024, as in PostgreSQL (manual, 19.1.1).
BYTES = {
    f"{prefix}{ending}": Fraction(1024**power)
    for power, prefix in enumerate("kmgt", 1)
    for ending in ("", "b", "o", "ib", "io", "i")
}
# This omits « m » (minutes or months?), and months and years, whose length varies.
TIMES = {
    name: Fraction(seconds)
    for names, seconds in {
        "s sec seconde secondes second seconds": 1,
        "min mn minute minutes": 60,
        "h heure heures hour hours": 3600,
        "j jour jours d day days": 86400,
        "sem semaine semaines w week weeks": 7 * 86400,
    }.items()
    for name in names.split()
} | {"ms": Fraction(1, 1000)}


@dataclass(frozen=True)
class Unit:
    """A variable's unit, with the factors of the other units in which it may be written."""

    name: str
    factors: Mapping[str, Fraction]
    hint: str = ""


def _time(name: str) -> Unit:
    factors = {word: seconds / TIMES[name] for word, seconds in TIMES.items()}
    return Unit(f" {name}", factors, " (unités : s, min, h, jours, semaines)")


COUNT = Unit("", {})
MB = Unit(" Mio", {word: n / BYTES["m"] for word, n in BYTES.items()}, " (unités : Mo, Go, To)")
SECONDS, MINUTES, DAYS = _time("secondes"), _time("minutes"), _time("jours")


def parse_quantity(value: str, low: int, high: int, unit: Unit) -> int:
    """Parse a whole number of ``unit`` within bounds; raise ValueError, in French, otherwise."""
    number = _number(value, unit)
    if number is None or not low <= number <= high:
        hint = unit.hint if number is None else ""
        raise ValueError(f"« {value} » n'est pas un nombre entre {low} et {high}{unit.name}{hint}")
    if number.denominator != 1:
        raise ValueError(
            f"« {value} » ne fait pas un nombre entier{unit.name and ' de'}{unit.name}"
        )
    return int(number)


def _number(value: str, unit: Unit) -> Fraction | None:
    found = NUMBER.fullmatch(folded(value))
    if found is None or (found[2] and found[2] not in unit.factors):
        return None
    digits, factor = found[1], unit.factors.get(found[2], Fraction(1))
    # Thousandths of a connection or of a mebibyte make no sense, so those are not ambiguous.
    if TWO_READINGS.fullmatch(digits) and (factor != 1 or unit not in (COUNT, MB)):
        raise ValueError(
            f"« {value} » est ambigu : milliers ou décimales ? Écrivez-le sans « , » ni « . »"
        )
    if GROUPED.fullmatch(digits):
        return int(re.sub(r"\D", "", digits)) * factor
    if not DECIMAL.fullmatch(digits):
        return None
    number = Fraction(digits.replace(",", ".")) * factor
    return Fraction(round(number)) if unit is MB and factor > 1 else number
