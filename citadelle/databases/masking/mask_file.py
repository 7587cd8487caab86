"""Read a mask file: a YAML mapping of tables to a rule, or to the rules of their columns."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from yaml import MappingNode, Node, ScalarNode

from citadelle.base.errors import CitadelleError
from citadelle.databases.masking import expressions
from citadelle.databases.masking.rules import STYLES, UNDECIDED, WITH_DOMAIN, WORDS, Action, Rule
from citadelle.databases.masking.tables import Name, shown
from citadelle.model.env.migration import kept_files
from citadelle.model.parsing import spelling, text_files, yaml_files

# This is enough for 300,000 columns.
LARGEST_BYTES = 16 * text_files.MIB
EXPECTED = (
    ", ".join(one for one in Action if one not in (Action.SQL, Action.SUBSTITUTE, Action.TODO))
    + ' ou {sql: "expression"}'
)
INTENDED = ("intended", "voulu")
# A French keyboard or a word processor puts no-break spaces around a key and its colon.
KEY = re.compile(r"^[^\S\n]*[\w.]+[^\S\n]*:\s", re.MULTILINE)
PART = r'"(?:[^"]|"")+"|[^."]+'
TABLE_NAME = re.compile(rf"(?:({PART})\.)?({PART})")
PERSONS = "persons_table"


@dataclass(frozen=True)
class Entry:
    """What the file says of a table, at a ``line``: a rule for the ``whole``, or for each column.

    ``indent`` is that of the columns.
    """

    whole: Rule = UNDECIDED
    columns: dict[str, Rule] = field(default_factory=dict)
    line: int = field(default=0, compare=False)
    indent: int = field(default=2, compare=False)
    undecided_lines: dict[str, int] = field(default_factory=dict, compare=False)

    def rule(self, column: str) -> Rule:
        """Return the rule of a column."""
        return self.columns.get(column, self.whole)


@dataclass(frozen=True)
class Mask:
    """A mask file, with its text."""

    path: Path
    text: str
    entries: dict[Name, Entry]
    # The name of the table of persons, if the file gives one.
    persons: str = ""


class _InvalidError(yaml_files.InvalidError):
    def __init__(self, node: Node, reason: str) -> None:
        super().__init__(yaml_files.line(node), reason)


def load(path: Path) -> Mask:
    """Read a mask file, or raise CitadelleError."""
    return parse(path, yaml_files.read_text(path, LARGEST_BYTES, keep_spaces=True))


def parse(path: Path, text: str) -> Mask:
    """Return the mask that a text describes; raise CitadelleError with the faulty line."""
    text = KEY.sub(lambda found: spelling.SPACES.sub(" ", found[0]), text)
    try:
        top = yaml_files.compose(text)
        entries, persons = _contents(top) if top else ({}, "")
    except yaml_files.InvalidError as error:
        raise CitadelleError(f"{path}, {error}.") from None
    return Mask(path, text, entries, persons or kept_files.mask_persons(text))


def _contents(top: Node) -> tuple[dict[Name, Entry], str]:
    """Return the entries, and the name of the table of persons."""
    found: dict[Name, Entry] = {}
    persons = ""
    for key, value in _pairs(top, "« schéma.table: », puis ses colonnes en retrait"):
        if key.value == PERSONS and isinstance(value, ScalarNode):
            if persons:
                raise _InvalidError(key, f"{PERSONS} est écrit deux fois")
            persons = value.value
            continue
        if not (parts := TABLE_NAME.fullmatch(key.value)):
            raise _InvalidError(key, f"« {key.value} » n'est pas de la forme schéma.table")
        schema, table = (
            one[1:-1].replace('""', '"') if one[0] == '"' else one for one in parts.groups("public")
        )
        if (name := (schema, table)) in found:
            raise _InvalidError(key, f"{shown(name)} est déjà à la ligne {found[name].line}")
        found[name] = _entry(value, key.start_mark.line + 1)
    return found, persons


def _entry(node: Node, line: int) -> Entry:
    expected = "empty, ou une ligne « colonne: règle » par colonne"
    action = WORDS.get(_word(node)) if isinstance(node, ScalarNode) else None
    # checks.py refuses `keep`, once it knows the columns to write instead.
    if action and action in (Action.KEEP, Action.EMPTY, Action.TODO):
        return Entry(Rule(action), line=line)
    columns, indent, undecided_lines = {}, 2, {}
    for key, value in _pairs(node, expected):
        if key.value in columns:
            raise _InvalidError(key, f"la colonne {key.value} a déjà une règle")
        columns[key.value], indent = _rule(value), key.start_mark.column
        if columns[key.value] == UNDECIDED:
            undecided_lines[key.value] = key.start_mark.line + 1
    return Entry(UNDECIDED, columns, line, indent, undecided_lines)


def _rule(node: Node) -> Rule:
    """Read a word, or a mapping of that word to its argument, which may also say `intended`."""
    if isinstance(node, ScalarNode):
        action = WORDS.get(_word(node))
        if action and action is not Action.SQL:
            return Rule(action)
    pairs = [(_word(key), value) for key, value in _pairs(node, EXPECTED)]
    intended = any(_boolean(value) for word, value in pairs if word in INTENDED)
    rules = [(word, value) for word, value in pairs if word not in INTENDED]
    if len(rules) != 1 or rules[0][0] not in WORDS:
        raise _InvalidError(node, f"attendu {EXPECTED}, guillemets compris")
    word, value = rules[0]
    return Rule(WORDS[word], _argument(WORDS[word], value), intended)


def _argument(action: Action, node: Node) -> str:
    if action is Action.SQL:
        return _expression(node)
    if not isinstance(node, ScalarNode):
        raise _InvalidError(node, f"{action} ne prend pas de liste")
    if action in (*WITH_DOMAIN, Action.SHIFT) or not node.value:
        return str(node.value)
    if action not in STYLES:
        raise _InvalidError(node, f"{action} s'écrit seul")
    if _word(node) != STYLES[action]:
        raise _InvalidError(node, f"attendu {action} ou {{{action}: {STYLES[action]}}}")
    return STYLES[action]


def _expression(node: Node) -> str:
    # YAML would remove these quotes: 'nom' would copy the column instead of writing a constant.
    if isinstance(node, ScalarNode) and node.style == "'" and not re.search("['\"(]", node.value):
        raise _InvalidError(
            node, f'écrivez "\'{node.value}\'" pour ce texte, ou "{node.value}" pour du SQL'
        )
    if not isinstance(node, ScalarNode) or not expressions.is_expression(node.value):
        raise _InvalidError(
            node, "attendu une seule expression SQL complète et peu imbriquée, entre guillemets"
        )
    return str(node.value)


def _boolean(node: Node) -> bool:
    try:
        return yaml_files.scalar(spelling.parse_yes, node)
    except yaml_files.InvalidError:
        raise _InvalidError(node, "attendu intended: true, ou intended: false") from None


def _word(node: ScalarNode) -> str:
    return re.sub("[ -]", "_", spelling.folded(spelling.unquoted(node.value)))


def _pairs(node: Node, expected: str) -> Iterator[tuple[ScalarNode, Node]]:
    if not isinstance(node, MappingNode):
        raise _InvalidError(node, f"attendu {expected}")
    for key, value in node.value:
        if not isinstance(key, ScalarNode):
            raise _InvalidError(key, f"attendu {expected}")
        yield key, value
