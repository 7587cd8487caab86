"""Read a folder of any format as the current one, without changing a file."""

from __future__ import annotations

from collections.abc import Mapping

from citadelle.base.workspace import Home
from citadelle.model.catalog import catalog_file
from citadelle.model.env import env_file, env_lines, env_secrets
from citadelle.model.env.migration import steps
from citadelle.model.env.migration.folder import Folder
from citadelle.model.settings import FIELDS


def is_needed(home: Home) -> bool:
    """Tell whether the folder has an earlier format; raise CitadelleError for an unreadable one."""
    return home.env_file.is_file() and env_file.read(home.env_file).format < env_file.FORMAT


def read(home: Home) -> Folder:
    """Return the folder in the current format; its values are not validated yet.

    Raises:
        CitadelleError: when a file cannot be read, or a secret in use is missing.
    """
    lines = env_file.read(home.env_file)
    folder = convert(home, lines, env_secrets.clear_values(home, lines))
    env_secrets.refuse_lost(home.env_file, FIELDS.keys() - folder.values.keys())
    return folder


def databases_text(home: Home) -> str:
    """Return ``databases.yml`` in the current format; an absent file gives an empty text."""
    return read(home).databases if is_needed(home) else catalog_file.text(home.databases)


def convert(home: Home, lines: env_lines.Lines, values: Mapping[str, str]) -> Folder:
    """Run the steps that the format of ``lines`` lacks; ``values`` are their values in clear."""
    env_text = env_file.text(home.env_file)

    def converted(databases: str) -> Folder:
        folder = Folder(home, dict(values), lines.numbers, env_text, databases)
        for number, its_steps in steps.STEPS.items():
            if lines.format < number:
                for step in its_steps:
                    step(folder)
        steps.add_defaults(folder)
        return folder

    databases = catalog_file.text(home.databases)
    if lines.format == env_file.FORMAT:
        return Folder(home, dict(values), lines.numbers, env_text, databases)
    folder = converted(databases)
    # An interrupted conversion may have replaced databases.yml: its notes come from the former one.
    if former := catalog_file.text(former_files(home).databases):
        resumed = converted(former)
        if written_lines(former, resumed.databases) == databases:
            folder.notes = resumed.notes
    return folder


def former_files(home: Home) -> Home:
    """Return the folder that keeps what the conversion to the current format replaces."""
    return Home(home.former_formats / f"avant-{env_file.FORMAT}")


def written_lines(before: str, after: str) -> str:
    """Return a converted text without the lines that the steps have emptied."""
    pairs = zip(before.split("\n"), after.split("\n"), strict=True)
    return "\n".join(new for old, new in pairs if new.strip() or not old.strip())
