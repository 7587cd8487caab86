"""Hold the operator's files in memory while the steps convert them, and note each change."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.env import env_file, env_lines, env_secrets
from citadelle.model.settings import FIELDS
from citadelle.model.topology import inventory

HIDDEN = "secret"


@dataclass(frozen=True)
class Note:
    """One change, as `plan --json` prints it. None is an absent value; ``effect`` is in French."""

    name: str
    old: str | None
    new: str | None
    effect: str

    def __str__(self) -> str:
        if self.new is None:
            return f"{self.name} : retrait (valait {self.old or '(vide)'})"
        if self.old is None:
            return f"{self.name} : ajout ({self.new or 'vide'})"
        return f"{self.name} : {self.old} → {self.new}"


def describe(notes: Iterable[Note]) -> str:
    """Return the changes in French, each group followed by its effect."""
    by_effect: dict[str, list[str]] = {}
    for note in notes:
        by_effect.setdefault(note.effect, []).append(str(note))
    lines = []
    for effect, changes in by_effect.items():
        lines += [f"  {' ; '.join(changes)}", f"      {effect}"]
    return "\n".join(lines)


@dataclass(repr=False)
class Folder:
    """The content of a site's folder."""

    home: Home
    # The variables of .env, with their secrets in clear, and the number of each one's line.
    values: dict[str, str]
    numbers: Mapping[str, int]
    # The text of .env. A step only removes comments from it: the variables follow `values`.
    env_text: str
    # The text of databases.yml. A step empties a line rather than delete it, so that errors name
    # the lines of the file on disk; such a line is not written.
    databases: str
    # The text of machines.yml, for a format that did not have this file.
    machines: str | None = None
    notes: list[Note] = field(default_factory=list)
    # The secrets that a step has drawn at random: they differ at each reading, until written.
    drawn: set[str] = field(default_factory=set)

    def parsed(self, name: str) -> Any:  # noqa: ANN401  # each variable has its own type
        """Return the typed value of a variable, or of its default; raise CitadelleError."""
        text = self.values.get(name, env_file.defaults()[name])
        try:
            return FIELDS[name].metadata["parse"](text)
        except ValueError as problem:
            where = env_lines.where([name], self.numbers)
            raise CitadelleError(f".env : {name} : {problem}{where}") from None

    def inventory(self) -> inventory.Inventory:
        """Return the machines and their nodes; raise CitadelleError if they are invalid."""
        if self.machines is None:
            return inventory.load(self.home.machines)
        return inventory.parse(self.machines)

    def assign(self, name: str, value: str, effect: str) -> None:
        """Give a variable a value."""
        shown = HIDDEN if name in env_secrets.SECRETS else value
        self.notes.append(Note(name, self.values.get(name), shown, effect))
        self.values[name] = value

    def assign_default(self, name: str, effect: str) -> None:
        """Give a variable the value of ``.env.example``."""
        self.assign(name, env_file.defaults()[name], effect)

    def remove(self, name: str, effect: str) -> None:
        """Remove a variable that is not a secret."""
        self.notes.append(Note(name, self.values.pop(name), None, effect))
