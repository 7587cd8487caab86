"""``.env`` read and checked: unknown keys refused, every problem listed, one French line each."""

from __future__ import annotations

import difflib
import io
import secrets
import stat
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from dotenv.parser import parse_stream

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.model import migration
from citadelle.model.credentials import CREDENTIALS, KEPT
from citadelle.model.rules import RULES
from citadelle.model.settings import FIELDS, KINDS, Settings

# Any right of the group or of other accounts: .env holds every secret.
OTHERS = stat.S_IRWXG | stat.S_IRWXO
EXAMPLE = ROOT / ".env.example"
SECRETS = tuple(name for name in FIELDS if KINDS[name] == "secret")
# Under the default name, `up` would start a second, empty cluster.
NO_DEFAULT = ("CLUSTER_NAME", *SECRETS)


def load(env_file: Path) -> Settings:
    """Read and check ``.env`` of any release, and leave it as it is.

    A variable that it lacks takes its default.

    Raises:
        CitadelleError: with every problem found, one line each, or when other accounts may
            read the file.
    """
    values, problems = _open(env_file)
    if not problems:
        refuse_lost(env_file, FIELDS.keys() - values.keys())
    if migration.retired(values):
        # Never delivered: that takes a CA, which `invoke certs` issues once .env has real ones.
        values = {name: secrets.token_urlsafe() for name in migration.LATER_SECRETS} | values
    return _check(with_defaults(values), problems)


def defaults() -> dict[str, str]:
    """Return the values of ``.env.example``; a secret's is empty."""
    return _read(EXAMPLE)[0]


def with_defaults(values: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of any release as today's, with the defaults of those that lack."""
    known = {name: value for name, value in defaults().items() if name not in NO_DEFAULT}
    given = migration.translated(values)
    return known | migration.fitted(known | given) | given


def refuse_lost(env_file: Path, missing: Collection[str]) -> None:
    """Raise CitadelleError for a missing variable without a default that a cluster may use."""
    home = Home(env_file.parent)
    if lost := [name for name in NO_DEFAULT if name in missing and migration.in_use(home, name)]:
        replaceable = {*lost} <= {c.secret for c in CREDENTIALS} - KEPT.keys()
        other = ", ou écrivez vous-même une nouvelle valeur" if replaceable else ""
        raise CitadelleError(
            f".env : il manque {', '.join(lost)}, que le cluster utilise déjà ; rien n'est "
            "régénéré. Reprenez la ligne d'une copie de .env ou du coffre (« invoke vault.import "
            f"FICHIER » dans un clone neuf){other}."
        )


def outdated(env_file: Path) -> tuple[list[str], dict[str, str]]:
    """Return the variables that ``.env`` lacks, and what it has of an earlier version.

    Raises:
        CitadelleError: when the file cannot be read, or lines of it cannot.
    """
    values, problems = _open(env_file)
    if problems:
        raise CitadelleError("\n".join(f".env : {problem}" for problem in problems))
    return [name for name in FIELDS if name not in values], migration.retired(values)


def parse(values: Mapping[str, str]) -> Settings:
    """Check the variables given as text; raise CitadelleError as :func:`load` does."""
    return _check(values, [])


def _open(env_file: Path) -> tuple[dict[str, str], list[str]]:
    """Return what :func:`_read` does, of a file that nobody else may read."""
    if not env_file.is_file():
        raise CitadelleError(f"{env_file.name} absent : lancez « invoke env » pour le créer.")
    mode = stat.S_IMODE(env_file.stat().st_mode)
    if mode & OTHERS:
        raise CitadelleError(
            f"{env_file.name} est ouvert à d'autres comptes (mode {mode:04o}) : "
            f"lancez « chmod 600 {env_file} »."
        )
    return _read(env_file)


def _read(env_file: Path) -> tuple[dict[str, str], list[str]]:
    """Return the variables of the file and the problems of its lines."""
    values: dict[str, str] = {}
    problems = []
    try:
        text = env_file.read_text(encoding="utf-8")
    except UnicodeDecodeError:
        return {}, ["le fichier n'est pas du texte UTF-8 : réenregistrez-le"]
    except OSError as error:
        raise CitadelleError(
            f"{env_file} illisible ({error.strerror}) : est-ce bien votre compte ?"
        ) from None
    with io.StringIO(text) as stream:
        for binding in parse_stream(stream):
            line = binding.original.line
            if binding.error or (binding.key and binding.value is None):
                problems.append(f"ligne {line} illisible (attendu : NOM=valeur)")
            elif binding.key in values:
                problems.append(f"ligne {line} : {binding.key} est défini deux fois")
            elif binding.key and binding.value is not None:
                values[binding.key] = binding.value
    return values, problems


def _check(values: Mapping[str, str], problems: list[str]) -> Settings:
    problems += _unknown(values)
    parsed: dict[str, object] = {}
    for name, field in FIELDS.items():
        if name not in values:
            problems.append(f"{name} manque (« invoke env » l'ajoute)")
            continue
        try:
            parsed[field.name] = field.metadata["parse"](values[name].strip())
        except ValueError as problem:
            problems.append(f"{name} : {problem}")
    if not problems:
        settings = Settings(**parsed)  # type: ignore[arg-type]  # each parser returns its field's type
        problems = [problem for rule in RULES for problem in rule(settings)]
    if problems:
        raise CitadelleError("\n".join(f".env : {problem}" for problem in problems))
    return settings


def _unknown(values: Mapping[str, str]) -> Iterator[str]:
    for name in sorted(set(values) - set(FIELDS)):
        close = difflib.get_close_matches(name, FIELDS, n=1)
        hint = f" (voulez-vous dire {close[0]} ?)" if close else ""
        yield f"clé inconnue {name}{hint}"
