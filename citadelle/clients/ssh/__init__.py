"""Run commands on servers, also as root with sudo, over one shared SSH connection per machine.

Keys, agents, bastions and known hosts are left to OpenSSH (``~/.ssh/config``). One connection per
request would need a signature each time, and would hit sshd's MaxStartups and MaxSessions, as
Compose's ``ssh://`` does (docker/compose#11677).
"""

from citadelle.clients.ssh.connection import (
    GIVE_UP_SECONDS,
    SILENT_SECONDS,
    UnreachableError,
    close,
    command_line,
    forward_loopback,
    forward_socket,
    given_up,
    run,
)
from citadelle.clients.ssh.sudo import Sudo, obtain_sudo

__all__ = [
    "GIVE_UP_SECONDS",
    "SILENT_SECONDS",
    "Sudo",
    "UnreachableError",
    "close",
    "command_line",
    "forward_loopback",
    "forward_socket",
    "given_up",
    "obtain_sudo",
    "run",
]
