"""Remove the choice between refusing session state and warning that it is lost."""

from __future__ import annotations

import re
from collections.abc import Iterator

from yaml import Node, ScalarNode

from citadelle.model.catalog import FILE, Database, catalog_file
from citadelle.model.env.migration import database_keys
from citadelle.model.env.migration.folder import Folder, Note
from citadelle.model.parsing import spelling, yaml_files
from citadelle.model.parsing.quoting import entry

VARIABLE = "PGBOUNCER_SESSION_STATE"
KEY = "session_state"
WARNING = "avertissement"
WARNING_WORDS = (WARNING, "avertir", "warn", "warning")
# The examples had these comments. Any other is the operator's, and stays.
ENV_COMMENT = (
    "# En mode transaction, un état de session dont la perte changerait des résultats (SET ROLE, "
    "table temporaire, verrou,\n# LISTEN) : « refus », ou « avertissement » (il est perdu, et le "
    "client prévenu). Sans cette ligne : avertissement.\n"
)
KEY_COMMENT = (
    "# En mode transaction, un état de session : « refus » ou « avertissement » ; sinon "
    "PGBOUNCER_SESSION_STATE (.env)."
)
ALIAS = re.compile(r"\s*:\s*\*[^\s,\]}]+")
NEXT_COMMA = re.compile(r"(?:\s|#.*\n)*,[ \t]*")
EFFECT = (
    "En mode transaction, un état de session dont la perte changerait un résultat est toujours "
    "refusé (docs/pooler.md)."
)


def remove(folder: Folder) -> None:
    """Remove the variable and the key, and name the databases in which state was tolerated."""
    # Without the variable, earlier releases only warned.
    default = folder.values.pop(VARIABLE, WARNING)
    folder.env_text = folder.env_text.replace(ENV_COMMENT, "")
    pairs = [*_pairs(folder.databases)]
    choices = {name: yaml_files.scalar(str, value) for name, _, value in pairs}
    folder.databases = _without(folder.databases, [(key, value) for _, key, value in pairs])
    folder.databases = folder.databases.replace(KEY_COMMENT, "")

    moves = []
    for database in _transaction_databases(folder):
        if _only_warns(choices.get(database.name) or default):
            moves.append(f"{entry(database.name)} → {entry(database.name, '_session')}")
    effect = EFFECT
    if moves:
        effect += (
            " Ces bases le toléraient : avant « invoke up », faites passer à l'entrée de session "
            f"leurs applications qui en gardent un (SET, table temporaire) : {', '.join(moves)}."
        )
    folder.notes.append(Note(VARIABLE, default, None, effect))
    for name, choice in choices.items():
        folder.notes.append(Note(f"{FILE}, base {name}, {KEY}", choice, None, effect))


def _only_warns(choice: str) -> bool:
    return spelling.folded(spelling.unquoted(choice)) in WARNING_WORDS


def _transaction_databases(folder: Folder) -> list[Database]:
    if folder.parsed("TRANSACTION_POOLING") == "non":
        return []
    names = (folder.parsed("APP_DATABASE"), *folder.parsed("EXTRA_DATABASES"))
    databases = {name: Database(name) for name in names}
    databases |= {one.name: one for one in catalog_file.parse(folder.databases).databases}
    return [one for one in databases.values() if one.pool_mode != "session"]


def _pairs(text: str) -> Iterator[tuple[str, Node, Node]]:
    """Yield each database that has the key, with its nodes; `parse` refuses what is malformed."""
    for name, key, value in database_keys.find(text, KEY):
        if isinstance(value, ScalarNode) and key.end_mark and value.end_mark:
            yield name, key, value


def _without(text: str, pairs: list[tuple[Node, Node]]) -> str:
    """Cut these keys and their values out of the text, whose lines keep their numbers."""
    starts = [0]
    for line in text.splitlines(keepends=True):
        starts.append(starts[-1] + len(line))
    # Several databases may inherit one key from a model.
    spans = set()
    for key, value in pairs:
        start = starts[key.start_mark.line] + key.start_mark.column
        key_end = starts[key.end_mark.line] + key.end_mark.column
        # The node of an alias is that of its anchor, elsewhere in the text.
        alias = ALIAS.match(text, key_end)
        end = alias.end() if alias else starts[value.end_mark.line] + value.end_mark.column
        # A block of text ends on the next line.
        spans.add((start, start + len(text[start:end].rstrip())))
    for start, end in sorted(spans, reverse=True):
        text = _cut(text, start, end)
    return text


def _cut(text: str, start: int, end: int) -> str:
    """Remove a pair with its comma or its dash, and keep the comments and the line ends."""
    before = text[:start]
    after = text[end:]
    line_start = before.rfind("\n") + 1
    if comma := NEXT_COMMA.match(after):
        after = comma[0].rpartition(",")[0].rstrip(" ") + after[comma.end() :]
    elif before[line_start:].strip() == "-":
        before = before[:line_start] + before[line_start:].replace("-", " ")
    elif "#" not in before[line_start:] and before.rstrip(" ").endswith(","):
        before = before.rstrip(" ").removesuffix(",")
    if not before[line_start:].strip():
        after = after.lstrip(" ")
    return before + "\n" * text.count("\n", start, end) + after
