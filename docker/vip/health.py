"""Tell keepalived whether the local HAProxy and PgBouncer answer; it needs no capability.

    health.py PID

Process 1 of its container: it passes SIGTERM on to holder.py (PID), and ends with it.
Whether there is a primary is not asked: during a failover every machine would give the address up,
and cut the clients that PgBouncer keeps waiting.
"""

from __future__ import annotations

import configparser
import errno
import os
import signal
import socket
import sys
import time
from pathlib import Path

SETTINGS = "/etc/citadelle/vip.ini"
HEALTH = Path("/run/keepalived/health")
ROUND_SECONDS, ANSWER_SECONDS = 0.25, 1.0
# A service must fail for this long: a busy one may miss a check, and moving the address cuts every
# session.
GRACE_SECONDS = 2.0


def answers(place: str) -> bool:
    """Tell whether a service accepts a connection and closes it, which neither service logs.

    A frozen service fails this check: only its kernel accepts the connection.
    """
    host, _, port = place.partition(":")
    try:
        with socket.create_connection((host, int(port)), ANSWER_SECONDS) as link:
            link.shutdown(socket.SHUT_WR)
            link.recv(1)
    except OSError as error:
        # The service reset the connection, before or after our shutdown.
        return error.errno in (errno.ECONNRESET, errno.ENOTCONN, errno.EPIPE)
    return True


def tell(*, healthy: bool) -> None:
    """Replace the file that keepalived tracks."""
    new = HEALTH.with_suffix(".new")
    new.write_text("0\n" if healthy else "1\n")
    new.replace(HEALTH)


def main(holder: int) -> int:
    """Check until holder.py ends; return its exit code."""
    signal.signal(signal.SIGTERM, lambda *_: os.kill(holder, signal.SIGTERM))
    settings = configparser.ConfigParser()
    settings.read(SETTINGS, encoding="utf-8")
    checks = dict(settings["checks"])
    # A failure is dated from when it is first seen, so a delay of this process does not count.
    since = dict.fromkeys(checks, float("-inf"))
    told: list[str] | None = None
    while not (ended := os.waitpid(holder, os.WNOHANG))[0]:
        failed = [name for name, place in checks.items() if not answers(place)]
        now = time.monotonic()
        since = {name: since.get(name, now) for name in failed}
        if (silent := [name for name in failed if now - since[name] >= GRACE_SECONDS]) != told:
            tell(healthy=not silent)
            said = f"sans réponse : {', '.join(silent)}" if silent else "les entrées répondent"
            sys.stderr.write(f"{said}\n")
            told = silent
        time.sleep(ROUND_SECONDS)
    return os.waitstatus_to_exitcode(ended[1])


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1])))
