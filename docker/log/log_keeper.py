"""Keep the logs of a machine's containers, and forward them to the site's syslog collector.

It prints and prunes the log of the PostgreSQL beside it, if any, and moves the other containers'
spools into the journal. It reads /etc/citadelle/log.ini.
Its container's packet filter allows only that collector.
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
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NoReturn

from log import journal, spool
from log.intake import Intake
from log.log_files import DIRECTORY, TRAIL, Reader, bound, names
from log.repeats import Repeats, Waits

SETTINGS = Path("/etc/citadelle/log.ini")
TLS = Path("/etc/citadelle/tls")
IDLE_SECONDS = 0.5
RETRY_SECONDS = 5.0
SEND_SECONDS = 30.0
# How long the collector's machine must have had a line before it counts as received.
SETTLED_SECONDS = 10.0
# RFC 5424, 6.2.1: « log audit » and « system daemons », both as information.
AUDIT, DAEMON = 13 * 8 + 6, 3 * 8 + 6
# These mark a journal's lines about a client, and PostgreSQL's failed logins (SQLSTATE class 28).
ACCESS, FAILED_LOGIN = b'"access":"', b'"state_code":"28'


class Stream:
    """One directory of log files, and how much of it the collector is known to have."""

    def __init__(self, directory: Path, host: str, program: str) -> None:
        self.directory, self.head = directory, f"{host} {program} - - - "
        self.place = directory / "sent"

    def received(self) -> tuple[str, int]:
        """Return the file and the offset up to which the lines have arrived."""
        if not self.place.exists():
            return "", 0
        name, offset = self.place.read_text().split(" ")
        return name, int(offset)

    def remember(self, name: str, offset: int) -> None:
        """Note a position. The audit reads the time of this note, so it is always renewed."""
        if self.place.exists() and self.received() == (name, offset):
            self.place.touch()
            return
        part = self.place.with_suffix(".part")
        with part.open("w") as file:
            file.write(f"{name} {offset}")
            file.flush()
            os.fsync(file.fileno())  # else a power cut may leave an empty file
        part.rename(self.place)

    def message(self, line: bytes) -> bytes:
        """Return a line as a syslog message, its length before it (RFC 5425, 4.3).

        Every line begins with its time: {"timestamp":"2026-01-02 03:04:05.678 UTC".
        """
        priority = AUDIT if TRAIL in line or ACCESS in line else DAEMON
        moment = line[14:37].replace(b" ", b"T").decode(errors="replace") + "Z"
        text = f"<{priority}>1 {moment} {self.head}".encode() + line.rstrip(b"\n")
        return b"%d %b" % (len(text), text)


class Collector:
    """Forward every line at least once by syslog over TLS (RFC 5425), all on one connection.

    Syslog has no acknowledgement, so after a broken connection the lines are resent from the last
    position known to have arrived. The line number, with its session or container, identifies
    duplicates.
    """

    def __init__(
        self, streams: Sequence[Stream], settings: configparser.SectionProxy, tls: Path
    ) -> None:
        self.streams, self.settings = streams, settings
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
        # The certificate is loaded for each connection, since it may have been renewed.
        self.context.load_cert_chain(*self.identity)
        raw = socket.create_connection(place, SEND_SECONDS)
        return self.context.wrap_socket(raw, server_hostname=self.settings["name"])

    def _send(self, link: ssl.SSLSocket) -> NoReturn:
        readers = {one: Reader(one.directory, *one.received()) for one in self.streams}

        def positions() -> dict[Stream, tuple[str, int]]:
            return {one: (reader.name, reader.offset) for one, reader in readers.items()}

        sent, since = positions(), time.monotonic()
        while True:
            idle = True
            # A batch of each in turn, so that a flood in one holds back no other.
            for one, reader in readers.items():
                if lines := reader.read():
                    link.sendall(b"".join(map(one.message, lines)))
                    idle = False
            if idle:
                _wait(link)
            if time.monotonic() - since > SETTLED_SECONDS and not _unsent(link):
                for one, position in sent.items():
                    one.remember(*position)
                sent, since = positions(), time.monotonic()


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


def show(directory: Path, node: str, denied: Counter[str]) -> NoReturn:
    """Print new log lines, except the audit trail and repeats, and count the failed logins."""
    last = max(names(directory), default="")
    reader = Reader(directory, last, (directory / last).stat().st_size)
    waits = Waits()
    while True:
        if not (lines := reader.read()):
            time.sleep(IDLE_SECONDS)
        denied[node] += sum(FAILED_LOGIN in line for line in lines)
        sys.stdout.buffer.writelines(
            line for line in lines if TRAIL not in line and waits.admit(line)
        )
        sys.stdout.buffer.flush()


def tidy(directory: Path, settings: configparser.SectionProxy) -> NoReturn:
    """Keep the files within their bounds, for ever."""
    days, size, repeats = settings.getint("days"), settings.getint("mib") << 20, Repeats(directory)
    while True:
        for words in bound(directory, days, size, remove_repeats=repeats.remove):
            say(words)
        time.sleep(IDLE_SECONDS)


def take_in(intake: Intake) -> NoReturn:
    """Move the spools into the journal, for ever."""
    while True:
        if not intake.turn():
            time.sleep(IDLE_SECONDS)


def say(words: str) -> None:
    """Print a line of this program's own."""
    sys.stdout.write(f"{words}\n")
    sys.stdout.flush()


def _end_all(found: threading.ExceptHookArgs) -> None:
    """Exit when any thread fails, so that the engine restarts the container."""
    sys.excepthook(found.exc_type, found.exc_value or Exception(), found.exc_traceback)
    os._exit(1)


def _host(cluster: str, container: str, program: str) -> str:
    """Return the name under which a container's lines are sent; a node's own is PostgreSQL's."""
    return f"{cluster}-{container}-patroni" if program == "patroni" else f"{cluster}-{container}"


def main() -> None:
    """Start the threads that print, keep, prune and forward the logs."""
    settings = configparser.ConfigParser()
    settings.read_string(SETTINGS.read_text(encoding="utf-8"))
    files, collector = settings["files"], settings["collector"]
    sources = dict(settings["sources"])
    intake = Intake(spool.DIRECTORY, journal.DIRECTORY, sources, files, say)
    parts: list[Callable[[], NoReturn]] = [lambda: take_in(intake)]
    streams = [
        Stream(journal.DIRECTORY / name, _host(collector["cluster"], name, program), program)
        for name, program in sources.items()
    ]
    if node := files["postgresql"]:
        intake.denied[node] = 0
        parts += [lambda: show(DIRECTORY, node, intake.denied), lambda: tidy(DIRECTORY, files)]
        streams.append(Stream(DIRECTORY, collector["host"], "postgresql"))
    if collector["address"]:
        parts.append(Collector(streams, collector, TLS).run)
    threading.excepthook = _end_all
    for part in parts:
        threading.Thread(target=part).start()


if __name__ == "__main__":
    main()
