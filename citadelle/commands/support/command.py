"""Run `invoke doctor --report`: its messages and its exit code."""

from __future__ import annotations

import atexit
import os
import sys

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain, warn
from citadelle.commands.shared import current_cluster, exit_with, handle_errors
from citadelle.commands.support import archive, parts


def run(path: str, *, as_json: bool) -> None:
    """Write the archive, and exit with code 1 if a part is missing."""
    with handle_errors("aucun rapport n'a été écrit"):
        if as_json:
            raise CitadelleError("--report écrit une archive : relancez la commande sans --json.")
        with archive.created(path) as file:
            cluster = current_cluster()
            console.print(f"La lecture du cluster dure {archive.SECONDS} s au plus.")
            report = archive.collect(parts.readers(cluster))
            archive.write(file, report, cluster.settings)
    warn(*(f"{name} manque : {why}" for name, why in report.missing.items()))
    console.print(f"Le rapport est écrit dans {plain(path)} (tar.gz).", soft_wrap=True)
    console.print("Il nomme vos machines, vos bases et vos rôles : relisez-le avant de l'envoyer.")
    if archive.LATE in report.missing.values():
        _exit_at_once()
    if report.missing:
        exit_with(1)


def _exit_at_once() -> None:
    """Exit with code 1. Python's own exit would wait for the thread pools of the late readers."""
    sys.stdout.flush()
    atexit._run_exitfuncs()  # they remove the sockets that lead to the servers
    os._exit(1)
