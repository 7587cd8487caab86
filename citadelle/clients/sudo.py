"""Commands as root on a server whose sudo may want a password, a terminal, or both."""

from __future__ import annotations

import base64
import shlex
import subprocess
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from citadelle.base.errors import CitadelleError
from citadelle.clients import ssh
from citadelle.model.topology.machine import Machine

# The password is sent once the terminal no longer echoes, and is in no command line.
READY = "citadelle-sudo"
SCRIPT = f"""
stty -echo 2>/dev/null; echo {READY}; read -r secret
export LC_ALL=C
[ "$(id -u)" != 0 ] || exec {{command}}
[ -n "$secret" ] || exec sudo -n {{command}}
echo "$secret" | base64 -d | sudo -S -p '' {{command}}
"""
# Under « noexec », the shell starts and can start nothing.
TRIAL = "env true || { printf citadelle-%s noexec; exit 1; }"
RULES = "« visudo -f /etc/sudoers.d/zz-citadelle »"
# What sudo says, and what to do about it.
ADVICE = {
    "citadelle-noexec": "sudo y interdit de lancer d'autres programmes (noexec). Avec "
    f"{RULES}, écrivez « Defaults:{{account}} !noexec »",
    "incorrect password": "sudo refuse ce mot de passe",
    "PTY allocation": "sudo y exige un terminal, que sshd refuse. Avec "
    f"{RULES}, écrivez « Defaults:{{account}} !requiretty »",
    "": f"sudo refuse ({{said}}). Avec {RULES}, écrivez « {{account}} ALL=(root) ALL »",
}


@dataclass(frozen=True)
class Sudo:
    """What one server's sudo wants."""

    machine: Machine
    terminal: bool = False
    password: str = field(default="", repr=False)

    def run(self, command: str, seconds: float = 60) -> str:
        """Run a command line of POSIX's shell as root, and return what it says.

        Raises:
            UnreachableError: when the connection ends first, or the time.
            CitadelleError: when it fails.
        """
        inner = f"sh -c {shlex.quote(f'exec </dev/null; umask 022; {command}')}"
        line = ssh.line(self.machine, SCRIPT.format(command=inner), terminal=self.terminal)
        secret = base64.b64encode(f"{self.password}\n".encode()) if self.password else b""
        pipe, name, before = subprocess.PIPE, self.machine.name, b""
        with subprocess.Popen(line, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT) as session:
            for before in session.stdout or ():
                if READY.encode() in before:
                    break
            try:
                output = session.communicate(secret + b"\n", seconds)[0] or before
            except subprocess.TimeoutExpired:
                session.kill()
                raise ssh.UnreachableError(f"{name} : pas de réponse en {seconds:.0f} s.") from None
        said = output.decode(errors="replace").replace("\r", "").replace(READY, "").strip()
        if session.returncode:
            kind = ssh.UnreachableError if session.returncode == ssh.LOST else CitadelleError
            raise kind(f"{name} : {said or f'code {session.returncode}'}")
        return said


def obtain(machines: Iterable[Machine], ask: Callable[[str], str]) -> dict[Machine, Sudo]:
    """Return how to be root on each; CitadelleError, with the rule to write, where one cannot.

    A password goes to another server only if the operator says so, by an empty answer.
    """
    found, password = {}, ""
    for machine in machines:
        sudo = Sudo(machine)
        if "must have a tty" in (said := _refusal(sudo)):
            said = _refusal(sudo := replace(sudo, terminal=True))
        if "is required" in said:
            same = " (Entrée : le même)" if password else ""
            password = ask(f"Mot de passe de sudo sur {machine.name}{same} : ") or password
            if not password:
                raise CitadelleError(
                    f"{machine.name} : sudo demande un mot de passe. Relancez sur un terminal, ou "
                    "donnez-le sur l'entrée standard."
                )
            said = _refusal(sudo := replace(sudo, password=password))
        if said:
            account = ssh.run(machine, "id -un").split()[-1]
            advice = next(text for words, text in ADVICE.items() if words in said)
            advice = advice.format(account=account, said=said.removeprefix(f"{machine.name} : "))
            raise CitadelleError(f"{machine.name} : {advice}. Rien n'a été changé.")
        found[machine] = sudo
    return found


def _refusal(sudo: Sudo) -> str:
    try:
        sudo.run(TRIAL)
    except CitadelleError as error:
        return str(error)
    return ""
