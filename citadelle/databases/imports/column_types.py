"""Tell whether a column's type holds every value of another type. Pure.

A type is written as `format_type` does, with its domains resolved (tables.sql).
"""

from __future__ import annotations

import re

# The number of decimal digits that each integer type needs.
INTEGERS = {"smallint": 5, "integer": 10, "bigint": 19}
# These types are written in the same way by any session, so a text column keeps their meaning.
PLAIN_TEXT = {
    *INTEGERS,
    "numeric",
    "uuid",
    "text",
    "character varying",
    "character",
    "json",
    "jsonb",
    "xml",
    "point",
    "line",
    "lseg",
    "box",
    "path",
    "polygon",
    "circle",
}
OTHER_WIDENINGS = {("json", "jsonb"), ("jsonb", "json"), ("real", "double precision")}
# The modifier of these types is a maximum: a length, or the decimals of a second.
BOUNDED = re.compile(r"character varying|bit varying|time(stamp)? with(out)? time zone|interval")
# These types may write a value otherwise than the narrower type from which it came.
REWRITING = re.compile(r"(numeric(\(\d+,-?\d+\))?|jsonb|double precision)(\[\])?")
MODIFIERS = re.compile(r"\(([^()]*)\)")


def holds(target: str, source: str) -> bool:
    """Tell whether ``target`` takes any value of ``source``, without rounding or cutting it."""
    if target.endswith("[]") != source.endswith("[]"):
        return False
    name, modifiers = _parse(target)
    source_name, source_modifiers = _parse(source)
    if name == "numeric" and source_name in ("numeric", *INTEGERS):
        return _numeric_holds(modifiers, source_name, source_modifiers)
    if name == source_name:
        return target == source or _modifiers_hold(name, modifiers, source_modifiers)
    if name in INTEGERS and source_name in INTEGERS:
        return INTEGERS[name] > INTEGERS[source_name]
    if name in ("text", "character varying") and not modifiers:
        return source_name in PLAIN_TEXT
    return (source_name, name) in OTHER_WIDENINGS


def _modifiers_hold(name: str, modifiers: list[str], source_modifiers: list[str]) -> bool:
    if not modifiers:
        return True
    if not BOUNDED.fullmatch(name):
        return False
    # Without a modifier, a time has six decimals and a string has no limit.
    unbounded = float("inf") if name.endswith("varying") else 6
    source_limit = int(source_modifiers[0]) if source_modifiers else unbounded
    return int(modifiers[0]) >= source_limit


def _parse(text: str) -> tuple[str, list[str]]:
    """Return the name and the modifiers of a type, or of an array's element."""
    found = MODIFIERS.search(text)
    name = MODIFIERS.sub("", text.removesuffix("[]"), count=1)
    return name, found[1].split(",") if found else []


def _numeric_holds(modifiers: list[str], source_name: str, source_modifiers: list[str]) -> bool:
    if not modifiers:
        return True
    if source_name in INTEGERS:
        source_precision, source_scale = INTEGERS[source_name], 0
    elif source_modifiers:
        source_precision, source_scale = map(int, source_modifiers)
    else:
        return False
    precision, scale = map(int, modifiers)
    return scale >= source_scale and precision - scale >= source_precision - source_scale
