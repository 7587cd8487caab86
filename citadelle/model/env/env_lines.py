"""Parse, format and replace the lines of ``.env``. No I/O."""

from __future__ import annotations

import io
import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from dotenv.parser import Binding, parse_stream

from citadelle.base.errors import CitadelleError
from citadelle.model.env import encrypted_values
from citadelle.model.parsing import passwords, spelling, text_files
from citadelle.model.settings import FIELDS, KINDS

# This line gives the format of the site's folder. Earlier formats lack it.
FORMAT_VARIABLE = "SITE_FORMAT"
LAST_UNNUMBERED_FORMAT = 9
# Between double quotes, python-dotenv turns \r, \n, \t and the like into control characters.
DOUBLE_QUOTED = re.compile(r'"((?:\\.|[^"\\])*)"', re.DOTALL)
ESCAPED_SIGN = re.compile(r"""\\([\\'"])""")

# Any other text before « = » may be a secret that wrapped onto its own line: it is never shown.
NAME = re.compile(r"[\w-]+")
START = re.compile(r"\A\s*(?:export\s+)?")
SWALLOWED = re.compile(rf"\n[^\S\n]*(export +)?({'|'.join(FIELDS)}) *=")
# An item of one of these lists, after a comment on the same line, would be lost without a word.
HIDDEN_ITEMS = {
    "PG_HBA_EXTRA": re.compile(r"\bhostssl\s"),
    "PG_SETTINGS": re.compile(r";\s*[\w.]+\s*="),
    "TRACE_READS": re.compile(r",\s*\w+\.\w+"),
    "TRACE_WRITES": re.compile(r",\s*\w+\.\w+"),
}


def refuse(problems: Collection[str]) -> None:
    """Raise CitadelleError if ``.env`` has any of these problems."""
    text_files.refuse([f".env : {problem}" for problem in problems])


def where(names: Collection[str], lines: Mapping[str, int]) -> str:
    """Return the end of a message that gives the lines of these variables."""
    numbers = sorted({lines[name] for name in names if name in lines})
    if not numbers:
        return ""
    word = "lignes" if len(numbers) > 1 else "ligne"
    return f" ({word} {', '.join(map(str, numbers))})"


@dataclass
class Lines:
    """A parsed text: each variable's value and line number, and the errors in its lines."""

    values: dict[str, str] = field(default_factory=dict)
    numbers: dict[str, int] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)
    # These lists seem to go on in the comment that ends their line.
    hiding: list[str] = field(default_factory=list)

    @property
    def format(self) -> int:
        """The format of the folder that has this ``.env``."""
        return int(self.values.get(FORMAT_VARIABLE, LAST_UNNUMBERED_FORMAT))


def parse_lines(text: str) -> Lines:
    """Parse the lines of a text."""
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
        elif name == FORMAT_VARIABLE and not re.fullmatch("[0-9]{1,9}", value):
            found.problems.append(f"ligne {line} : {name} : remettez le nombre qui y était")
        elif ambiguity := _ambiguity(name, value, raw):
            found.problems.append(f"ligne {line} : {name} : {ambiguity}")
        else:
            found.values[name], found.numbers[name] = value, line
            if name in HIDDEN_ITEMS and HIDDEN_ITEMS[name].search(_comment(raw, value)):
                found.hiding.append(name)
    return found


def _bindings(text: str) -> Iterator[tuple[str, Binding]]:
    for binding in parse_stream(io.StringIO(text)):
        name = (binding.key or "").strip(spelling.INVISIBLE)
        if name in FIELDS and FIELDS[name].metadata["verbatim"]:
            yield name, _with_backslashes(binding)
        else:
            yield name, binding


def _with_backslashes(binding: Binding) -> Binding:
    """Keep the backslash of a value such as a Windows account, unless it escapes a sign."""
    typed = binding.original.string.partition("=")[2].lstrip()
    quoted = DOUBLE_QUOTED.match(typed)
    if quoted and binding.value:
        return binding._replace(value=ESCAPED_SIGN.sub(r"\1", quoted[1]))
    return binding


def _expected(raw: str) -> str:
    name, _, value = (part.strip() for part in raw.partition("="))
    if name in FIELDS and value.startswith(("'", '"')):
        return f"{name} : guillemet non fermé, ou présent aussi dans la valeur (docs/parametres.md)"
    return "attendu : NOM=valeur"


def _ambiguity(name: str, value: str, raw: str) -> str:
    """Return why the parsed value may differ from what the operator meant, or an empty text."""
    if SWALLOWED.search(value):
        return "guillemet non fermé"
    bare = value.strip()
    typed = raw.partition("=")[2].strip()
    usual = len(bare) >= passwords.MIN_LENGTH and bool(passwords.PLAIN.fullmatch(bare))
    usual = usual or encrypted_values.is_encrypted(bare)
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


def replace_values(text: str, values: Mapping[str, str], *, comments: bool = False) -> str:
    """Return the text with new values for the named variables that it already has.

    With ``comments``, the comment that ends a replaced line is kept.
    """
    parts = []
    for name, binding in _bindings(text):
        raw = binding.original.string
        if name in values:
            line = format_line(name, values[name])
            if comments and (comment := _comment(raw, binding.value)):
                together = parse_lines(line + comment)
                same_line = together.values == {name: values[name]} and not together.hiding
                line = line + comment if same_line else f"{line}\n{comment.strip()}"
            raw = f"{''.join(START.findall(raw))}{line}\n"
        parts.append(raw)
    return "".join(parts)


def remove_values(text: str, names: Collection[str]) -> str:
    """Return the text without these variables; a comment that ends such a line is kept."""
    parts = []
    for name, binding in _bindings(text):
        raw = binding.original.string
        if name in names:
            blank_lines = "\n" * raw.removesuffix(raw.lstrip()).count("\n")
            comment = _comment(raw, binding.value).strip()
            raw = f"{blank_lines}{comment}\n" if comment else blank_lines
        parts.append(raw)
    return "".join(parts)


def _comment(raw: str, value: str | None) -> str:
    """Return the comment after a variable's value, with the blanks before it."""
    for found in re.finditer(r"[ \t]+#", raw):
        if any(one.key and one.value == value for _, one in _bindings(raw[: found.start()])):
            return raw[found.start() :].rstrip()
    return ""
