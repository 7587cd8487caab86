"""Open one shared SSH connection for each machine, and run commands and forwards over it."""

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

from citadelle.base import call_log, files, unix_sockets
from citadelle.base.errors import CitadelleError
from citadelle.model.topology.inventory import Machine

# A machine behind a bastion answers in about 1 s. ServerAlive detects a dead one in 10 s.
CONNECT_SECONDS = 5
# This exceeds the longest wait that the options below allow.
GIVE_UP_SECONDS = 30
OPTIONS = (
    # Several machines are contacted at once, so a prompt could not be attributed to one.
    "BatchMode=yes",
    # A server that impersonated the machine would receive every secret.
    "StrictHostKeyChecking=yes",
    f"ConnectTimeout={CONNECT_SECONDS}",
    "ServerAliveInterval=5",
    "ServerAliveCountMax=2",
    # The forwardings in the operator's own config are not needed, and their ports may be in use.
    "ClearAllForwardings=yes",
    # The next command reuses the connection, so a hardware key is not touched each time.
    "ControlPersist=10m",
)
# The certificates' timer names its own key here, because it cannot type an operator's passphrase.
KEY_VARIABLE = "CITADELLE_SSH_KEY"
# A failure is cached for this long. Otherwise `status` would wait once per node of the machine.
SILENT_SECONDS = 5
# ssh exits with this code when the connection itself fails.
CONNECTION_FAILED = 255
# This maps OpenSSH's messages (always in English) to advice for the operator.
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
    """A machine cannot be reached, which does not prove that it is down."""


_recent_failures: dict[Machine, tuple[float, UnreachableError]] = {}
# The running command does without these machines; each has the reason.
given_up: dict[Machine, str] = {}


def forward_socket(machine: Machine, target: str) -> Path:
    """Forward a local Unix socket to a target on the machine: a socket path, or address:port."""
    control = _connected(machine)
    local = control.with_name(f"{zlib.crc32(target.encode()):08x}")
    if not local.exists():
        with _locked(control):
            if not local.exists():
                # Without -F none, the forwardings in the operator's own config would be added too.
                forwarding = f"-L{local}:{target}"
                _ssh(machine, "-Fnone", f"-S{control}", "-Oforward", forwarding, "--", machine.ssh)
    return local


def forward_loopback(machine: Machine, address: str, port: int) -> str:
    """Forward ``port`` of a loopback address to a remote address, and return the local address.

    This is for libpq, which does not use TLS over a Unix socket.
    """
    control = _connected(machine)
    number = zlib.crc32(f"{machine.ssh} {address}:{port}".encode())
    # Any address of 127.0.0.0/8 works, but 127.0.0.1 is avoided because other programs use it.
    local = IPv4Address(0x7F010000 | number & 0xFFFFFF)
    forwarding = f"-L{local}:{port}:{address}:{port}"
    # Repeating the request is harmless: OpenSSH recognizes a forwarding that already exists.
    _ssh(machine, "-Fnone", f"-S{control}", "-Oforward", forwarding, "--", machine.ssh)
    return str(local)


def close(machine: Machine) -> None:
    """Close the shared connection, if any, so that the next gets the account's current groups."""
    if _listens(control := _control(machine)):
        _ssh(machine, "-Fnone", f"-S{control}", "-Oexit", "--", machine.ssh)


def run(machine: Machine, command: str, *, stdin: bytes = b"", seconds: float = 60) -> str:
    """Run a POSIX shell command on a machine, local or remote, and return its output.

    Raises:
        UnreachableError: when the machine does not answer in time.
        CitadelleError: when the command fails, with its error output.
    """
    with call_log.call("SSH", f"{machine.name} commande"):
        argv = command_line(machine, command)
        try:
            done = subprocess.run(
                argv, input=stdin, capture_output=True, timeout=seconds, check=False
            )
        except subprocess.TimeoutExpired:
            raise UnreachableError(f"{machine.name} : pas de réponse en {seconds:.0f} s.") from None
        output = (done.stderr or done.stdout).decode(errors="replace").strip()
        if done.returncode == CONNECTION_FAILED:
            raise UnreachableError(f"{machine.name} : {_advice(machine, output)}")
        if done.returncode:
            reason = output or f"code {done.returncode}"
            raise CitadelleError(f"{machine.name} : {reason}")
    return done.stdout.decode(errors="replace")


def command_line(machine: Machine, command: str, *, terminal: bool = False) -> list[str]:
    """Return the arguments that run a POSIX shell command on a machine."""
    if not machine.ssh:
        return ["sh", "-c", command]
    # The account's login shell may not be a POSIX shell.
    inside = f"sh -c {shlex.quote(command)}"
    options = [*_options(), *(("-tt", "-oLogLevel=ERROR") if terminal else ("-T",))]
    return [_client(), f"-S{_connected(machine)}", *options, "--", machine.ssh, inside]


def _connected(machine: Machine) -> Path:
    """Return the control socket of the machine's connection, opening the connection if needed."""
    if machine in given_up:
        raise UnreachableError(given_up[machine])
    control = _control(machine)
    if not _listens(control):
        with _locked(control):
            if not _listens(control):
                # This also removes the sockets that a dead connection had forwarded.
                shutil.rmtree(control.parent, ignore_errors=True)
                control.parent.mkdir()
                _open(machine, control)
    return control


def _open(machine: Machine, control: Path) -> None:
    since, refused = _recent_failures.get(machine, (0, None))
    if refused and time.monotonic() - since < SILENT_SECONDS:
        raise refused
    try:
        _ssh(machine, "-MNf", f"-S{control}", *_options(), "--", machine.ssh)
    except UnreachableError as error:
        _recent_failures[machine] = time.monotonic(), error
        raise


def _control(machine: Machine) -> Path:
    """Return the path of the control socket. Forwarded sockets go in the same folder."""
    return _folder() / hashlib.sha256(machine.ssh.encode()).hexdigest()[:16] / "ssh"


def _locked(control: Path) -> AbstractContextManager[None]:
    """Lock a connection, so that no other thread or process sets it up at the same time."""
    return files.locked(control.parent.with_suffix(".lock"), "connexion SSH", wait=True)


def _ssh(machine: Machine, *argv: str) -> None:
    """Run ``ssh`` with stderr in a file, since a background master would keep a pipe open."""
    with call_log.call("SSH", f"{machine.name} connexion"), tempfile.TemporaryFile() as errors:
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


def _advice(machine: Machine, output: str) -> str:
    for words, advice in ADVICE.items():
        if words in output:
            return advice.format(ssh=machine.ssh)
    last = output.strip().rpartition("\n")[2].strip()
    return f"ne répond pas ({last or 'pas à temps'}). Essayez « ssh {machine.ssh} »."


def _options() -> list[str]:
    options = [f"-o{option}" for option in OPTIONS]
    if key := os.environ.get(KEY_VARIABLE):
        options += ["-i", key]
    return options


def _client() -> str:
    path = shutil.which("ssh")
    if path is None:
        raise CitadelleError("ssh introuvable : installez openssh-client (openssh-clients, RHEL).")
    return path


def _folder() -> Path:
    """Return a folder private to this account, because its sockets give root on the servers."""
    folder = unix_sockets.temporary_folder() / f"citadelle-{os.getuid()}"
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
