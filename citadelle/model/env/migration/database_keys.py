"""Find a key of the databases in the text of databases.yml, which may not be valid yet."""

from __future__ import annotations

from collections.abc import Iterator

from yaml import Node, ScalarNode

from citadelle.model.catalog import catalog_file
from citadelle.model.parsing import spelling, yaml_files


def find(text: str, word: str) -> Iterator[tuple[str, Node, Node]]:
    """Yield each database that has a key, with its nodes; `parse` refuses what is malformed."""
    top = catalog_file.tree(text)
    for title, section in yaml_files.pairs(top) if top else ():
        if not is_key(title, "databases"):
            continue
        for name, keys in yaml_files.pairs(section):
            for key, value in yaml_files.pairs(keys):
                if isinstance(name, ScalarNode) and is_key(key, word):
                    yield _name(name), key, value


def _name(node: Node) -> str:
    try:
        return catalog_file.name(node.value)
    except ValueError:  # `parse` refuses it, with its line
        return str(node.value)


def is_key(node: Node, word: str) -> bool:
    """Tell whether a node is this key, however it is spelled."""
    if not isinstance(node, ScalarNode):
        return False
    return yaml_files.normalised_key(spelling.unquoted(node.value)) == word
