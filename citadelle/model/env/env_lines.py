"""The lines of ``.env``: which variable each gives, and how a value is written on one."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from dotenv.parser import Binding, parse_stream

from citadelle.base.errors import CitadelleError
from citadelle.model.parsing import passwords, spelling
from citadelle.model.settings import FIELDS, KINDS

# Anything else before « = » may be a secret that slipped to a line of its own: it is not shown.
NAME = re.compile(r"[\w-]+")
START = re.compile(r"\A\s*(?:export\s+)?")
SWALLOWED = re.compile(rf"\n\s*(export +)?({'|'.join(FIELDS)}) *=")


@dataclass
class Lines:
    """What a text says: values and line numbers by variable, and the problems of its lines."""

    values: dict[str, str] = field(default_factory=dict)
    numbers: dict[str, int] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)


def read(text: str, *, guessed: bool = False) -> Lines:
    """Return the variables of a text, whose encoding may have been ``guessed``."""
    found = Lines()
    for name, binding in _bindings(text):
        said, value = binding.original.string, binding.value
        # The parser counts from the blank lines above.
        line = binding.original.line + said.removesuffix(said.lstrip()).count("\n")
        if not name and not binding.error:
            continue
        if value is None or not NAME.fullmatch(name):
            found.problems.append(f"ligne {line} illisible ({_expected(said)})")
        elif name in found.values:
            found.problems.append(f"ligne {line} : {name} est défini deux fois")
        elif doubt := _doubt(name, value, said, guessed=guessed):
            found.problems.append(f"ligne {line} : {name} : {doubt}")
        else:
            found.values[name], found.numbers[name] = value, line
    return found


def _bindings(text: str) -> Iterator[tuple[str, Binding]]:
    for binding in parse_stream(io.StringIO(text)):
        yield (binding.key or "").strip(spelling.INVISIBLE), binding


def _expected(said: str) -> str:
    name, _, value = (part.strip() for part in said.partition("="))
    if name in FIELDS and value.startswith(("'", '"')):
        return f"{name} : guillemet non fermé, ou présent aussi dans la valeur (docs/parametres.md)"
    return "attendu : NOM=valeur"


def _doubt(name: str, value: str, said: str, *, guessed: bool) -> str:
    """Return why a line may not mean what the parser made of it, if it may not."""
    if SWALLOWED.search(value):
        return "guillemet non fermé"
    if guessed and not value.isascii() and name in FIELDS and FIELDS[name].metadata["verbatim"]:
        return "accent dans un fichier qui n'est pas en UTF-8 : réenregistrez-le en UTF-8"
    bare, typed = value.strip(), said.partition("=")[2].strip()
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


def line(name: str, value: str) -> str:
    """Return a line, without its end, that is read back as this value; quoted only if need be.

    Raises:
        CitadelleError: when there is none.
    """
    for quote in ("", "'", '"'):
        text = f"{name}={quote}{value}{quote}"
        if read(text).values == {name: value}:
            return text
    raise CitadelleError(
        f".env : {name} : cette valeur ne peut pas s'y écrire (docs/parametres.md)."
    )


def changed(text: str, values: Mapping[str, str]) -> str:
    """Return the text with other values for those of its variables that are named."""
    parts = []
    for name, binding in _bindings(text):
        said = binding.original.string
        if name in values:
            said = f"{''.join(START.findall(said))}{line(name, values[name])}\n"
        parts.append(said)
    return "".join(parts)
