"""Tell the pod's packet filter when the HAProxy that it prefers is frozen and another is not.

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
from ipaddress import IPv4Address

from pgbouncer import lost_sessions
from pgbouncer.console import CONFIGURATION

# Together these stay below tcp_keepidle (pgbouncer.ini), whose probe ends a waiting connection.
PERIOD_SECONDS, STEP_SECONDS, STEPS = 1.0, 0.5, 5
# The filter does not redirect packets of this priority.
PRIORITY = 5
# It reads the datagrams sent to this address for the first HAProxy, and to the next for the second.
FILTER = IPv4Address("127.0.0.2")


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


def frozen_ranks(addresses: list[str], port: int) -> set[int]:
    """Return the ranks of the silent HAProxys before the first that answers; none if none does."""
    silent: set[int] = set()
    for rank, address in enumerate(addresses):
        with suppress(OSError):  # the filter itself deals with a dead HAProxy
            if not is_silent(address, port):
                return silent
            silent.add(rank)
    return set()


def report_frozen(section: configparser.SectionProxy) -> set[int]:
    """Report each frozen HAProxy to the filter, and return their ranks."""
    ports = [int(port) for port in section["ports"].split()]
    frozen = frozen_ranks(section["addresses"].split(), ports[0])
    with socket.socket(type=socket.SOCK_DGRAM) as report:
        for rank in frozen:
            for port in ports:
                report.sendto(b"", (str(FILTER + rank), port))
    return frozen


def main() -> None:
    """Check for ever, whenever the pooler has several HAProxys."""
    frozen: set[int] = set()
    while True:
        already_frozen, frozen = frozen, set()
        with suppress(OSError):  # files are being delivered
            file = configparser.RawConfigParser()
            file.read_string(CONFIGURATION.read_text(encoding="utf-8"))
            if "balancers" in file:
                frozen = report_frozen(file["balancers"])
        if frozen - already_frozen:
            # Its queries may wait for a primary, while the report must be renewed on time.
            threading.Thread(target=lost_sessions.end_all, args=[file["pools"]["port"]]).start()
        time.sleep(PERIOD_SECONDS)


if __name__ == "__main__":
    main()
