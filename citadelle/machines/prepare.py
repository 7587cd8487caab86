"""Install what a server needs to host nodes, by running scripts/install_local_tools.sh on it."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import ROOT
from citadelle.clients import engine, ssh
from citadelle.clients.ssh import Sudo, tunnel
from citadelle.model.topology.inventory import Machine

SCRIPTS, SCRIPT = ROOT / "scripts", "install_local_tools.sh"
NOTHING = "Rien à faire"
# This allows for a slow mirror and for the engine to start.
INSTALL_SECONDS = 1800


def plans(machines: list[Machine]) -> dict[Machine, str]:
    """Return the script's dry-run output for each machine that lacks something."""

    def plan(machine: Machine) -> str:
        with _uploaded(machine) as command:
            return ssh.run(machine, f"{command} --dry-run").strip()

    return {one: text for one, text in engine.each(machines, plan).items() if NOTHING not in text}


def install(roots: Mapping[Machine, Sudo], steps: Steps) -> None:
    """Install on all machines in parallel. Raise CitadelleError if something is still missing."""

    def run(machine: Machine) -> None:
        with _uploaded(machine) as command:
            roots[machine].run(f"{command} --yes", INSTALL_SECONDS)
        tunnel.close(machine)

    with steps.step(f"Installation sur {', '.join(machine.name for machine in roots)}"):
        engine.each(roots, run)
        unfinished = plans([*roots])
        # The operator now adds the account to the docker group, which only a new login sees.
        engine.each(roots, tunnel.close)
        if unfinished:
            machine, left = next(iter(unfinished.items()))
            raise CitadelleError(f"{machine.name} : pas fini (« journalctl -b » là-bas).\n{left}")


@contextmanager
def _uploaded(machine: Machine) -> Iterator[str]:
    """Copy the scripts to a private folder on a machine, and yield the command that runs them."""
    lines = ["set -e", "folder=$(mktemp -d)", 'cd "$folder"', "mkdir -p scripts/server"]
    for path in (SCRIPTS / SCRIPT, *SCRIPTS.glob("server/*")):
        lines.append(f"printf %s {shlex.quote(path.read_text('utf-8'))} > {path.relative_to(ROOT)}")
    output = ssh.run(machine, "sh", stdin="\n".join([*lines, "pwd"]).encode())
    folder = shlex.quote(output.splitlines()[-1])
    engine_option = f"--{machine.engine}" if machine.engine else ""
    try:
        yield f"bash {folder}/scripts/{SCRIPT} --server {engine_option}"
    finally:
        with ignoring(ssh.UnreachableError):
            ssh.run(machine, f"rm -r {folder}/scripts && rmdir {folder}")
