"""Read an operator's YAML file: ``machines.yml``, ``databases.yml``, ``ecarts.yml`` or a mask.

Values are read from the untyped nodes, since YAML would make a Boolean of ``no``, 40 of ``050`` and
a date of ``2024-13-01``. Each error is in French, and names its line.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import yaml
from yaml import MappingNode, Node, ScalarNode, SequenceNode

from citadelle.model.parsing import spelling, text_files, variables

Value = TypeVar("Value")
Readers = Mapping[str, Callable[[Node], Any]]

LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
# Aliases may repeat this many nodes in all: enough for 500 databases that each merge 50 keys.
REPEATED, DEPTH = 60_000, 40
# A long text counts as one more node for each time this many characters.
NODE_LENGTH = 100
# Each key is a fragment of PyYAML's error message; the empty key is the fallback.
REASONS = {
    "mapping values": "« : » de trop, ou ligne mal alignée ; mettez la valeur entre apostrophes",
    "expected ':'": "il manque « : » et une espace après la clé",
    "expected ','": "« ] », « } » ou virgule qui manque",
    "end of stream": "guillemet ou apostrophe jamais fermé",
    "cannot start any token": "une valeur qui commence ainsi se met entre apostrophes",
    "escape": "« \\ » entre guillemets : prenez des apostrophes",
    "duplicate anchor": "second &modèle de ce nom",
    "single document": "« --- » commence un second document : ôtez cette ligne",
    "nesting depth": "trop de niveaux imbriqués : ôtez-en",
    "": "ligne mal alignée, ou valeur à mettre tout entière entre apostrophes",
}


class InvalidError(Exception):
    """A fault at a line of the file, with its French reason."""

    def __init__(self, line: int, reason: str) -> None:
        super().__init__(f"ligne {line} : {reason}")
        self.line, self.reason = line, reason


def read_text(path: Path, limit: int, *, keep_spaces: bool = False) -> str:
    """Return a file's text, in which no-break spaces become ordinary ones.

    Raises:
        OSError: when the file cannot be read.
        CitadelleError: when it has more bytes than the limit, or another encoding.
    """
    text = text_files.read_text(path, limit)
    return text if keep_spaces else spelling.SPACES.sub(" ", text)


def compose(text: str) -> Node | None:
    """Return the root node, or None for an empty text; raise InvalidError."""
    if control := yaml.reader.Reader.NON_PRINTABLE.search(text):
        raise InvalidError(
            text.count("\n", 0, control.start()) + 1,
            f"YAML illisible (caractère de contrôle U+{ord(control[0]):04X} : ôtez-le, ou "
            "réenregistrez le fichier en UTF-8)",
        )
    try:
        _check_limits(text)
        root: Node | None = yaml.compose(text, LOADER)
    except yaml.MarkedYAMLError as error:
        number = error.problem_mark.line + 1 if error.problem_mark else 1
        reason = next(french for words, french in REASONS.items() if words in str(error))
        faulty = "".join(text.splitlines()[number - 1 : number])
        if "\t" in faulty:
            reason = "tabulation : mettez des espaces"
        elif faulty.startswith("```"):
            reason = "ôtez les lignes « ``` », copiées avec l'exemple"
        raise InvalidError(number, f"YAML illisible ({reason})") from None
    return None if root is None or is_empty(root) else root


def _check_limits(text: str) -> None:
    """Count the nodes that aliases repeat, and the nesting, before anything is expanded."""
    sizes: dict[str | None, int] = {}
    opened: list[tuple[str | None, int]] = []
    total = repeated = 0
    for event in yaml.parse(text, LOADER):
        if isinstance(event, yaml.ScalarEvent):
            sizes[event.anchor] = 1 + len(event.value) // NODE_LENGTH
            total += sizes[event.anchor]
        elif isinstance(event, yaml.CollectionStartEvent):
            opened.append((event.anchor, total))
            total += 1
            if len(opened) > DEPTH:
                raise InvalidError(line(event), f"plus de {DEPTH} niveaux imbriqués : ôtez-en")
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, start = opened.pop()
            sizes[anchor] = total - start
        elif isinstance(event, yaml.AliasEvent):
            if event.anchor not in sizes:
                reason = f"YAML illisible (*{event.anchor} : aucun modèle entier de ce nom)"
                raise InvalidError(line(event), reason)
            total += sizes[event.anchor]
            repeated += sizes[event.anchor]
            if repeated > REPEATED:
                reason = f"les modèles (*nom) répètent plus de {REPEATED} éléments : ôtez-en"
                raise InvalidError(line(event), reason)


def line(node: Node | yaml.Event) -> int:
    """Return the number of the line on which a node starts."""
    return node.start_mark.line + 1 if node.start_mark else 1


def is_empty(node: Node) -> bool:
    """Tell whether a node has no value."""
    return isinstance(node, ScalarNode) and node.tag.endswith(":null")


def scalar(parse: Callable[[str], Value], node: Node) -> Value:
    """Parse a single value; the ValueError of ``parse`` becomes an InvalidError."""
    if not isinstance(node, ScalarNode):
        raise InvalidError(line(node), "une seule valeur attendue")
    if "\0" in node.value:
        raise InvalidError(
            line(node), "caractère de contrôle « \\0 », que PostgreSQL refuse : ôtez-le"
        )
    try:
        return parse(spelling.unquoted(node.value))
    except ValueError as problem:
        raise InvalidError(line(node), str(problem)) from None


def scalar_of(parse: Callable[[str], Value]) -> Callable[[Node], Value]:
    """Return the reader of a single value."""
    return partial(scalar, parse)


def list_of(parse: Callable[[str], Value]) -> Callable[[Node], tuple[Value, ...]]:
    """Return the reader of a list, which drops repeated values."""
    return lambda node: tuple(dict.fromkeys(scalar(parse, item) for item in items(node)))


def items(node: Node) -> list[Node]:
    """Return the items of a YAML list or of a comma-separated string."""
    if isinstance(node, SequenceNode):
        return [*node.value]
    if isinstance(node, MappingNode):
        return [node]
    words = () if is_empty(node) else variables.listed(node.value)
    return [ScalarNode("", word, node.start_mark) for word in words]


def pairs(node: Node) -> Iterator[tuple[Node, Node]]:
    """Yield the key and value nodes of a mapping; in a list, a name may have no value."""
    for item in items(node):
        if isinstance(item, MappingNode):
            yield from _merged_pairs(item)
        else:
            yield item, ScalarNode(":null", "", item.start_mark)


def _merged_pairs(mapping: MappingNode) -> Iterator[tuple[Node, Node]]:
    """Apply ``<<: *model``: the mapping's own keys win, then those of the first model."""
    own, models = [], []
    for key, value in mapping.value:
        if key.tag.endswith(":merge"):
            models += items(value)
        else:
            own.append((key, value))
    taken = {_key_text(key) for key, _ in own}
    for model in models:
        inherited = [pair for pair in pairs(model) if _key_text(pair[0]) not in taken]
        taken.update(_key_text(key) for key, _ in inherited)
        yield from inherited
    yield from own


def _key_text(key: Node) -> str:
    return str(key.value) if isinstance(key, ScalarNode) else ""


def normalised_key(key: str) -> str:
    """Return a key without its case and accents, and with underscores between its words."""
    return spelling.folded(key).replace("-", "_").replace(" ", "_")


class Reader:
    """A parser of a file's nodes, which collects every problem."""

    credentials_advice = "ôtez cette ligne"

    def __init__(self, file: str) -> None:
        self.file = file
        self.problems: list[tuple[int, str]] = []

    def report(self, number: int, reason: str) -> None:
        """Record a problem at a line."""
        self.problems.append((number, reason))

    def raise_problems(self) -> None:
        """Raise CitadelleError if there is any problem; they are listed in the file's order."""
        ordered = sorted(self.problems, key=lambda problem: problem[0])
        text_files.refuse([f"{self.file}, ligne {n} : {reason}" for n, reason in ordered])

    def root(self, text: str) -> Node | None:
        """Do as `compose`, but raise CitadelleError."""
        try:
            return compose(text)
        except InvalidError as error:
            self.report(error.line, error.reason)
        self.raise_problems()
        return None

    def each(self, read: Callable[[Node, Node], Value], node: Node) -> tuple[Value, ...]:
        """Call ``read`` on each key and value, and return the results; errors are collected."""
        found, seen = [], set()
        for key, value in pairs(node):
            try:
                if (written := scalar(str, key).removeprefix("+")) in seen:
                    self.report(line(key), f"{written} est défini deux fois")
                seen.add(written)
                found.append(read(key, value))
            except InvalidError as error:
                self.report(error.line, error.reason)
        return tuple(found)

    def keys(self, node: Node, known: Collection[str]) -> dict[str, Node]:
        """Return the value nodes of a mapping's known keys, however they are spelt."""
        found: dict[str, Node] = {}
        spelt: dict[str, str] = {}

        def read(key: Node, value: Node) -> None:
            word = scalar(partial(self._known_key, known), key)
            if spelt.setdefault(word, key.value) != key.value:
                raise InvalidError(line(key), f"{word} est défini deux fois")
            found[word] = value

        self.each(read, node)
        return found

    def fields(self, node: Node, readers: Readers) -> dict[str, Any]:
        """Return the values of a mapping's known keys; a key without a value is absent."""
        found = {}
        for word, value in self.keys(node, readers).items():
            try:
                if not is_empty(value):
                    found[word] = readers[word](value)
            except InvalidError as error:
                self.report(error.line, error.reason)
        return found

    def _known_key(self, known: Collection[str], written: str) -> str:
        if (word := normalised_key(written)) in known:
            return word
        if re.search("pass|secret", word):
            raise ValueError(f"aucun secret dans ce fichier : {self.credentials_advice}")
        close = difflib.get_close_matches(word, known, n=1)
        hint = f"voulez-vous dire {close[0]} ?" if close else f"connues : {', '.join(known)}"
        raise ValueError(f"clé inconnue {written} ({hint})")
