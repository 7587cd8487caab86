"""Run a bounded flood from a container on one network (standard library only).

The script takes its orders as a JSON argument (see ``tests/security/_flood.py``). It opens
connections, keeps them without ever logging in, and prints what became of them.
"""

import asyncio
import base64
import contextlib
import itertools
import json
import os
import socket
import ssl
import struct
import sys
import threading
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

SSL_REQUEST = struct.pack("!II", 8, 80877103)
# No session has this PID and key.
CANCEL_REQUEST = struct.pack("!IIII", 16, 80877102, 1, 1)
# All connections share one context without the system's authorities. Loading them for each
# connection would keep the script busy for seconds and distort its measurements.
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname, TLS.verify_mode = False, ssl.CERT_NONE
# A shorter connection counts as refused, since a busy listener may be slow to refuse. A longer one
# held a slot, since no listener frees a slot in less than 5 s.
HELD_SECONDS = 4.0
# The interval between two readings of the kernel's connection table.
LOOK_SECONDS = 0.5
# The state of a connection that neither side has closed (include/net/tcp_states.h).
ESTABLISHED = "01"
# The rate of new connections, per second and target. A burst would overflow the listen queue
# (listen(2)), and connections would look open long before the listener starts timing them. The
# script also shares two cores with thirty listeners, so at twice this rate its own CPU use would
# delay legitimate clients.
PACE = 200
# A client that reconnects after being closed does so at most this many times.
ROUNDS = 20


def startup(user: str, database: str) -> bytes:
    """Return a StartupMessage, after which the client never sends its password."""
    names = f"user\0{user}\0database\0{database}\0\0".encode()
    return struct.pack("!II", 8 + len(names), 196608) + names


async def guess(user: str, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Try a new wrong password on each request, until the listener closes the connection."""
    await writer.start_tls(TLS)
    answer = b"none yet"
    while answer:
        login = base64.b64encode(f"{user}:{time.monotonic_ns()}".encode()).decode()
        request = f"GET / HTTP/1.1\r\nHost: a\r\nAuthorization: Basic {login}\r\n\r\n"
        writer.write(request.encode())
        answer = await reader.read(65536)


async def speak(
    mode: str, target: dict[str, Any], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    """Send the opening of the given attack mode, and never complete a login."""
    if mode == "muet":
        return
    if mode == "inintelligible":
        writer.write(b"\x00" * 64)
    elif mode == "annulation":
        writer.write(CANCEL_REQUEST)
    elif mode == "tls-inachevé":
        writer.write(b"\x16\x03\x01" if target["https"] else SSL_REQUEST)
    elif mode == "mauvais-mot-de-passe":
        await guess(target["user"], reader, writer)
    elif mode == "sans-mot-de-passe":
        if not target["https"]:
            writer.write(SSL_REQUEST)
            await reader.readexactly(1)
        await writer.start_tls(TLS)
        hello = b"GET / HTTP/1.1\r\n" if target["https"] else startup(target["user"], "app")
        writer.write(hello)
    await writer.drain()


@dataclass
class Flood:
    """A flood in one attack mode, which ends at a deadline on the event loop's clock."""

    mode: str
    deadline: float
    # The time at which each connection sent its last byte, by the inode of its socket.
    silent: dict[str, float] = field(default_factory=dict)

    async def once(self, target: dict[str, Any]) -> None:
        """Open one connection, and keep it until the listener closes it or the deadline."""
        try:
            reader, writer = await asyncio.open_connection(target["host"], target["port"])
        except OSError:
            return
        inode = str(os.fstat(writer.get_extra_info("socket").fileno()).st_ino)
        # If the listener cuts the TLS handshake, the idle time counts from the first bytes. On a
        # busy machine, they are sent seconds after the kernel has opened the connection.
        self.silent[inode] = time.monotonic()
        try:
            async with asyncio.timeout_at(self.deadline):
                await speak(self.mode, target, reader, writer)
                self.silent[inode] = time.monotonic()
                while await reader.read(4096):
                    continue
        except (OSError, TimeoutError, asyncio.IncompleteReadError):
            pass
        finally:
            writer.close()

    async def slot(self, target: dict[str, Any], number: int) -> int:
        """Hold one connection, reconnecting if ``rest`` is set; return the number of attempts."""
        await asyncio.sleep(number / PACE)
        tried = 0
        for _ in range(1 if target["rest"] is None else ROUNDS):
            if asyncio.get_running_loop().time() >= self.deadline:
                break
            await self.once(target)
            tried += 1
            await asyncio.sleep(target["rest"] or 0)
        return tried

    async def listener(self, target: dict[str, Any]) -> int:
        """Attack one listener; return how often it was tried."""
        return sum(await asyncio.gather(*(self.slot(target, n) for n in range(target["count"]))))


async def attack(orders: dict[str, Any]) -> list[dict[str, Any]]:
    """Flood every target at once, and return the measurements for each."""
    targets = orders["targets"]
    flood = Flood(orders["mode"], asyncio.get_running_loop().time() + orders["seconds"])
    with watching_connections() as looks:
        tried = await asyncio.gather(*map(flood.listener, targets))
    return [
        {"name": target["name"], "tried": times} | granted(target, looks, flood.silent)
        for target, times in zip(targets, tried, strict=True)
    ]


@dataclass
class Sighting:
    """When a connection was first and last seen open, and the time of the reading before."""

    peer: str
    before: float
    first: float
    last: float


@contextlib.contextmanager
def watching_connections() -> Iterator[dict[str, Sighting]]:
    """Record the open connections from the kernel's table during the block.

    The event loop cannot time them: with thousands of connections on a busy machine, it learns
    seconds late that one was opened or closed.
    """
    looks: dict[str, Sighting] = {}
    over = threading.Event()

    def look() -> None:
        before = time.monotonic()
        while not over.wait(LOOK_SECONDS):
            rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
            now = time.monotonic()
            for _, _, peer, state, _, _, _, _, _, inode, *_ in rows:
                if state == ESTABLISHED:
                    looks.setdefault(inode, Sighting(peer, before, now, now)).last = now
            before = now

    thread = threading.Thread(target=look)
    thread.start()
    try:
        yield looks
    finally:
        over.set()
        thread.join()


def granted(
    target: dict[str, Any], looks: dict[str, Sighting], silent: dict[str, float]
) -> dict[str, Any]:
    """Return the most connections held at once on a listener, and the longest idle time.

    ``given`` also counts the connections that may have lasted long enough between two readings.
    """
    host = int.from_bytes(socket.inet_aton(target["host"]), sys.byteorder)
    peer = f"{host:08X}:{target['port']:04X}"
    mine = {inode: look for inode, look in looks.items() if look.peer == peer}
    held = {inode: look for inode, look in mine.items() if look.last - look.first >= HELD_SECONDS}
    idle = (look.last - silent.get(inode, look.first) for inode, look in held.items())
    given = sum(one.last + LOOK_SECONDS - one.before >= HELD_SECONDS for one in mine.values())
    longest = max(idle, default=0.0)
    return {"held": peak_count(held.values()), "given": given, "longest_idle": longest}


def peak_count(held: Collection[Sighting]) -> int:
    """Return the largest number of these connections that were open at the same moment."""
    # Within one reading, ends sort before starts, because slots are reused while the table is read.
    moments = [(one.first, 1) for one in held] + [(one.last, -1) for one in held]
    return max(itertools.accumulate(step for _, step in sorted(moments)), default=0)


print(json.dumps(asyncio.run(attack(json.loads(sys.argv[1])))))
