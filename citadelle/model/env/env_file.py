"""Read ``.env``, and validate it into settings.

Unknown keys are refused. Every problem is reported, each on one line in French.
"""

from __future__ import annotations

import difflib
import re
import shlex
import stat
from collections.abc import Iterator, Mapping
from functools import cache
from pathlib import Path

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import INSTALLED, ROOT, Home
from citadelle.model.env import env_lines, env_secrets, keyring, repository
from citadelle.model.env.env_lines import FORMAT_VARIABLE, Lines
from citadelle.model.parsing import text_files
from citadelle.model.parsing.network_variables import UrlError
from citadelle.model.settings import FIELDS, Settings
from citadelle.model.settings.rules import RULES

# .env holds every secret, so the group and other accounts must have no permission on it.
OTHERS = stat.S_IRWXG | stat.S_IRWXO
EXAMPLE = ROOT / ".env.example"
# The format of the site's folder.
FORMAT = 10

# With its comments and its encrypted secrets, the file takes about 40 KiB.
LARGEST_BYTES = 256 * text_files.KIB
# python-dotenv takes a time that is quadratic in the length of a run of blanks.
MOST_BLANKS = 1000
BLANKS = re.compile(r"[^\S\n]+")


class NewerFormatError(CitadelleError):
    """A later Citadelle has converted the folder."""


def load(env_file: Path) -> Settings:
    """Read and validate a ``.env`` of the current format; a missing variable takes its default.

    Raises:
        CitadelleError: with one line per problem, or when other accounts may read the file.
    """
    found = read(env_file)
    values = env_secrets.clear_values(Home(env_file.parent), found)
    env_secrets.refuse_lost(env_file, FIELDS.keys() - values.keys())
    return parse(with_defaults(values), found.numbers)


def defaults() -> dict[str, str]:
    """Return the values of ``.env.example``; a secret's is empty."""
    return {name: value for name, value in _example().values.items() if name in FIELDS}


@cache  # each load of a cluster reads it
def _example() -> Lines:
    return env_lines.parse_lines(EXAMPLE.read_text(encoding="utf-8"))


def with_defaults(values: Mapping[str, str]) -> dict[str, str]:
    """Return the settings among these variables, and the default of each missing one."""
    known = {
        name: value for name, value in defaults().items() if name not in env_secrets.NO_DEFAULT
    }
    return known | {name: value for name, value in values.items() if name != FORMAT_VARIABLE}


def read(env_file: Path) -> Lines:
    """Return the file's variables as stored; raise CitadelleError for a line or a later format."""
    content = text(env_file)
    if keyring.exists(Home(env_file.parent)):
        repository.refuse_conflict(env_file.name, content.encode())
    found = env_lines.parse_lines(content)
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
    env_lines.refuse([*found.problems, *hiding])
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
            env_lines.refuse([f"ligne {line} : plus de {MOST_BLANKS} espaces de suite : ôtez-les"])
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
            problems.append(
                f"{name} : {problem}{_other_parts(name)}{env_lines.where([name], lines)}"
            )
        except ValueError as problem:
            problems.append(f"{name} : {problem}{env_lines.where([name], lines)}")
    env_lines.refuse(problems)
    settings = Settings(**parsed)  # type: ignore[arg-type]  # each parser returns its field's type
    broken = [problem for rule in RULES for problem in rule(settings)]
    env_lines.refuse(
        [problem + env_lines.where(re.findall(r"\w+", problem), lines) for problem in broken]
    )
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


def _unknown(values: Mapping[str, str], lines: Mapping[str, int]) -> Iterator[str]:
    for rank, name in enumerate(sorted(set(values) - set(FIELDS))):
        candidates = FIELDS if rank < text_files.SHOWN_PROBLEMS else ()
        close = difflib.get_close_matches(name.upper(), candidates, n=1)
        hint = f" (voulez-vous dire {close[0]} ?)" if close else ""
        yield f"clé inconnue {name}{hint}{env_lines.where([name], lines)}"
