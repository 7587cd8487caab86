"""Parse the lines of ``.env``, and write values so that they are read back unchanged."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from dotenv.parser import Binding, parse_stream

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing import passwords, spelling
from citadelle.model.settings import FIELDS, KINDS

# Any other text before « = » may be a secret that wrapped onto its own line: it is never shown.
NAME = re.compile(r"[\w-]+")
START = re.compile(r"\A\s*(?:export\s+)?")
SWALLOWED = re.compile(rf"\n\s*(export +)?({'|'.join(FIELDS)}) *=")


@dataclass
class Lines:
    """A parsed text: each variable's value and line number, and the errors in its lines."""

    values: dict[str, str] = field(default_factory=dict)
    numbers: dict[str, int] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)


def parse_lines(text: str, *, guessed: bool = False) -> Lines:
    """Parse the lines of a text; ``guessed`` means that its encoding is uncertain."""
    found = Lines()
    for name, binding in _bindings(text):
        raw, value = binding.original.string, binding.value
        # python-dotenv gives the number of the first blank line above the variable.
        line = binding.original.line + raw.removesuffix(raw.lstrip()).count("\n")
        if not name and not binding.error:
            continue
        if value is None or not NAME.fullmatch(name):
            found.problems.append(f"ligne {line} illisible ({_expected(raw)})")
        elif name in found.values:
            found.problems.append(f"ligne {line} : {name} est défini deux fois")
        elif ambiguity := _ambiguity(name, value, raw, guessed=guessed):
            found.problems.append(f"ligne {line} : {name} : {ambiguity}")
        else:
            found.values[name], found.numbers[name] = value, line
    return found


def _bindings(text: str) -> Iterator[tuple[str, Binding]]:
    for binding in parse_stream(io.StringIO(text)):
        yield (binding.key or "").strip(spelling.INVISIBLE), binding


def _expected(raw: str) -> str:
    name, _, value = (part.strip() for part in raw.partition("="))
    if name in FIELDS and value.startswith(("'", '"')):
        return f"{name} : guillemet non fermé, ou présent aussi dans la valeur (docs/parametres.md)"
    return "attendu : NOM=valeur"


def _ambiguity(name: str, value: str, raw: str, *, guessed: bool) -> str:
    """Return why the parsed value may differ from what the operator meant, or an empty text."""
    if SWALLOWED.search(value):
        return "guillemet non fermé"
    if guessed and not value.isascii() and name in FIELDS and FIELDS[name].metadata["verbatim"]:
        return "accent dans un fichier qui n'est pas en UTF-8 : réenregistrez-le en UTF-8"
    bare, typed = value.strip(), raw.partition("=")[2].strip()
    usual = len(bare) >= passwords.MIN_LENGTH and passwords.PLAIN.fullmatch(bare)
    if KINDS.get(name) != "secret" or usual or typed == value:
        return ""
    if not typed.startswith(("'", '"')):
        return (
            "« # » après une espace : commentaire ou suite du secret ? Mettez le secret entre '…'"
        )
    if re.fullmatch(rf"(['\"]){re.escape(value)}\1(\s+#.*)?", typed):
        return ""
    return "entre guillemets, « \\ » ou un guillemet changerait ce secret : écrivez-le sans eux"


def format_line(name: str, value: str) -> str:
    """Format a NAME=value line that is read back as this value, quoted only if necessary.

    Raises:
        CitadelleError: when no quoting preserves the value.
    """
    for quote in ("", "'", '"'):
        text = f"{name}={quote}{value}{quote}"
        if parse_lines(text).values == {name: value}:
            return text
    raise CitadelleError(
        f".env : {name} : cette valeur ne peut pas s'y écrire (docs/parametres.md)."
    )


def replace_values(text: str, values: Mapping[str, str]) -> str:
    """Return the text with new values for the named variables that it already has."""
    parts = []
    for name, binding in _bindings(text):
        raw = binding.original.string
        if name in values:
            raw = f"{''.join(START.findall(raw))}{format_line(name, values[name])}\n"
        parts.append(raw)
    return "".join(parts)
