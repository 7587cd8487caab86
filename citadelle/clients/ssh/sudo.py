"""Run commands as root on a server, and ask for sudo's password when it needs one."""

from __future__ import annotations

import base64
import shlex
import subprocess
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from citadelle.base import call_log, shell
from citadelle.base.errors import CitadelleError
from citadelle.clients.ssh.connection import CONNECTION_FAILED, UnreachableError, command_line, run
from citadelle.model.topology.inventory import Machine

# The password is sent only once terminal echo is off, and never appears on a command line.
SUDO_READY = "citadelle-sudo"
SUDO_SCRIPT = shell.load(__file__, "sudo.sh", sudo_ready=SUDO_READY)
# Under sudo's noexec option, the shell starts but cannot run any other program.
SUDO_TRIAL = "env true || { printf citadelle-%s noexec; exit 1; }"
VISUDO = "« visudo -f /etc/sudoers.d/zz-citadelle »"
# This maps sudo's messages to advice for the operator.
SUDO_ADVICE = {
    "citadelle-noexec": "sudo y interdit de lancer d'autres programmes (noexec). Avec "
    f"{VISUDO}, écrivez « Defaults:{{account}} !noexec »",
    "incorrect password": "sudo refuse ce mot de passe",
    "PTY allocation": "sudo y exige un terminal, que sshd refuse. Avec "
    f"{VISUDO}, écrivez « Defaults:{{account}} !requiretty »",
    "": f"sudo refuse ({{said}}). Avec {VISUDO}, écrivez « {{account}} ALL=(root) ALL »",
}


@dataclass(frozen=True)
class Sudo:
    """The way to use sudo on one server: with or without a terminal and a password."""

    machine: Machine
    terminal: bool = False
    password: str = field(default="", repr=False)

    def run(self, command: str, seconds: float = 60) -> str:
        """Run a POSIX shell command as root and return its output.

        Raises:
            UnreachableError: when the connection is lost or the command times out.
            CitadelleError: when the command fails.
        """
        with call_log.call("SSH", f"{self.machine.name} sudo"):
            return self._run(command, seconds)

    def _run(self, command: str, seconds: float) -> str:
        inner = "sh -c " + shlex.quote(f"exec </dev/null; umask 022; {command}")
        argv = command_line(self.machine, f"set -- {inner}\n{SUDO_SCRIPT}", terminal=self.terminal)
        secret = base64.b64encode(f"{self.password}\n".encode()) if self.password else b""
        pipe, name, before = subprocess.PIPE, self.machine.name, b""
        with subprocess.Popen(argv, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT) as session:
            for before in session.stdout or ():
                if SUDO_READY.encode() in before:
                    break
            try:
                output = session.communicate(secret + b"\n", seconds)[0] or before
            except subprocess.TimeoutExpired:
                session.kill()
                raise UnreachableError(f"{name} : pas de réponse en {seconds:.0f} s.") from None
        message = output.decode(errors="replace").replace("\r", "").replace(SUDO_READY, "").strip()
        if session.returncode:
            kind = UnreachableError if session.returncode == CONNECTION_FAILED else CitadelleError
            reason = message or f"code {session.returncode}"
            raise kind(f"{name} : {reason}")
        return message


def obtain_sudo(machines: Iterable[Machine], ask: Callable[[str], str]) -> dict[Machine, Sudo]:
    """Find how to use sudo on each machine, or raise CitadelleError with the sudoers rule to add.

    A password is reused on another server only if the operator asks for it with an empty answer.
    """
    found, password = {}, ""
    for machine in machines:
        sudo = Sudo(machine)
        if "must have a tty" in (message := _sudo_error(sudo)):
            message = _sudo_error(sudo := replace(sudo, terminal=True))
        if "is required" in message:
            same = " (Entrée : le même)" if password else ""
            password = ask(f"Mot de passe de sudo sur {machine.name}{same} : ") or password
            if not password:
                raise CitadelleError(
                    f"{machine.name} : sudo demande un mot de passe. Relancez sur un terminal, ou "
                    "donnez-le sur l'entrée standard."
                )
            message = _sudo_error(sudo := replace(sudo, password=password))
        if message:
            account = run(machine, "id -un").split()[-1]
            advice = next(text for words, text in SUDO_ADVICE.items() if words in message)
            advice = advice.format(account=account, said=message.removeprefix(f"{machine.name} : "))
            raise CitadelleError(f"{machine.name} : {advice}. Rien n'a été changé.")
        found[machine] = sudo
    return found


def _sudo_error(sudo: Sudo) -> str:
    try:
        sudo.run(SUDO_TRIAL)
    except CitadelleError as error:
        return str(error)
    return ""
