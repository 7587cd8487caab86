"""Read and validate ``.env``, and format its lines.

Unknown keys are refused. Every problem is reported, each on one line in French.
"""

from __future__ import annotations

import difflib
import io
import re
import shlex
import stat
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from dotenv.parser import Binding, parse_stream

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import INSTALLED, ROOT, Home
from citadelle.model.env import encrypted_values, keyring, repository
from citadelle.model.env.keyring import Form, Keyring
from citadelle.model.parsing import passwords, spelling, text_files
from citadelle.model.parsing.network_variables import UrlError
from citadelle.model.settings import FIELDS, KINDS, Settings
from citadelle.model.settings.rules import RULES
from citadelle.model.topology.credentials import CREDENTIALS, IRREPLACEABLE

# .env holds every secret, so the group and other accounts must have no permission on it.
OTHERS = stat.S_IRWXG | stat.S_IRWXO
EXAMPLE = ROOT / ".env.example"
SECRETS = tuple(name for name in FIELDS if KINDS[name] == "secret")
# CLUSTER_NAME has no default, because `up` would then start a second, empty cluster.
NO_DEFAULT = ("CLUSTER_NAME", *SECRETS)
# These secrets are in use once the backup plane has its CA; the others, once the server plane has.
BACKUP_PLANE_SECRETS = ("BACKUP_KEY", "WATCH_PASSWORD")
# The format of the site's folder, and the line of .env that gives it. Earlier formats lack it.
FORMAT = 10
FORMAT_VARIABLE = "SITE_FORMAT"
LAST_UNNUMBERED_FORMAT = 9

# With its comments and its encrypted secrets, the file takes about 40 KiB.
LARGEST_BYTES = 256 * text_files.KIB
# python-dotenv takes a time that is quadratic in the length of a run of blanks.
MOST_BLANKS = 1000
BLANKS = re.compile(r"[^\S\n]+")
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


class NewerFormatError(CitadelleError):
    """A later Citadelle has converted the folder."""


def load(env_file: Path) -> Settings:
    """Read and validate a ``.env`` of the current format; a missing variable takes its default.

    Raises:
        CitadelleError: with one line per problem, or when other accounts may read the file.
    """
    found = read(env_file)
    values = clear_values(Home(env_file.parent), found)
    refuse_lost(env_file, FIELDS.keys() - values.keys())
    return parse(with_defaults(values), found.numbers)


def clear_values(home: Home, found: Lines) -> dict[str, str]:
    """Return the variables with their secrets decrypted.

    Raises:
        CitadelleError: naming each line whose secret is unreadable, or is not encrypted as it must.
    """
    ring = keyring.load(home)
    values = decrypt(home, ring, found)
    refuse_clear(ring, found, values)
    _refuse(
        [
            f"ligne {found.numbers[name]} : {name} est {form} : lancez « invoke secrets.encrypt » "
            "avant tout commit."
            for name, (_, form) in values.items()
            if ring and not ring.accepts(form)
        ]
    )
    return {name: value for name, (value, _) in values.items()}


def refuse_clear(
    ring: Keyring | None, found: Lines, values: Mapping[str, tuple[str, Form]]
) -> None:
    """Raise CitadelleError for a secret in clear among encrypted ones.

    Nothing tells a typed value from the tail of a ciphertext, or from one that a stranger pushed,
    so only `secrets.set` may replace it.
    """
    _refuse(
        [
            f"ligne {found.numbers[name]} : {name} est en clair, ou c'est le reste d'une valeur "
            f"chiffrée. Avant tout commit, donnez sa vraie valeur à « invoke secrets.set {name} », "
            "ou reprenez la ligne de git ou du coffre."
            for name, (_, form) in values.items()
            if ring and form is Form.CLEAR and not ring.accepts(form)
        ]
    )


def decrypt(home: Home, ring: Keyring | None, found: Lines) -> dict[str, tuple[str, Form]]:
    """Return each variable's value and stored form; raise CitadelleError if one is unreadable."""
    values, problems = {}, []
    for name, stored in found.values.items():
        place = f"ligne {found.numbers[name]} : {name}"
        if ring is None and encrypted_values.is_encrypted(stored):
            raise keyring.missing(home, f".env : {place}")
        try:
            values[name] = (
                encrypted_values.decrypt(ring, name, stored) if ring else (stored, Form.CLEAR)
            )
        except ValueError as problem:
            problems.append(
                f"{place} : {problem} ; rien n'est régénéré. Reprenez la ligne de git (« git log "
                f"-p .env ») ou du coffre, ou redonnez sa valeur à « invoke secrets.set {name} »."
            )
    _refuse(problems)
    return values


def defaults() -> dict[str, str]:
    """Return the values of ``.env.example``; a secret's is empty."""
    return {name: value for name, value in _example().values.items() if name in FIELDS}


@cache  # each load of a cluster reads it
def _example() -> Lines:
    return parse_lines(EXAMPLE.read_text(encoding="utf-8"))


def with_defaults(values: Mapping[str, str]) -> dict[str, str]:
    """Return the settings among these variables, and the default of each missing one."""
    known = {name: value for name, value in defaults().items() if name not in NO_DEFAULT}
    return known | {name: value for name, value in values.items() if name != FORMAT_VARIABLE}


def in_use(home: Home, variable: str) -> bool:
    """Tell whether a cluster may already use a variable, that is, whether its CA exists.

    Encrypted secrets always count as in use, since a clone may lack the CA.
    """
    plane = "backup" if variable in BACKUP_PLANE_SECRETS else "server"
    return home.keyring.exists() or (home.pki / plane / "ca.crt").is_file()


def refuse_lost(env_file: Path, missing: Collection[str]) -> None:
    """Raise CitadelleError if a missing variable has no default and may already be in use."""
    home = Home(env_file.parent)
    if lost := [name for name in NO_DEFAULT if name in missing and in_use(home, name)]:
        replaceable = {*lost} <= {c.secret for c in CREDENTIALS} - IRREPLACEABLE.keys()
        other = ", ou écrivez vous-même une nouvelle valeur" if replaceable else ""
        raise CitadelleError(
            f".env : il manque {', '.join(lost)}, que le cluster utilise déjà ; rien n'est "
            "régénéré. Reprenez la ligne d'une copie de .env ou du coffre (« invoke vault.import "
            f"FICHIER » dans un clone neuf){other}."
        )


def read(env_file: Path) -> Lines:
    """Return the file's variables as stored; raise CitadelleError for a line or a later format."""
    content = text(env_file)
    if keyring.exists(Home(env_file.parent)):
        repository.refuse_conflict(env_file.name, content.encode())
    found = parse_lines(content)
    if found.format > FORMAT:
        raise NewerFormatError(
            f"Ce dossier est au format {found.format} ({FORMAT_VARIABLE}, dans {env_file.name}), "
            f"et cette version de Citadelle lit jusqu'au format {FORMAT}. Installez la version qui "
            "l'a converti (« git pull », pip ou bundle : docs/mises-a-jour.md), puis relancez."
        )
    hiding = [
        f"ligne {found.numbers[name]} : {name} : tout ce qui suit « # » serait ignoré, y compris "
        "la fin de la liste. Mettez le commentaire sur sa propre ligne"
        for name in found.hiding
        if found.format == FORMAT
    ]
    _refuse([*found.problems, *hiding])
    return found


def text(env_file: Path) -> str:
    """Check that the file exists and is private, then return its text with Unix line ends."""
    encrypted = keyring.exists(Home(env_file.parent))
    if encrypted and not env_file.is_file():
        raise CitadelleError(f"{env_file.name} absent ; rien n'est régénéré. {keyring.RESTORE}")
    if INSTALLED and not env_file.is_file():
        raise CitadelleError(
            f"{env_file} absent : placez-vous dans le dossier du cluster, ou lancez « invoke env » "
            "pour en créer un ici."
        )
    if not env_file.is_file():
        raise CitadelleError(f"{env_file.name} absent : lancez « invoke env » pour le créer.")
    mode = stat.S_IMODE(env_file.stat().st_mode)
    # Git keeps no modes, and encrypted secrets need none.
    if mode & OTHERS and not encrypted:
        raise CitadelleError(
            f"{env_file.name} est ouvert à d'autres comptes (mode {mode:04o}) : "
            f"lancez « chmod 600 {shlex.quote(str(env_file))} »."
        )
    try:
        content = text_files.read_text(env_file, LARGEST_BYTES)
    except OSError as error:
        raise CitadelleError(
            f"{env_file} illisible ({error.strerror}) : est-ce bien votre compte ?"
        ) from None
    for blanks in BLANKS.finditer(content):
        if len(blanks[0]) > MOST_BLANKS:
            line = content.count("\n", 0, blanks.start()) + 1
            _refuse([f"ligne {line} : plus de {MOST_BLANKS} espaces de suite : ôtez-les"])
    return content


def parse(values: Mapping[str, str], lines: Mapping[str, int] | None = None) -> Settings:
    """Validate variables given as text; raise CitadelleError with one line per problem.

    ``lines`` gives each variable's line number, for the messages.
    """
    lines = lines or {}
    problems = [*_unknown(values, lines)]
    parsed: dict[str, object] = {}
    for name, variable in FIELDS.items():
        if name not in values:
            problems.append(f"{name} manque (« invoke env » l'ajoute)")
            continue
        try:
            parsed[variable.name] = variable.metadata["parse"](values[name])
        except UrlError as problem:
            problems.append(f"{name} : {problem}{_other_parts(name)}{where([name], lines)}")
        except ValueError as problem:
            problems.append(f"{name} : {problem}{where([name], lines)}")
    _refuse(problems)
    settings = Settings(**parsed)  # type: ignore[arg-type]  # each parser returns its field's type
    broken = [problem for rule in RULES for problem in rule(settings)]
    _refuse([problem + where(re.findall(r"\w+", problem), lines) for problem in broken])
    return settings


def _other_parts(address: str) -> str:
    """Name the variables that take the rest of a URL, given that of its server."""
    prefix = address.removesuffix("_ADDRESS")
    parts = {"PORT": "son port", "PATH": "le chemin", "BUCKET": "le bucket"}
    return "".join(
        f", {part} dans {prefix}_{end}"
        for end, part in parts.items()
        if f"{prefix}_{end}" in FIELDS
    )


def _refuse(problems: Collection[str]) -> None:
    text_files.refuse([f".env : {problem}" for problem in problems])


def where(names: Collection[str], lines: Mapping[str, int]) -> str:
    """Return the end of a message that gives the lines of these variables."""
    numbers = sorted({lines[name] for name in names if name in lines})
    if not numbers:
        return ""
    word = "lignes" if len(numbers) > 1 else "ligne"
    return f" ({word} {', '.join(map(str, numbers))})"


def _unknown(values: Mapping[str, str], lines: Mapping[str, int]) -> Iterator[str]:
    for rank, name in enumerate(sorted(set(values) - set(FIELDS))):
        candidates = FIELDS if rank < text_files.SHOWN_PROBLEMS else ()
        close = difflib.get_close_matches(name.upper(), candidates, n=1)
        hint = f" (voulez-vous dire {close[0]} ?)" if close else ""
        yield f"clé inconnue {name}{hint}{where([name], lines)}"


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
