"""Normalise PostgreSQL settings from the way people write them to PostgreSQL's own syntax."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

# A name, then a value between quotes (doubled inside, as in postgresql.conf), or a bare one.
PAIR = re.compile(
    r"""(?P<name>[A-Za-z_]\w*(?:\.[A-Za-z_]\w*)?)\s*=\s*
    (?:'(?P<single>(?:[^']|'')*)'|"(?P<double>[^"]*)"|(?P<bare>[^\s;='"][^;=]*?))
    \s*(?:;[\s;]*|\Z)""",
    re.VERBOSE | re.ASCII,
)
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]")
# These settings take free text and are never normalised, nor are those of other extensions.
TEXT = re.compile(
    r"\w+_(name|tablespaces?|prefix|ident|slots|grant|config)|timezone\w*"
    r"|(?!pg_stat_statements\.)\w+\.\w+"
)
NUMBER = r"-?[0-9]+(?:\.[0-9]+)?"
QUANTITY = re.compile(r"(-?(?:[0-9]{1,3}(?:\s[0-9]{3})+|[0-9]+)(?:[.,][0-9]+)?)\s*([a-zµ]*)")
# "1,000" may mean one or one thousand, and PostgreSQL would silently round it.
AMBIGUOUS = re.compile(r"[1-9][0-9]{0,2},[0-9]{3}")
BYTES = {"B": 1, "kB": 2**10, "MB": 2**20, "GB": 2**30, "TB": 2**40}
# This maps lower-case spellings to PostgreSQL's units (manual, 19.1.1).
UNITS = (
    {"": "", "b": "B", "o": "B", "µs": "us", "sec": "s", "mn": "min", "j": "d"}
    | {unit: unit for unit in ("us", "ms", "s", "min", "h", "d")}
    | {
        unit[0].lower() + end: unit
        for unit in ("kB", "MB", "GB", "TB")
        for end in ("", "b", "o", "ib", "io")
    }
)
# Settings in which a lone « m » stands for minutes.
DURATION = re.compile(r"\w*(time|timeout|delay|interval|duration|warning)(_\w+)?")
SWITCHES = {"oui": "on", "vrai": "on", "non": "off", "faux": "off"}


def parse_pairs(text: str) -> Iterator[tuple[str, str]]:
    """Yield the names and values of a semicolon-separated list; raise ValueError, in French."""
    rest = re.sub(r"\A[\s;]+", "", text)
    while rest:
        found = PAIR.match(rest)
        if not found:
            raise ValueError(
                f"« {' '.join(rest.partition(';')[0].split())} » : attendu « nom=valeur », séparés "
                "par « ; », par exemple max_wal_size=8GB; timezone='Europe/Paris'"
            )
        name, rest = found["name"].lower(), rest[found.end() :]
        value = found["bare"] or found["double"] or (found["single"] or "").replace("''", "'")
        if CONTROL.search(value):
            raise ValueError(f"« {name} » : ni saut de ligne ni caractère de contrôle")
        yield name, value if TEXT.fullmatch(name) else _canonical(name, value.strip())


def _canonical(name: str, value: str) -> str:
    found = QUANTITY.fullmatch(value.lower())
    if not found or found[2] not in UNITS:
        return SWITCHES.get(value.lower(), value)
    if AMBIGUOUS.fullmatch(found[1]):
        whole, decimal = found[1].replace(",", ""), found[1].replace(",", ".")
        raise ValueError(f"« {name}={value} » : écrivez {whole} ou {decimal}")
    unit = "min" if found[2] == "m" and DURATION.fullmatch(name) else UNITS[found[2]]
    return "".join(found[1].split()).replace(",", ".") + unit


def format_pairs(chosen: Iterable[tuple[str, str]]) -> str:
    """Format names and values as the text that :func:`parse_pairs` reads back."""

    def word(value: str) -> str:
        return value if re.fullmatch(r"[\w./%-]+", value) else "'" + value.replace("'", "''") + "'"

    return "; ".join(f"{name}={word(value)}" for name, value in chosen)


def is_number(value: str) -> bool:
    """Tell whether a value is a decimal number without a unit."""
    return bool(re.fullmatch(NUMBER, value))


def parse_size(value: str, unit: int) -> int:
    """Return a size in bytes, negative if it is invalid; a bare number counts in ``unit``."""
    found = re.fullmatch(rf"({NUMBER})({'|'.join(BYTES)})?", value)
    return int(min(float(found[1]) * BYTES.get(found[2], unit), 2**63)) if found else -1
