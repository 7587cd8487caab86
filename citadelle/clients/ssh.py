"""One OpenSSH connection a machine, which all that is said to it shares.

Keys, agents, bastions and known hosts are OpenSSH's own business (``~/.ssh/config``). A connection
for each request would ask for a signature each time, and be refused by sshd's MaxStartups and
MaxSessions: Compose's own ``ssh://`` is (docker/compose#11677).
"""

from __future__ import annotations

import hashlib
import os
import shlex
import shutil
import socket
import subprocess
import tempfile
import time
import zlib
from contextlib import AbstractContextManager
from ipaddress import IPv4Address
from pathlib import Path

from citadelle.base import lock
from citadelle.base.errors import CitadelleError
from citadelle.model.topology.machine import Machine

# A machine beyond a bastion answers in one; with ServerAlive, one that has died is noticed in ten.
CONNECT_SECONDS = 5
# Above what the options below let it take.
GIVE_UP_SECONDS = 30
OPTIONS = (
    # Several are reached at once: nobody could tell whose question it is.
    "BatchMode=yes",
    # Whoever answers in the machine's place would get every secret.
    "StrictHostKeyChecking=yes",
    f"ConnectTimeout={CONNECT_SECONDS}",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=2",
    # Those of the operator's own config may be taken by his terminal, and are not asked for.
    "ClearAllForwardings=yes",
    # The next command finds it open; a key on a token is not touched each time.
    "ControlPersist=10m",
)
# One that did not answer is not asked again at once: `status` would wait for each of its nodes.
SILENT_SECONDS = 5
# The exit code of ssh itself, when the connection fails.
LOST = 255
# What OpenSSH says (always in English), and what to do about it.
ADVICE = {
    "IDENTIFICATION HAS CHANGED": "sa clé d'hôte a changé : machine réinstallée, ou quelqu'un "
    "répond à sa place. Comparez sur sa console (ssh-keygen -lf "
    "/etc/ssh/ssh_host_ed25519_key.pub), puis oubliez l'ancienne : « ssh-keygen -R ADRESSE ».",
    "Host key verification failed": "clé d'hôte inconnue. Lancez « ssh {ssh} », comparez "
    "l'empreinte à celle de sa console (ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub), "
    "acceptez-la, puis relancez.",
    "Permission denied": "accès refusé. Chargez votre clé (« ssh-add »), et vérifiez que "
    "« ssh {ssh} » entre sans rien demander.",
    "Could not resolve hostname": "nom inconnu. Corrigez « ssh » dans machines.yml, ou "
    "~/.ssh/config.",
}


class UnreachableError(CitadelleError):
    """Nothing is known of a machine, not even that it is down."""


_silent: dict[Machine, tuple[float, UnreachableError]] = {}


def forwarded(machine: Machine, target: str) -> Path:
    """Return a local socket behind which what listens there answers: a path, or address:port."""
    control = _connected(machine)
    local = control.with_name(f"{zlib.crc32(target.encode()):08x}")
    if not local.exists():
        with _alone(control):
            if not local.exists():
                # -F none: the forwardings of the operator's own config would come along.
                way = f"-L{local}:{target}"
                _ssh(machine, "-Fnone", f"-S{control}", "-Oforward", way, "--", machine.ssh)
    return local


def loopback(machine: Machine, address: str, port: int) -> str:
    """Return an address of this machine's own, at whose port what listens there answers.

    For libpq, which speaks no TLS by a socket without one.
    """
    control = _connected(machine)
    number = zlib.crc32(f"{machine.ssh} {address}:{port}".encode())
    # Any address of 127.0.0.0/8 will do, but for the one that everybody uses.
    local = IPv4Address(0x7F010000 | number & 0xFFFFFF)
    way = f"-L{local}:{port}:{address}:{port}"
    # Once more does no harm: OpenSSH knows what it forwards already.
    _ssh(machine, "-Fnone", f"-S{control}", "-Oforward", way, "--", machine.ssh)
    return str(local)


def close(machine: Machine) -> None:
    """End the connection, if there is one: the next has the rights that the account has then."""
    if _listens(control := _control(machine)):
        _ssh(machine, "-Fnone", f"-S{control}", "-Oexit", "--", machine.ssh)


def run(machine: Machine, command: str, *, stdin: bytes = b"", seconds: float = 60) -> str:
    """Run a command line of POSIX's shell there, and return what it says; here if it is this one.

    Raises:
        UnreachableError: when the machine does not answer, or not in time.
        CitadelleError: when the command fails, with the end of what it said.
    """
    argv = line(machine, command)
    try:
        done = subprocess.run(argv, input=stdin, capture_output=True, timeout=seconds, check=False)
    except subprocess.TimeoutExpired:
        raise UnreachableError(f"{machine.name} : pas de réponse en {seconds:.0f} s.") from None
    said = (done.stderr or done.stdout).decode(errors="replace").strip()
    if done.returncode == LOST:
        raise UnreachableError(f"{machine.name} : {_advice(machine, said)}")
    if done.returncode:
        raise CitadelleError(f"{machine.name} : {said or f'code {done.returncode}'}")
    return done.stdout.decode(errors="replace")


def line(machine: Machine, command: str, *, terminal: bool = False) -> list[str]:
    """Return the arguments that run a command line of POSIX's shell there."""
    if not machine.ssh:
        return ["sh", "-c", command]
    # The account's own shell may be another.
    inside = f"sh -c {shlex.quote(command)}"
    options = [*_options(), *(("-tt", "-oLogLevel=ERROR") if terminal else ("-T",))]
    return [_client(), f"-S{_connected(machine)}", *options, "--", machine.ssh, inside]


def _connected(machine: Machine) -> Path:
    """Return the control socket of the machine's connection, opened if need be."""
    control = _control(machine)
    if not _listens(control):
        with _alone(control):
            if not _listens(control):
                # With what a connection that died had forwarded.
                shutil.rmtree(control.parent, ignore_errors=True)
                control.parent.mkdir()
                _open(machine, control)
    return control


def _open(machine: Machine, control: Path) -> None:
    since, refused = _silent.get(machine, (0, None))
    if refused and time.monotonic() - since < SILENT_SECONDS:
        raise refused
    try:
        _ssh(machine, "-MNf", f"-S{control}", *_options(), "--", machine.ssh)
    except UnreachableError as error:
        _silent[machine] = time.monotonic(), error
        raise


def _control(machine: Machine) -> Path:
    """Return the place of the control socket; what is forwarded lies beside it."""
    return _folder() / hashlib.sha256(machine.ssh.encode()).hexdigest()[:16] / "ssh"


def _alone(control: Path) -> AbstractContextManager[None]:
    """Let no other thread or program open the same at the same time."""
    return lock.held(control.parent.with_suffix(".lock"), "connexion SSH", wait=True)


def _ssh(machine: Machine, *argv: str) -> None:
    """Run ``ssh``; what stays in the background keeps its standard error: a pipe would not end."""
    with tempfile.TemporaryFile() as errors:
        try:
            code = subprocess.run(
                [_client(), *argv],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=errors,
                timeout=GIVE_UP_SECONDS,
                check=False,
            ).returncode
        except subprocess.TimeoutExpired:
            code = -1
        errors.seek(0)
        if code:
            raise UnreachableError(
                f"{machine.name} : {_advice(machine, errors.read().decode(errors='replace'))}"
            )


def _advice(machine: Machine, said: str) -> str:
    for words, advice in ADVICE.items():
        if words in said:
            return advice.format(ssh=machine.ssh)
    last = said.strip().rpartition("\n")[2].strip()
    return f"ne répond pas ({last or 'pas à temps'}). Essayez « ssh {machine.ssh} »."


def _options() -> list[str]:
    return [f"-o{option}" for option in OPTIONS]


def _client() -> str:
    path = shutil.which("ssh")
    if path is None:
        raise CitadelleError("ssh introuvable : installez openssh-client (openssh-clients, RHEL).")
    return path


def _folder() -> Path:
    """Return a folder for this account alone: its sockets make root of whoever opens them."""
    folder = Path(tempfile.gettempdir()) / f"citadelle-{os.getuid()}"
    folder.mkdir(mode=0o700, exist_ok=True)
    found = folder.lstat()
    if (found.st_uid, found.st_mode & 0o170077) != (os.getuid(), 0o040000):
        raise CitadelleError(
            f"{folder} : préparé par un autre, ou ouvert à d'autres. Supprimez-le."
        )
    return folder


def _listens(path: Path) -> bool:
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0
