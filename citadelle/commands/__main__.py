"""The command line: `citadelle` once installed, `invoke` as `./bootstrap` runs it."""

from __future__ import annotations

import atexit
import contextlib
import difflib
import gc
import re
import sys
from collections.abc import Iterable, Iterator
from itertools import pairwise

from invoke import __version__
from invoke.exceptions import Exit, ParseError
from invoke.loader import FilesystemLoader
from invoke.program import Program

from citadelle.base import program, release
from citadelle.base.workspace import INSTALLED, ROOT
from citadelle.commands import usage

ADVICE = "« invoke --list » montre les commandes, « invoke --help COMMANDE » ses options."
# Invoke's words (parser/parser.py, program.py), and ours; the first group is what was typed.
MISTAKES = {
    r"No idea what '(.*)' is!": "« {} » : ni commande, ni option, ni valeur attendue ici{hint}",
    r"'(.*)' did not receive required positional arguments: '(.*)'": "invoke {} : il manque --{}",
    r"Flag <Argument: (\S+).*> needed value and was not given one!": "--{} : il manque sa valeur",
    r"Sub-collection '(.*)' not found!": "« {} » : aucun groupe de commandes de ce nom{hint}",
    r'Completion for shell "(.*)" not supported \(options are: (.*)\)\.': (
        "« {} » : pas de complétion pour ce shell (connus : {})"
    ),
}
# Invoke has no optional positional argument.
OPTIONAL_ARGUMENTS = dict.fromkeys(("machines.resume", "machines.reboot"), "--machine")


class ProjectLoader(FilesystemLoader):
    """Takes the project's tasks.py, never one of the folder where the operator stands."""

    @property
    def start(self) -> str:
        """Where the search begins."""
        return str(self._start or ROOT)


class Operator(Program):
    """Invoke itself but for its help and its parser's messages, and exit code 2 instead of 1."""

    typed = program.INVOKE

    def parse_core(self, argv: list[str] | None) -> None:
        """Read the options that come before any task."""
        program.call(self.typed, self._words())
        uncached = sys.dont_write_bytecode
        with self._mistakes(code=1):
            super().parse_core(argv)
        # Invoke turns the cache off: every command would compile a checkout anew. pip has
        # compiled an installed package, beside which nothing is written.
        if not INSTALLED:
            sys.dont_write_bytecode &= uncached

    def normalize_argv(self, argv: list[str] | None) -> None:
        """Read `TASK --help` as `--help TASK`: Invoke would first ask for the task's arguments."""
        super().normalize_argv(argv)
        if self.argv[2:] == ["--help"] and not self.argv[1].startswith("-"):
            self.argv = [self.argv[0], "--help", self.argv[1]]

    def parse_collection(self) -> None:
        """Import the tasks, for a bare ``--help`` too."""
        if self.namespace is None and self.args.help.value is True:
            self.load_collection()
            self.namespace = self.collection  # else Invoke prints the help here, without tasks
        super().parse_collection()
        program.call(self.typed, self._words())

    def load_collection(self) -> None:
        """Import tasks.py; each task imports its own code when it runs."""
        # httpx goes on without its own command line, which would import click and pygments.
        sys.modules.setdefault("httpx._main", None)  # type: ignore[arg-type]  # None: ImportError
        # Modules live as long as the process: the collector would walk them again and again.
        gc.set_threshold(100_000)
        atexit.register(gc.freeze)
        super().load_collection()

    def parse_tasks(self) -> None:
        """Read the tasks and their options."""
        words = self.core.unparsed
        for place, (task, word) in enumerate(pairwise(words), 1):
            if (
                task in OPTIONAL_ARGUMENTS
                and not word.startswith("-")
                and word not in self._words()
            ):
                words[place] = f"{OPTIONAL_ARGUMENTS[task]}={word}"
        with self._mistakes():
            super().parse_tasks()

    def parse_cleanup(self) -> None:
        """Answer ``--help`` and ``--list``, which may name a task too."""
        with self._mistakes():
            super().parse_cleanup()

    def execute(self) -> None:
        """Run the tasks; Invoke prints the message that one ends with."""
        try:
            super().execute()
        except Exit as end:
            end.message = end.message and program.named(end.message)
            raise

    def print_version(self) -> None:
        """Show the project's version too, apart: scripts may read Invoke's."""
        super().print_version()
        print("citadelle", release.current(), file=sys.stderr)

    def print_help(self) -> None:
        """Show the commands by job."""
        usage.overview(self.typed, self.collection)

    def print_task_help(self, name: str) -> None:
        """Show one command."""
        usage.command(self.typed, self.collection, name, self.parser.contexts[name])

    def _words(self) -> list[str]:
        """Return what may follow the program's name: its options, and the tasks once loaded."""
        tasks = self.collection.task_names if hasattr(self, "collection") else {}
        aliases = [alias for names in tasks.values() for alias in names]
        return [*tasks, *aliases, *self.initial_context.flag_names()]

    @contextlib.contextmanager
    def _mistakes(self, code: int = 2) -> Iterator[None]:
        try:
            yield
        except (ParseError, Exit) as error:
            if not str(error):  # the end of --help and --list
                raise
            options = getattr(error, "context", None)
            known = [*self._words(), *(options.flags if options else ())]
            said = f"erreur : {in_french(str(error), known)}.\n{ADVICE}"
            raise Exit(program.named(said), code=code) from None


class Citadelle(Operator):
    """The installed command; scripts may read `invoke --list` and `--version`, which stay."""

    typed = "citadelle"

    def print_version(self) -> None:
        """Show the project's version."""
        print(self.typed, release.current())

    def list_flat(self) -> None:
        """Show the commands by job."""
        usage.commands(self.collection, self.list_root or "")


def in_french(message: str, known: Iterable[str]) -> str:
    """Return the parser's message in French, with the known word that was meant, if any."""
    for pattern, words in MISTAKES.items():
        if found := re.fullmatch(pattern, message):
            close = difflib.get_close_matches(found[1], list(known), n=1)
            hint = f" (voulez-vous dire {close[0]} ?)" if close and close[0] != found[1] else ""
            return words.format(*found.groups(), hint=hint)
    return f"ligne de commande incomprise ({message})"


def main() -> None:
    """Run `citadelle`."""
    Citadelle(binary_names=[Citadelle.typed], loader_class=ProjectLoader).run()


if __name__ == "__main__":
    if INSTALLED:
        main()
    else:
        # As invoke/main.py, which the same options and the same completion come from.
        names = ["invoke", "inv"]
        Operator(__version__, name="Invoke", binary="inv[oke]", binary_names=names).run()
