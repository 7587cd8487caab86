"""The command-line entry point: `citadelle` when installed, `invoke` under `./bootstrap`."""

from __future__ import annotations

import atexit
import contextlib
import difflib
import gc
import os
import re
import select
import signal
import sys
from collections.abc import Iterable, Iterator
from itertools import pairwise

from invoke import __version__
from invoke.exceptions import Exit, ParseError
from invoke.loader import FilesystemLoader
from invoke.program import Program

from citadelle.base import log_file, program, release, terminal
from citadelle.base.workspace import INSTALLED, ROOT
from citadelle.commands import logged, usage

ADVICE = "« invoke --list » montre les commandes, « invoke --help COMMANDE » ses options."
# These translate Invoke's errors (parser/parser.py, program.py); group 1 is what was typed.
PARSER_ERRORS = {
    r"No idea what '(.*)' is!": "« {} » : ni commande, ni option, ni valeur attendue ici{hint}",
    r"'(.*)' did not receive required positional arguments: '(.*)'": "invoke {} : il manque --{}",
    r"Flag <Argument: (\S+).*> needed value and was not given one!": "--{} : il manque sa valeur",
    r"Sub-collection '(.*)' not found!": "« {} » : aucun groupe de commandes de ce nom{hint}",
    r'Completion for shell "(.*)" not supported \(options are: (.*)\)\.': (
        "« {} » : pas de complétion pour ce shell (connus : {})"
    ),
}


class ProjectLoader(FilesystemLoader):
    """Load the project's tasks.py, never one from the operator's working directory."""

    @property
    def start(self) -> str:
        """The directory where the search for tasks.py begins."""
        return str(self._start or ROOT)


class InvokeProgram(Program):
    """Invoke with French help and parser errors, and exit code 2 for a mistyped task or option."""

    typed = program.INVOKE

    def run(self, argv: list[str] | None = None, exit: bool = True) -> None:  # noqa: A002  # Invoke's name
        """Run the program. Like other tools, it ends silently when nobody reads its output."""
        try:
            try:
                super().run(argv, exit)
            finally:
                if sys.stdout:
                    sys.stdout.flush()
        except BrokenPipeError:
            if not _is_output_closed():
                raise
            # Python flushes both outputs once more when it exits (manual, signal).
            nowhere = os.open(os.devnull, os.O_WRONLY)
            os.dup2(nowhere, sys.stdout.fileno())
            os.dup2(nowhere, sys.stderr.fileno())
            sys.exit(128 + signal.SIGPIPE)

    def parse_core(self, argv: list[str] | None) -> None:
        """Read the options that come before any task."""
        terminal.replace_unprintable()
        program.set_name(self.typed, self._known_words())
        uncached = sys.dont_write_bytecode
        with self._translate_errors(code=1):
            super().parse_core(argv)
        logged.follow_debug_flag()
        # Invoke disables the bytecode cache, so every command would recompile a checkout. Keep it
        # disabled for an installed package, which pip has already compiled.
        if not INSTALLED:
            sys.dont_write_bytecode &= uncached

    def normalize_argv(self, argv: list[str] | None) -> None:
        """Rewrite `TASK --help` as `--help TASK`; Invoke would demand the task's arguments."""
        super().normalize_argv(argv)
        if self.argv[2:] == ["--help"] and not self.argv[1].startswith("-"):
            self.argv = [self.argv[0], "--help", self.argv[1]]

    def parse_collection(self) -> None:
        """Import the tasks, even for a bare ``--help``."""
        if self.namespace is None and self.args.help.value is True:
            self.load_collection()
            self.namespace = self.collection  # or Invoke prints the help without the tasks
        super().parse_collection()
        program.set_name(self.typed, self._known_words())

    def load_collection(self) -> None:
        """Import tasks.py; each task imports its own code when it runs."""
        # Block httpx's optional command line, which would import click and pygments.
        sys.modules.setdefault("httpx._main", None)  # type: ignore[arg-type]  # None: ImportError
        # Modules live as long as the process, so keep the garbage collector from rescanning them.
        gc.set_threshold(100_000)
        atexit.register(gc.freeze)
        super().load_collection()

    def parse_tasks(self) -> None:
        """Read the tasks and their options."""
        words = self.core.unparsed
        for index, (task, word) in enumerate(pairwise(words), 1):
            if (
                task in usage.OPTIONAL_ARGUMENTS
                and not word.startswith("-")
                and word not in self._known_words()
            ):
                words[index] = f"{usage.OPTIONAL_ARGUMENTS[task]}={word}"
        with self._translate_errors():
            super().parse_tasks()

    def parse_cleanup(self) -> None:
        """Handle ``--help`` and ``--list``, whose argument may also be mistyped."""
        with self._translate_errors():
            super().parse_cleanup()

    def execute(self) -> None:
        """Run the tasks, and put the name that the program was called by in their exit message."""
        if self.args.debug.value:  # Invoke itself heeds it only before the first task
            log_file.show_live()
        try:
            super().execute()
        except Exit as end:
            if isinstance(end.__context__, BrokenPipeError) and _is_output_closed():
                raise end.__context__ from None
            end.message = end.message and program.rewrite_commands(end.message)
            raise

    def print_version(self) -> None:
        """Add the project's version on stderr, since scripts may parse Invoke's on stdout."""
        super().print_version()
        print("citadelle", release.current(), file=sys.stderr)

    def print_help(self) -> None:
        """Print the commands by topic."""
        usage.print_overview(self.typed, self.collection)

    def print_task_help(self, name: str) -> None:
        """Print the help of one command."""
        usage.print_command(self.typed, self.collection, name, self.parser.contexts[name])

    def _known_words(self) -> list[str]:
        """Return the valid first words: the global options, and the tasks once they are loaded."""
        tasks = self.collection.task_names if hasattr(self, "collection") else {}
        aliases = [alias for names in tasks.values() for alias in names]
        return [*tasks, *aliases, *self.initial_context.flag_names()]

    @contextlib.contextmanager
    def _translate_errors(self, code: int = 2) -> Iterator[None]:
        try:
            yield
        except (ParseError, Exit) as error:
            if not str(error):  # --help and --list end with an empty Exit
                raise
            options = getattr(error, "context", None)
            known = [*self._known_words(), *(options.flags if options else ())]
            text = f"erreur : {translate_error(str(error), known)}.\n{ADVICE}"
            raise Exit(program.rewrite_commands(text), code=code) from None


class CitadelleProgram(InvokeProgram):
    """The installed command. It has its own `--list` and `--version`; scripts parse Invoke's."""

    typed = "citadelle"

    def print_version(self) -> None:
        """Show the project's version."""
        print(self.typed, release.current())

    def list_flat(self) -> None:
        """Print the commands by topic."""
        usage.print_commands(self.collection, self.list_root or "")


def _is_output_closed() -> bool:
    """Tell whether the reader of standard output has gone, and not that of another pipe."""
    poller = select.poll()
    poller.register(sys.stdout, select.POLLERR | select.POLLHUP)
    return bool(poller.poll(0))


def translate_error(message: str, known: Iterable[str]) -> str:
    """Translate a parser error into French, and suggest the closest known word."""
    for pattern, words in PARSER_ERRORS.items():
        if found := re.fullmatch(pattern, message):
            close = difflib.get_close_matches(found[1], list(known), n=1)
            hint = f" (voulez-vous dire {close[0]} ?)" if close and close[0] != found[1] else ""
            return words.format(*found.groups(), hint=hint)
    return f"ligne de commande incomprise ({message})"


def main() -> None:
    """Run `citadelle`."""
    CitadelleProgram(binary_names=[CitadelleProgram.typed], loader_class=ProjectLoader).run()


if __name__ == "__main__":
    if INSTALLED:
        main()
    else:
        # Mirror invoke/main.py, to keep the same options and shell completion.
        names = ["invoke", "inv"]
        InvokeProgram(__version__, name="Invoke", binary="inv[oke]", binary_names=names).run()
