"""Read a mask file: a YAML mapping of tables to a rule, or to the rules of their columns."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import accumulate
from pathlib import Path

import postgast
import yaml
from yaml import MappingNode, Node, ScalarNode

from citadelle.base import yaml_text
from citadelle.base.errors import CitadelleError
from citadelle.databases.masking.tables import Name, shown
from citadelle.model.parsing import spelling


class Action(StrEnum):
    """What a rule does. `TODO` is what a skeleton says, and stops the dump like a missing rule."""

    KEEP = "keep"
    EMPTY = "empty"
    SUBSTITUTE = "substitute"
    SQL = "sql"
    TODO = "todo"


WORDS = {
    **dict.fromkeys(("keep", "garder"), Action.KEEP),
    **dict.fromkeys(("empty", "vider"), Action.EMPTY),
    **dict.fromkeys(("substitute", "substituer"), Action.SUBSTITUTE),
    **dict.fromkeys(("todo", ""), Action.TODO),
}
# A French keyboard or a word processor puts no-break spaces around a key and its colon.
KEY = re.compile(r"^\s*[\w.]+\s*:\s", re.MULTILINE)
PART = r'"(?:[^"]|"")+"|[^."]+'
TABLE_NAME = re.compile(rf"(?:({PART})\.)?({PART})")


@dataclass(frozen=True)
class Rule:
    """A rule, with its expression if it is `Action.SQL`."""

    action: Action
    sql: str = ""


UNDECIDED = Rule(Action.TODO)


@dataclass(frozen=True)
class Entry:
    """What the file says of a table, at a ``line``: a rule for the ``whole``, or for each column.

    ``indent`` is that of the columns.
    """

    whole: Rule = UNDECIDED
    columns: dict[str, Rule] = field(default_factory=dict)
    line: int = field(default=0, compare=False)
    indent: int = field(default=2, compare=False)

    def rule(self, column: str) -> Rule:
        """Return the rule of a column."""
        return self.columns.get(column, self.whole)


@dataclass(frozen=True)
class Mask:
    """A mask file, with its text."""

    path: Path
    text: str
    entries: dict[Name, Entry]


class _InvalidError(Exception):
    def __init__(self, node: Node, reason: str) -> None:
        super().__init__(f"ligne {node.start_mark.line + 1} : {reason}.")


def load(path: Path) -> Mask:
    """Read a mask file, or raise CitadelleError."""
    return parse(path, spelling.decoded(path.read_bytes())[0])


def parse(path: Path, text: str) -> Mask:
    """Return the mask that a text describes; raise CitadelleError with the faulty line."""
    text = KEY.sub(lambda found: spelling.SPACES.sub(" ", found[0]), text)
    if problem := yaml_text.problem(text):
        raise CitadelleError(f"{path}, ligne {problem[0]} : {problem[1]}.")
    try:
        top = yaml.compose(text, yaml_text.LOADER)
        return Mask(path, text, _entries(top) if top else {})
    except yaml.YAMLError:
        raise CitadelleError(
            f"{path} : YAML illisible (second &modèle de ce nom, ou « --- »)."
        ) from None
    except _InvalidError as error:
        raise CitadelleError(f"{path}, {error}") from None


def _entries(top: Node) -> dict[Name, Entry]:
    found: dict[Name, Entry] = {}
    for key, value in _pairs(top, "« schéma.table: », puis ses colonnes en retrait"):
        if not (parts := TABLE_NAME.fullmatch(key.value)):
            raise _InvalidError(key, f"« {key.value} » n'est pas de la forme schéma.table")
        schema, table = (
            one[1:-1].replace('""', '"') if one[0] == '"' else one for one in parts.groups("public")
        )
        if (name := (schema, table)) in found:
            raise _InvalidError(key, f"{shown(name)} est déjà à la ligne {found[name].line}")
        found[name] = _entry(value, key.start_mark.line + 1)
    return found


def _entry(node: Node, line: int) -> Entry:
    expected = "keep, empty, ou une ligne « colonne: règle » par colonne"
    if (action := _word(node)) and action is not Action.SUBSTITUTE:
        return Entry(Rule(action), line=line)
    columns, indent = {}, 2
    for key, value in _pairs(node, expected):
        if key.value in columns:
            raise _InvalidError(key, f"la colonne {key.value} a déjà une règle")
        columns[key.value], indent = _rule(value), key.start_mark.column
    return Entry(UNDECIDED, columns, line, indent)


def _rule(node: Node) -> Rule:
    expected = 'keep, empty, substitute ou {sql: "expression"}'
    if action := _word(node):
        return Rule(action)
    pairs = [*_pairs(node, expected)]
    if [key.value.lower() for key, _ in pairs] != ["sql"]:
        raise _InvalidError(node, f"attendu {expected}, guillemets compris")
    value = pairs[0][1]
    # YAML would remove these quotes: 'nom' would copy the column instead of writing a constant.
    if (
        isinstance(value, ScalarNode)
        and value.style == "'"
        and not re.search("['\"(]", value.value)
    ):
        raise _InvalidError(
            value, f'écrivez "\'{value.value}\'" pour ce texte, ou "{value.value}" pour du SQL'
        )
    if not isinstance(value, ScalarNode) or not _is_expression(value.value):
        raise _InvalidError(value, "attendu une seule expression SQL complète, entre guillemets")
    return Rule(Action.SQL, value.value)


def _word(node: Node) -> Action | None:
    if not isinstance(node, ScalarNode):
        return None
    return WORDS.get(spelling.folded(spelling.unquoted(node.value)))


def _pairs(node: Node, expected: str) -> Iterator[tuple[ScalarNode, Node]]:
    if not isinstance(node, MappingNode):
        raise _InvalidError(node, f"attendu {expected}")
    for key, value in node.value:
        if not isinstance(key, ScalarNode):
            raise _InvalidError(key, f"attendu {expected}")
        yield key, value


def _is_expression(sql: str) -> bool:
    """Tell whether SQL parses between parentheses, and never closes them itself."""
    try:
        postgast.parse(f"SELECT ({sql}\n)")
        tokens = [sql.encode()[one.start : one.end] for one in postgast.scan(sql).tokens]
    except (postgast.PgQueryError, ValueError):
        return False
    return "\0" not in sql and min(accumulate((t == b"(") - (t == b")") for t in tokens)) >= 0
