"""Tell whether the link to another node carries small packets and drops the large ones.

`invoke status` runs this program. Only the peer's kernel has to acknowledge what is sent, so the
answer does not depend on its PostgreSQL, which may be frozen.
"""

from __future__ import annotations

import fcntl
import socket
import struct
import sys
import termios
import time

# This outlasts three retransmissions, so that a link which loses some packets does not qualify.
WAIT_SECONDS, POLL_SECONDS = 2.0, 0.02
# PostgreSQL takes this for the start of a startup packet, and waits for the rest.
HEADER = struct.pack("!I", 10000)
FULL_PACKETS = bytes(9000)


def _is_acknowledged(link: socket.socket, data: bytes) -> bool:
    link.sendall(data)
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        unacknowledged = fcntl.ioctl(link, termios.TIOCOUTQ, bytes(4))
        if not any(unacknowledged):
            return True
        time.sleep(POLL_SECONDS)
    return False


def drops_large_packets(host: str, port: int) -> bool:
    """Send a few bytes, then full packets, then a few bytes again on a new connection."""
    try:
        with socket.create_connection((host, port), WAIT_SECONDS) as link:
            if not _is_acknowledged(link, HEADER) or _is_acknowledged(link, FULL_PACKETS):
                return False
        with socket.create_connection((host, port), WAIT_SECONDS) as link:
            return _is_acknowledged(link, HEADER)
    except OSError:  # the link is down, or the peer does not listen
        return False


if __name__ == "__main__":
    sys.stdout.write(str(drops_large_packets(sys.argv[1], int(sys.argv[2]))))
