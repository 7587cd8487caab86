"""Check an operator's YAML before loading it: explain errors in French, bound alias expansion."""

from __future__ import annotations

import yaml

LOADER = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
# Aliases may repeat this many nodes in all: enough for 500 databases that each merge 50 keys.
REPEATED, DEPTH = 60_000, 40
# Each key is a fragment of PyYAML's error message; the empty key is the fallback.
REASONS = {
    "mapping values": "« : » de trop, ou ligne mal alignée ; mettez la valeur entre apostrophes",
    "expected ':'": "il manque « : » et une espace après la clé",
    "expected ','": "« ] », « } » ou virgule qui manque",
    "end of stream": "guillemet ou apostrophe jamais fermé",
    "cannot start any token": "une valeur qui commence ainsi se met entre apostrophes",
    "escape": "« \\ » entre guillemets : prenez des apostrophes",
    "": "ligne mal alignée, ou valeur à mettre tout entière entre apostrophes",
}


def problem(text: str) -> tuple[int, str] | None:
    """Return the line and the French reason why a text must not be loaded, or None."""
    try:
        return _oversized(text)
    except yaml.YAMLError as error:
        mark = getattr(error, "problem_mark", None)
        line = mark.line + 1 if mark else 1
        tab = "\t" in "".join(text.splitlines()[line - 1 : line])
        reason = next(french for words, french in REASONS.items() if words in str(error))
        return line, f"YAML illisible ({'tabulation : mettez des espaces' if tab else reason})"


def _oversized(text: str) -> tuple[int, str] | None:
    sizes: dict[str | None, int] = {}
    opened: list[tuple[str | None, int]] = []
    repeated = 0
    for written, event in enumerate(yaml.parse(text, LOADER)):
        line = event.start_mark.line + 1 if event.start_mark else 1
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in sizes:
                return line, f"YAML illisible (*{event.anchor} : aucun modèle entier de ce nom)"
            repeated += sizes[event.anchor]
        elif isinstance(event, yaml.ScalarEvent):
            sizes[event.anchor] = 1
        elif isinstance(event, yaml.CollectionStartEvent):
            opened.append((event.anchor, written + repeated))
        elif isinstance(event, yaml.CollectionEndEvent):
            anchor, start = opened.pop()
            sizes[anchor] = written + repeated - start
        if repeated > REPEATED or len(opened) > DEPTH:
            return line, "trop de modèles (*nom) ou de niveaux imbriqués : écrivez-les à plat"
    return None
