"""Print the help in French: the commands by topic, and the options of one command."""

from __future__ import annotations

import inspect
import re
from collections.abc import Mapping

from invoke.collection import Collection
from invoke.parser.argument import Argument
from invoke.parser.context import ParserContext, flag_key, to_flag
from rich.markup import escape
from rich.padding import Padding
from rich.table import Table

from citadelle.base.progress import console
from citadelle.base.workspace import ROOT

# Each word is a top-level task or a group of tasks.py; test_usage.py checks that none is missing.
TOPICS = {
    "Installer et démarrer": "env certs machines flows tune build up start down destroy",
    "Surveiller": "status top doctor logs trace pgbadger watch",
    "Bases et rôles": "db psql",
    "Modifier et mettre à jour": "plan render switchover roll restart update upgrade rotate disks",
    "Sauvegarder et restaurer (PITR)": "backup restore vault",
    "Secrets chiffrés": "secrets",
    "Réparer, reprise après sinistre (PRA)": "failover node etcd dr",
    "Tester et auditer": "audit drill bench stress chaos wan prove",
    "Sans Internet": "airgap",
    "Outils": "etcdctl patronictl sh tools",
}
OTHERS = "Autres"
OPTIONS = {
    "--help [COMMANDE]": "Cette aide, ou les options d'une commande.",
    "--list [GROUPE]": "Les commandes, ou celles d'un groupe.",
    "--debug": "Montrer chaque appel de la commande, sur la sortie d'erreur.",
    "--version": "La version.",
    "--print-completion-script SHELL": "La complétion pour bash, zsh ou fish.",
}
# Invoke has no optional positional argument.
OPTIONAL_ARGUMENTS = dict.fromkeys(("machines.resume", "machines.reboot"), "--machine")
# In a docstring, an example follows « Exemple : » or begins a line, and runs to the next one.
EXAMPLE_START = re.compile(r"\s+(?=Exemples? :)|(?:\n|(?<=Exemple :) |(?<=Exemples :) )(?=invoke )")


def by_topic(tasks: Collection) -> dict[str, list[str]]:
    """Group the tasks by topic; those missing from `TOPICS` go under `OTHERS`."""
    names = list(tasks.task_names)
    found = {
        topic: [name for head in heads.split() for name in names if name.partition(".")[0] == head]
        for topic, heads in TOPICS.items()
    }
    found[OTHERS] = [name for name in names if not any(name in one for one in found.values())]
    return {topic: listed for topic, listed in found.items() if listed}


def print_overview(binary: str, tasks: Collection) -> None:
    """Print the whole help."""
    console.print(f"Usage : {binary} COMMANDE [OPTIONS] [COMMANDE [OPTIONS]]…")
    console.print(f"Pour commencer : {binary} certs up")
    print_commands(tasks)
    _section("Options", OPTIONS)
    console.print(f"\nManuel : {escape(str(ROOT / 'docs'))}", soft_wrap=True)


def print_commands(tasks: Collection, group: str = "") -> None:
    """Print the commands by topic under their shortest names, only those of ``group`` if given."""
    aliases = tasks.task_names
    width = max(map(len, aliases))
    for topic, names in by_topic(tasks).items():
        rows = {
            min([name, *aliases[name]], key=len): _text(tasks, name).partition("\n")[0]
            for name in names
            if not group or name.startswith(f"{group}.")
        }
        _section(topic, rows, width)


def print_command(binary: str, tasks: Collection, name: str, context: ParserContext) -> None:
    """Print what one command does, and its options."""
    arguments = sorted(context.flags.values(), key=flag_key)
    options = {_flags(argument): argument.help or "" for argument in arguments}
    # Invoke calls a repeatable option positional too, but takes it only after its flag.
    words = [str(one.name).upper() for one in context.positional_args if one.kind is not list]
    if name in OPTIONAL_ARGUMENTS:
        words.append(f"[{OPTIONAL_ARGUMENTS[name].removeprefix('--').upper()}]")
    if options:
        words.append("[OPTIONS]")
    console.print(escape(" ".join(["Usage :", binary, name, *words])))
    for paragraph in _text(tasks, name).split("\n\n"):
        console.print()
        _print_paragraph(paragraph)
    _section("Options", options)


def _text(tasks: Collection, name: str) -> str:
    return inspect.getdoc(tasks[name]) or ""


def _print_paragraph(paragraph: str) -> None:
    """Reflow the sentences, but give each example a whole line, so that it can be copied."""
    for part in filter(None, EXAMPLE_START.split(paragraph)):
        text = escape(" ".join(part.split()))
        if part.startswith("invoke "):
            console.print(f"  {text}", soft_wrap=True)
        else:
            console.print(text)


def _flags(argument: Argument) -> str:
    """Return an option's flags, the short one first, with the kind of value that they take."""
    # Invoke may choose the dash of a name as its short flag, which gives a bare « -- ».
    flags = sorted((to_flag(name) for name in argument.names if name != "-"), key=len)
    if not argument.takes_value:
        return ", ".join(flags)
    value = "NOMBRE" if isinstance(argument.default, int | float) else "VALEUR"
    return ", ".join(flags) + f"={value}"


def _section(title: str, rows: Mapping[str, str], width: int = 0) -> None:
    if not rows:
        return
    grid = Table.grid(padding=(0, 2))
    grid.add_column(min_width=width, no_wrap=True)
    grid.add_column(overflow="fold")
    for row in rows.items():
        grid.add_row(*map(escape, row))
    console.print(f"\n[bold]{title}[/]")
    console.print(Padding.indent(grid, 2))
