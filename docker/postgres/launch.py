#!/opt/patroni/bin/python3 -I
"""Start postgres with the parameters of patroni.yml pinned on its command line.

The command line overrides every file (PostgreSQL manual, 19.1), so a line injected into a file
cannot choose a command, a library or a listener. This script is installed as ``postgres`` where
Patroni, pg_ctl and pg_rewind look for it; Debian's binary is beside it.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

from citadelle.shared.data_paths import WAL_DISK
from citadelle.shared.ldap import LDAP_CONFIGURATION, RELAY_DOMAIN

PROGRAM = f"{sys.argv[0]}.distrib"
CONFIGURATION = Path("/etc/citadelle/patroni.yml")
GOVERNOR = "/usr/local/lib/citadelle/postgres/governor.py"
# This program moves the WAL to its disk.
DISKS = "/usr/local/lib/citadelle/postgres/disks.py"
# What must stay the first argument (PostgreSQL, main.c): a mode, or a question.
MODE = re.compile(r"--[a-z-]+|-V|-\?")
# Answered without a server.
QUESTIONS = frozenset({"-V", "--version", "-?", "--help", "--describe-config"})
# Only initdb passes these. It gets no pinned parameters: no file can have been tampered with yet,
# and its thousands of statements would be logged.
INITDB = frozenset({"--boot", "--check", "-O"})
# Any other library may be absent: patroni.yml names a new one before the container has its image.
# `invoke up` reads back what each node has loaded.
REQUIRED = frozenset({"pg_stat_statements", "pgaudit", "announce"})
# These serve LDAP, if it is ever configured: libldap's settings, read at each login, and a search
# domain under which the engine resolves the server's name to the relay.
DIRECTORY = {
    "LDAPCONF": f"/etc/citadelle/{LDAP_CONFIGURATION}",
    "LOCALDOMAIN": RELAY_DOMAIN,
    "RES_OPTIONS": "ndots:15",
}


def pinned(arguments: list[str], parameters: dict[str, object]) -> list[str]:
    """Insert the parameters before the caller's arguments, which may override them."""
    first = 1 if arguments and MODE.fullmatch(arguments[0]) else 0
    pins = [word for name, value in parameters.items() for word in ("-c", f"{name}={value}")]
    return [*arguments[:first], *pins, *arguments[first:]]


def loadable(parameters: dict[str, object], folder: Path) -> dict[str, object]:
    """Return the parameters without the optional libraries that the image lacks."""
    names = str(parameters["shared_preload_libraries"]).split(",")
    kept = (name for name in names if name in REQUIRED or (folder / f"{name}.so").exists())
    return parameters | {"shared_preload_libraries": ",".join(kept)}


def remove_garbled_lock(file: Path) -> None:
    """Remove a postmaster.pid that names no process, as a power cut leaves it.

    PostgreSQL refuses to start on such a file. A running server always has its number there.
    """
    with suppress(OSError):
        if not re.match(rb"-?\d+\n", file.read_bytes()):
            file.unlink()


def start_detached(pipe: Any, command: list[str], env: dict[str, str]) -> None:  # noqa: ANN401  # a Pipe
    """Replace Patroni's ``pg_ctl_start``, whose new process spends seconds importing Patroni.

    Patroni allows the start, then acknowledges the PID. A server that it has not acknowledged is
    killed, since it would outlive Patroni's shutdown.
    """
    with pipe:
        if not pipe.recv():
            return
        server = subprocess.Popen(command, env=env, start_new_session=True)
        try:
            pipe.send(server.pid)
            pipe.recv()
        except (EOFError, OSError):
            server.kill()
            server.wait()
            return
    status = Path(command[command.index("-D") + 1], "postmaster.pid")
    for _ in range(40):  # after these two seconds, Patroni looks only once a second
        with suppress(OSError):
            if server.poll() or re.match(rb"(?s)%d\n.*\nready" % server.pid, status.read_bytes()):
                return
        time.sleep(0.05)


def main(arguments: list[str]) -> None:
    """Replace this process with PostgreSQL."""
    # Without a node's files, as in the tools container, it is a plain PostgreSQL: Patroni would not
    # even start without them.
    ours = CONFIGURATION.exists()
    if ours and arguments and not (QUESTIONS | INITDB) & {*arguments}:
        import yaml  # noqa: PLC0415  # a question is answered without it

        loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
        postgresql = yaml.load(CONFIGURATION.read_bytes(), loader)["postgresql"]  # noqa: S506  # safe
        libraries = Path(PROGRAM).resolve().parents[1] / "lib"
        arguments = pinned(arguments, loadable(postgresql["parameters"], libraries))
        os.environ.update(DIRECTORY)
        if "-C" not in arguments:
            remove_garbled_lock(Path(postgresql["data_dir"], "postmaster.pid"))
        if "-C" not in arguments and Path(WAL_DISK).exists():
            # If it fails, the WAL stays whole among the data, and the audit says so (CT-23).
            subprocess.run(("/usr/bin/python3", "-I", DISKS), check=False)
        if "--single" not in arguments and "-C" not in arguments:
            _govern(postgresql)
            # Only transaction pools need it (docker/extension/preload, TRANSACTION_POOLING).
            if os.environ.get("READ_HOOK") != "off":
                os.environ["LD_PRELOAD"] = str(libraries / "read_hook.so")
    os.execv(PROGRAM, [sys.argv[0], *arguments])  # noqa: S606  # the same process: Patroni knows its number


def _govern(postgresql: dict[str, dict[str, dict[str, str]]]) -> None:
    """Start the governor detached, since PostgreSQL would take a child's exit for a crash.

    A shell loop restarts it for as long as this process, which becomes PostgreSQL, exists.
    """
    user = postgresql["authentication"]["superuser"]["username"]
    port = str(postgresql["listen"]).rpartition(":")[2]
    again = f'while [ -d "/proc/$1" ]; do /usr/bin/python3 -IS {GOVERNOR} "$@"; sleep 1; done'
    argv = ("setsid", "--fork", "sh", "-c", again, "governor", str(os.getpid()), user, port)
    subprocess.run(argv, check=True)


if __name__ == "__main__":
    main(sys.argv[1:])
