"""Write the 0 that a missing ``monthly`` or ``yearly`` meant, since a rule now needs both."""

from __future__ import annotations

import re

from yaml import MappingNode, Node, ScalarNode

from citadelle.model.catalog import FILE
from citadelle.model.env.migration import database_keys
from citadelle.model.env.migration.folder import Folder, Note
from citadelle.model.parsing import yaml_files

KEY = "archives"
NUMBERS = ("monthly", "yearly")
UP_TO_COMMENT = re.compile(r"[^#]*[^#\s]")
EFFECT = (
    "Un nombre absent valait 0, ce qui efface ces archives. Pour les garder, écrivez leur nombre "
    "avant « invoke up »."
)


def complete(folder: Folder) -> None:
    """Give its second number to each rule that has only one, on the same line."""
    # Several databases may share one rule, through an alias.
    missing_by_rule = {}
    for name, _, rule in database_keys.find(folder.databases, KEY):
        if isinstance(rule, MappingNode) and (missing := _missing_number(rule)):
            missing_by_rule[rule] = missing
            folder.notes.append(Note(f"{FILE}, base {name}, {missing}", None, "0", EFFECT))
    lines = folder.databases.splitlines(keepends=True)
    for rule in sorted(missing_by_rule, key=_position, reverse=True):
        index, column = _position(rule)
        rest = lines[index][column:]
        zero = f"{missing_by_rule[rule]}: 0"
        if rule.flow_style:
            rest = f"{zero}, {rest}"
        else:
            rest = UP_TO_COMMENT.sub(rf"{{\g<0>, {zero}}}", rest, count=1)
        lines[index] = lines[index][:column] + rest
    converted = "".join(lines)
    # In a rule that merges two others, a new 0 could hide a number. `parse` then asks for it.
    if _numbers(folder.databases) <= _numbers(converted):
        folder.databases = converted


def _numbers(text: str) -> set[tuple[str, str, str]]:
    """Return each number of the text, after its database and its key."""
    return {
        (name, str(key.value), str(value.value))
        for name, _, rule in database_keys.find(text, KEY)
        for key, value in yaml_files.pairs(rule)
        if isinstance(key, ScalarNode) and isinstance(value, ScalarNode)
    }


def _missing_number(rule: Node) -> str | None:
    """Return the number that a rule lacks, if it only has the other one."""
    pairs = [*yaml_files.pairs(rule)]
    if len(pairs) != 1:
        return None
    key, value = pairs[0]
    absent = [word for word in NUMBERS if not database_keys.is_key(key, word)]
    if len(absent) != 1 or yaml_files.is_empty(value):
        return None
    return absent[0]


def _position(rule: MappingNode) -> tuple[int, int]:
    """Return the line and the column of a rule's first key."""
    first_key, _ = rule.value[0]
    return first_key.start_mark.line, first_key.start_mark.column
