"""Tell the pod's packet filter when the HAProxy of its datacentre is frozen and another is not.

The kernel accepts connections for a frozen process, but only HAProxy itself closes one.
config/pgbouncer/nftables.conf.j2 then ends PgBouncer's connections, and redirects the new ones.
"""

from __future__ import annotations

import configparser
import select
import socket
import time
from contextlib import suppress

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


def check(section: configparser.SectionProxy) -> None:
    """Report both ports of the preferred HAProxy if it is silent while the other one answers."""
    ports = [int(port) for port in section["ports"].split()]
    if is_silent(section["own"], ports[0]) and not is_silent(section["other"], ports[0]):
        with socket.socket(type=socket.SOCK_DGRAM) as report:
            for port in ports:
                report.sendto(b"", (FILTER, port))


def main() -> None:
    """Check for ever, whenever the pooler prefers one HAProxy."""
    while True:
        with suppress(OSError):  # the filter itself deals with a dead HAProxy
            file = configparser.RawConfigParser()
            file.read_string(CONFIGURATION.read_text(encoding="utf-8"))
            if "balancer" in file:
                check(file["balancer"])
        time.sleep(PERIOD_SECONDS)


if __name__ == "__main__":
    main()
