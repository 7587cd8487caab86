"""Multiplex connections over one SSH session, without using sshd's port forwarding.

Both ends run this file, the server with its own Python (3.9 or later) as the SSH account. Only the
operator's end opens connections. Each connection has a flow-control window, so one that is not
being read does not block the others.
"""

from __future__ import annotations

import os
import queue
import socket
import struct
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from typing import IO

READY = b"citadelle-relay\n"
# A header is (kind, channel, length). Empty DATA is a half-close; CLOSE means reading has stopped.
HEADER = struct.Struct("!BII")
OPEN, DATA, ACK, CLOSE = range(4)
FRAME_BYTES, WINDOW_FRAMES = 2**17, 32
CONNECT_SECONDS = 10


def spawn(work: Callable[..., object], *arguments: object) -> threading.Thread:
    """Start a daemon thread."""
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


class Channel:
    """One end of one connection."""

    def __init__(self, link: Link, number: int, local: socket.socket) -> None:
        self.link, self.number, self.local = link, number, local
        self.incoming: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        self.window = threading.Semaphore(WINDOW_FRAMES)
        self.closed = False
        link.channels[number] = self

    def run(self, target: str = "") -> None:
        """Connect to ``target`` if one is given, then copy data until both directions end."""
        with self.local:
            with suppress(OSError):  # the first read then fails too, which tells the other end
                if self.local.family == socket.AF_INET:
                    self.local.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if target:
                    self._connect(target)
            sender = spawn(self._send)
            self._deliver()
            sender.join()
        del self.link.channels[self.number]

    def _connect(self, target: str) -> None:
        address, _, port = target.partition(":")
        self.local.settimeout(CONNECT_SECONDS if port else None)
        self.local.connect((address, int(port)) if port else address)
        self.local.settimeout(None)

    def _send(self) -> None:
        with suppress(OSError):
            while self.window.acquire() and not self.closed:
                if not (data := self.local.recv(FRAME_BYTES)):
                    break
                self.link.send(DATA, self.number, data)
        self.link.send(DATA, self.number)

    def _deliver(self) -> None:
        try:
            while data := self.incoming.get():
                self.local.sendall(data)
                self.link.send(ACK, self.number)
            self.local.shutdown(socket.SHUT_WR)
        except OSError:
            self.link.send(CLOSE, self.number)

    def close(self) -> None:
        """Stop sending data to the other end."""
        self.closed = True
        self.window.release()
        with suppress(OSError):
            self.local.shutdown(socket.SHUT_RD)


class Link:
    """One end of the session."""

    def __init__(self, source: IO[bytes], sink: IO[bytes]) -> None:
        self.source, self.sink = source, sink
        self.channels: dict[int, Channel] = {}
        self.numbers = count()
        self.lock = threading.Lock()
        self.alive = True

    def send(self, kind: int, number: int, data: bytes = b"") -> None:
        """Write one frame. Errors are ignored, because `serve` detects the end of the session."""
        with self.lock, suppress(OSError, ValueError):
            self.sink.write(HEADER.pack(kind, number, len(data)) + data)
            self.sink.flush()

    def open(self, client: socket.socket, target: str) -> None:
        """Connect a client to a target at the other end: a socket path, or address:port."""
        channel = Channel(self, next(self.numbers), client)
        self.send(OPEN, channel.number, target.encode())
        if self.alive:
            channel.run()

    def serve(self, *, connects: bool) -> None:
        """Dispatch frames until the session ends, then close every connection."""
        while len(header := self.source.read(HEADER.size)) == HEADER.size:
            kind, number, length = HEADER.unpack(header)
            if length > FRAME_BYTES or len(data := self.source.read(length)) < length:
                break
            if kind == OPEN and connects:
                family = socket.AF_UNIX if data.startswith(b"/") else socket.AF_INET
                spawn(Channel(self, number, socket.socket(family)).run, data.decode())
            elif (channel := self.channels.get(number)) and not _receive(channel, kind, data):
                break
        self.alive = False
        for channel in [*self.channels.values()]:
            channel.incoming.put(b"")
            channel.close()


def _receive(channel: Channel, kind: int, data: bytes) -> bool:
    """Pass a frame to its channel, and tell whether the other end respects the window."""
    if kind == DATA:
        channel.incoming.put(data)
    elif kind == ACK:
        channel.window.release()
    else:
        channel.close()
    return channel.incoming.qsize() <= WINDOW_FRAMES + 1


if __name__ == "__main__":
    os.write(1, READY)
    Link(sys.stdin.buffer, sys.stdout.buffer).serve(connects=True)
    os._exit(0)  # a thread may hold the output's lock
