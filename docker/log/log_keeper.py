"""Print and prune the local PostgreSQL's log, and forward it to the site's syslog collector.

It reads /etc/citadelle/log.ini. Its container's packet filter allows only that collector.
"""

from __future__ import annotations

import configparser
import fcntl
import os
import socket
import ssl
import sys
import termios
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

from log.log_files import DIRECTORY, TRAIL, Reader, bound, names

SETTINGS = Path("/etc/citadelle/log.ini")
TLS = Path("/etc/citadelle/tls")
IDLE_SECONDS = 0.5
RETRY_SECONDS = 5.0
SEND_SECONDS = 30.0
# How long the collector's machine must have had a line before it counts as received.
SETTLED_SECONDS = 10.0
# RFC 5424, 6.2.1: « log audit » and « system daemons », both as information.
AUDIT, DAEMON = 13 * 8 + 6, 3 * 8 + 6


class Collector:
    """Forward every line at least once by syslog over TLS (RFC 5425).

    Syslog has no acknowledgement, so after a broken connection the lines are resent from the last
    position known to have arrived. The session and line number identify duplicates.
    """

    def __init__(self, directory: Path, settings: configparser.SectionProxy, tls: Path) -> None:
        self.directory, self.settings = directory, settings
        self.place = directory / "sent"
        self.context = ssl.create_default_context(cafile=str(tls / "ca-syslog.crt"))
        self.context.minimum_version = ssl.TLSVersion.TLSv1_3
        self.identity = tls / "syslog-client.crt", tls / "syslog-client.key"

    def run(self) -> NoReturn:
        """Send the log for ever; report connection errors and reconnect."""
        where = self.settings["address"]
        while True:
            try:
                with self._connected() as link:
                    say(f"Collecteur {where} : joint.")
                    self._send(link)
            except OSError as error:
                say(f"Collecteur {where} : {error}. Les lignes attendent ici.")
            time.sleep(RETRY_SECONDS)

    def _connected(self) -> ssl.SSLSocket:
        place = (self.settings["address"], self.settings.getint("port"))
        # For each connection: it may have been renewed.
        self.context.load_cert_chain(*self.identity)
        raw = socket.create_connection(place, SEND_SECONDS)
        return self.context.wrap_socket(raw, server_hostname=self.settings["name"])

    def _send(self, link: ssl.SSLSocket) -> NoReturn:
        reader = Reader(self.directory, *self._received())
        sent, since = (reader.name, reader.offset), time.monotonic()
        while True:
            if lines := reader.read():
                link.sendall(b"".join(map(self.message, lines)))
            else:
                _wait(link)
            if time.monotonic() - since > SETTLED_SECONDS and not _unsent(link):
                self._remember(*sent)
                sent, since = (reader.name, reader.offset), time.monotonic()

    def _received(self) -> tuple[str, int]:
        if not self.place.exists():
            return "", 0
        name, offset = self.place.read_text().split(" ")
        return name, int(offset)

    def _remember(self, name: str, offset: int) -> None:
        part = self.place.with_suffix(".part")
        with part.open("w") as file:
            file.write(f"{name} {offset}")
            file.flush()
            os.fsync(file.fileno())  # else a power cut may leave an empty file
        part.rename(self.place)

    def message(self, line: bytes) -> bytes:
        """Return a line as a syslog message, its length before it (RFC 5425, 4.3).

        PostgreSQL's line begins with its time: {"timestamp":"2026-01-02 03:04:05.678 UTC".
        """
        priority = AUDIT if TRAIL in line else DAEMON
        moment = line[14:37].replace(b" ", b"T").decode() + "Z"
        head = f"<{priority}>1 {moment} {self.settings['host']} postgresql - - - "
        text = head.encode() + line.rstrip(b"\n")
        return b"%d %b" % (len(text), text)


def _wait(link: ssl.SSLSocket) -> None:
    """Wait a moment, or until the collector, which says nothing else, ends the connection."""
    link.settimeout(IDLE_SECONDS)
    try:
        if not link.recv(1):
            raise ConnectionError("connexion fermée par lui")
    except TimeoutError:
        pass
    finally:
        link.settimeout(SEND_SECONDS)


def _unsent(link: ssl.SSLSocket) -> int:
    """Return how many bytes the other machine has not acknowledged (tcp(7), SIOCOUTQ)."""
    return int.from_bytes(fcntl.ioctl(link, termios.TIOCOUTQ, bytes(4)), sys.byteorder)


def show(directory: Path) -> NoReturn:
    """Print new log lines, except the audit trail, which `invoke trace` reads."""
    last = max(names(directory), default="")
    reader = Reader(directory, last, (directory / last).stat().st_size)
    while True:
        if not (lines := reader.read()):
            time.sleep(IDLE_SECONDS)
        sys.stdout.buffer.writelines(line for line in lines if TRAIL not in line)
        sys.stdout.buffer.flush()


def tidy(directory: Path, settings: configparser.SectionProxy) -> NoReturn:
    """Keep the files within their bounds, for ever."""
    while True:
        for words in bound(directory, settings.getint("days"), settings.getint("mib") << 20):
            say(words)
        time.sleep(IDLE_SECONDS)


def say(words: str) -> None:
    """Print a line of this program's own."""
    sys.stdout.write(f"{words}\n")
    sys.stdout.flush()


def _end_all(found: threading.ExceptHookArgs) -> None:
    """Exit when any thread fails, so that the engine restarts the container."""
    sys.excepthook(found.exc_type, found.exc_value or Exception(), found.exc_traceback)
    os._exit(1)


def main() -> None:
    """Start the threads that print, prune and forward the log."""
    settings = configparser.ConfigParser()
    settings.read_string(SETTINGS.read_text(encoding="utf-8"))
    parts: list[Callable[[], NoReturn]] = [
        lambda: show(DIRECTORY),
        lambda: tidy(DIRECTORY, settings["files"]),
    ]
    if settings["collector"]["address"]:
        parts.append(Collector(DIRECTORY, settings["collector"], TLS).run)
    threading.excepthook = _end_all
    for part in parts:
        threading.Thread(target=part).start()


if __name__ == "__main__":
    main()
