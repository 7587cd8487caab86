"""Tell the pod's packet filter when the HAProxy of its datacentre is frozen and another is not.

The kernel accepts connections for a frozen process, but only HAProxy itself closes one.
config/pgbouncer/nftables.conf.j2 then ends PgBouncer's connections, and redirects the new ones.
"""

from __future__ import annotations

import configparser
import select
import socket
import threading
import time
from contextlib import suppress

from pgbouncer import lost_sessions
from pgbouncer.console import CONFIGURATION

# Together these stay below tcp_keepidle (pgbouncer.ini), whose probe ends a waiting connection.
PERIOD_SECONDS, STEP_SECONDS, STEPS = 1.0, 0.5, 5
# The filter does not redirect packets of this priority, and reads datagrams sent to this address.
PRIORITY, FILTER = 5, "127.0.0.2"


def is_silent(address: str, port: int) -> bool:
    """Tell whether HAProxy leaves an empty connection open; raise OSError if it is refused."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_PRIORITY, PRIORITY)
        probe.settimeout(STEPS * STEP_SECONDS)
        try:
            probe.connect((address, port))
        except TimeoutError:
            return True
        probe.shutdown(socket.SHUT_WR)
        # Waiting in steps keeps a suspension of the whole machine from counting as silence.
        return not any(select.select([probe], [], [], STEP_SECONDS)[0] for _ in range(STEPS))


def report_if_frozen(section: configparser.SectionProxy) -> bool:
    """Report the preferred HAProxy if it is silent while the other one answers; say if it was."""
    ports = [int(port) for port in section["ports"].split()]
    if not is_silent(section["own"], ports[0]) or is_silent(section["other"], ports[0]):
        return False
    with socket.socket(type=socket.SOCK_DGRAM) as report:
        for port in ports:
            report.sendto(b"", (FILTER, port))
    return True


def main() -> None:
    """Check for ever, whenever the pooler prefers one HAProxy."""
    is_frozen = False
    while True:
        was_frozen, is_frozen = is_frozen, False
        with suppress(OSError):  # the filter itself deals with a dead HAProxy
            file = configparser.RawConfigParser()
            file.read_string(CONFIGURATION.read_text(encoding="utf-8"))
            is_frozen = "balancer" in file and report_if_frozen(file["balancer"])
        if is_frozen and not was_frozen:
            # Its queries may wait for a primary, while the report must be renewed on time.
            threading.Thread(target=lost_sessions.end_all, args=[file["pools"]["port"]]).start()
        time.sleep(PERIOD_SECONDS)


if __name__ == "__main__":
    main()
