"""Forward over TLS the cancel requests that PgBouncer sends in clear text.

The pod's packet filter (config/pgbouncer/nftables.conf.j2) stops each one, and logs it here with
the names of the servers that may have the session. This is also the pod's first process, which
holds its network: whatever becomes of a request happens in a process of its own.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import socket
import ssl
import struct
import sys
import time
from collections.abc import Iterator
from threading import Thread
from typing import NamedTuple

# The group of the filter's rules.
GROUP = 1
# linux/netfilter/nfnetlink_log.h: what binds a socket to a group, and two attributes of a message.
NETLINK_NETFILTER, CONFIG, COMMAND, BIND = 12, 0x401, 1, 1
PAYLOAD, PREFIX = 9, 10
REQUEST, ACKNOWLEDGE = 1, 4
# linux/capability.h: version 3, this process; then no capability at all.
NO_CAPABILITY = struct.pack("=Ii", 0x20080522, 0), bytes(24)
# This is enough for a packet's headers and its netlink attributes.
MESSAGE_BYTES = 4096
REQUEST_BYTES = 16
# The timeout for an unreachable server is short, because PgBouncer's client is waiting too.
SECONDS = 3.0
# A fork is retried after this delay when the pod has reached its process limit.
FORK_SECONDS = 0.05


class Request(NamedTuple):
    """A cancel request, PgBouncer's port, where it was going, and the servers that may know it."""

    data: bytes
    port: int
    to: tuple[str, int]
    servers: list[str]


def main() -> None:
    """Forward the requests that the filter logs, for ever; the CA comes on standard input."""
    tls = ssl.create_default_context(cadata=sys.stdin.read())
    tls.minimum_version = ssl.TLSVersion.TLSv1_3
    # PostgreSQL 17 requires ALPN when TLS starts directly (`sslnegotiation=direct`).
    tls.set_alpn_protocols(["postgresql"])
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps the children
    forward(read(next_message(listen())), tls)


def listen() -> socket.socket:
    """Return the filter's log; binding it takes NET_ADMIN, which is then given up."""
    log = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
    head = struct.pack("=IHHII", 28, CONFIG, REQUEST | ACKNOWLEDGE, 0, 0)
    log.send(head + struct.pack("=HHHHB3x", 0, socket.htons(GROUP), 5, COMMAND, BIND))
    (error,) = struct.unpack_from("=i", log.recv(MESSAGE_BYTES), 16)
    if error or ctypes.CDLL(None).capset(*NO_CAPABILITY):
        raise OSError(-error, "journal du filtre de paquets")
    return log


def next_message(log: socket.socket) -> bytes:
    """Fork for each logged message, and return it in the child; the parent never returns."""
    while True:
        # The log may overflow; PgBouncer then times out the lost requests.
        with contextlib.suppress(OSError):
            message = log.recv(MESSAGE_BYTES)
            if _fork() == 0:
                return message


def _fork() -> int:
    """Fork, waiting if `pids_limit` is reached; the kernel queues new messages meanwhile."""
    while True:
        with contextlib.suppress(OSError):
            return os.fork()
        time.sleep(FORK_SECONDS)


def read(message: bytes) -> Request:
    """Return the request that a message holds, with the IPv4 and TCP headers before it."""
    found = dict(_attributes(message))
    packet = found[PAYLOAD]
    segment = packet[4 * (packet[0] & 0x0F) :]
    port, target = struct.unpack_from("!HH", segment)
    data = segment[4 * (segment[12] >> 4) :][:REQUEST_BYTES]
    servers = found[PREFIX].rstrip(b"\0").decode().split()
    return Request(data, port, (socket.inet_ntoa(packet[16:20]), target), servers)


def _attributes(message: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield what a netlink message holds: size and kind first, each on a multiple of 4 bytes."""
    (end,), at = struct.unpack_from("=I", message), 20
    while at < end:
        size, kind = struct.unpack_from("=HH", message, at)
        yield kind, message[at + 4 : at + size]
        at += (size + 3) & ~3


def forward(request: Request, tls: ssl.SSLContext) -> None:
    """Send the request to each server, then let the filter end PgBouncer's own connection.

    If it ended earlier, PgBouncer could reuse the session and another client would be cancelled.
    """
    senders = []
    for server in request.servers:
        sender = Thread(target=send, args=(request, server, tls))
        try:
            sender.start()
            senders.append(sender)
        except RuntimeError:  # no thread left
            send(request, server, tls)
    for sender in senders:
        sender.join()
    # An empty datagram to PgBouncer's port, where nobody listens: the filter sees it pass.
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as done:
        done.sendto(b"", ("127.0.0.1", request.port))


def send(request: Request, server: str, tls: ssl.SSLContext) -> None:
    """Send the request to a server whose name is verified, and wait for it to close."""
    try:
        with (
            socket.create_connection(request.to, SECONDS) as plain,
            tls.wrap_socket(plain, server_hostname=server) as connection,
        ):
            connection.sendall(request.data)
            connection.recv(1)
    except OSError as error:
        print(f"Annulation vers {server} : {error}", file=sys.stderr)


if __name__ == "__main__":
    main()
