"""docs/commandes.md is generated from the tasks; ``--write-golden`` writes it again."""

from __future__ import annotations

import inspect

from citadelle.base.workspace import ROOT
from tasks import namespace

PAGE = ROOT / "docs" / "commandes.md"
HEAD = """\
# Référence des commandes

<!-- Page générée : pytest tests/unit/test_command_reference.py --write-golden -->

Chaque commande se lance par `./bootstrap invoke COMMANDE` ou, [installée](installation.md), par
`citadelle COMMANDE`. Plusieurs s'enchaînent (`certs up`), et `--help COMMANDE` explique chaque
option. Après `=` vient sa valeur par défaut, ou `…` si elle n'en a pas de fixe.

Le code de sortie vaut 0 en cas de succès, 1 si le cluster est malsain ou si un défaut est trouvé,
2 si la demande est refusée ou si la machine n'est pas prête, et 130 après Ctrl-C.

| Commande | Effet | Options |
|---|---|---|
"""


def option(argument):
    """Return an option with its default value, or « … » when it takes one and has none."""
    value = "" if argument.kind is bool else f"={argument.default or '…'}".removesuffix(".0")
    return f"`--{argument.names[0]}{value}`"


def row(name: str) -> str:
    """Return the line of a task, under the short name that operators type if it has one."""
    task = namespace[name]
    usual = min([name, *namespace.task_names[name]], key=len)
    summary = (inspect.getdoc(task) or "").partition("\n")[0].replace("|", r"\|")
    options = " ".join(map(option, task.get_arguments()))
    return f"| `{usual}` | {summary} | {options} |\n".replace("|  |", "| |")


def test_page_is_current(write_golden: bool) -> None:
    """Every task and every option is listed, and nothing that went away."""
    expected = HEAD + "".join(sorted(map(row, namespace.task_names)))
    if write_golden:
        PAGE.write_text(expected, encoding="utf-8")

    assert PAGE.read_text(encoding="utf-8") == expected, "stale: run this with --write-golden"
