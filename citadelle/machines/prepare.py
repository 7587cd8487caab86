"""What a machine lacks to carry nodes, installed there by the script that installs it here."""

from __future__ import annotations

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import ROOT
from citadelle.clients import engine, ssh
from citadelle.model.located import Machine

SCRIPT = ROOT / "scripts" / "install_local_tools.sh"
# The script comes on standard input, so that only a file of its own remains to be removed.
RUN = """
set -eu
script=$(mktemp)
trap 'rm -f "$script"' EXIT
cat > "$script"
[ "$(id -u)" = 0 ] || root="sudo -n"
"""
PLAN = RUN + 'bash "$script" --server --dry-run'
INSTALL = RUN + '${root:-} bash "$script" --server --yes </dev/null'
NOTHING = "Rien à faire"
# A slow mirror, and an engine that starts.
INSTALL_SECONDS = 1800


def plans(machines: list[Machine]) -> dict[Machine, str]:
    """Return what would be done on each machine that lacks something, as the script says it."""
    said = engine.each(machines, lambda one: ssh.run(one, PLAN, stdin=SCRIPT.read_bytes()))
    return {machine: text.strip() for machine, text in said.items() if NOTHING not in text}


def install(machines: list[Machine], steps: Steps) -> None:
    """Do it, on all at once."""
    where = ", ".join(machine.name for machine in machines)
    with steps.step(f"Installation sur {where}"):
        engine.each(machines, _install)


def _install(machine: Machine) -> None:
    try:
        ssh.run(machine, INSTALL, stdin=SCRIPT.read_bytes(), seconds=INSTALL_SECONDS)
    except CitadelleError as error:
        if "sudo:" not in str(error):
            raise
        raise CitadelleError(
            f"{machine.name} : « sudo » y demande un mot de passe. Copiez-y {SCRIPT.name}, et "
            f"lancez « sudo bash {SCRIPT.name} --server »."
        ) from None
