"""Test that PostgreSQL's log reaches the site's collector over TLS, whole, despite failures."""

from __future__ import annotations

import configparser
import contextlib
import re
import shutil
import socket
import ssl
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from log import log_keeper as keeper

from citadelle.base.progress import wait_until
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from tests.unit.log_lab import TRAIL, line, write

FILE = "2026-01-02T000000.json"
SECONDS = 10.0
MESSAGE = re.compile(rb"(\d+) (<\d+>1 2026-01-02T03:04:05\.678Z pg1 postgresql - - - (\{[^}]*\}))")


class House:
    """A collector that takes connections one by one, and a keeper that sends to it."""

    def __init__(self, home: Home, directory: Path) -> None:
        self.pki, self.directory = home.pki, directory
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(SECONDS)
        self.own = "syslog/collector"
        self.streams = [keeper.Stream(directory, "pg1", "postgresql")]

    def start(self, name: str = "collecteur") -> None:
        """Start the keeper's sender, which expects a name."""
        tls = self.directory / "tls"
        tls.mkdir()
        shutil.copy(self.pki / "syslog" / "ca.crt", tls / "ca-syslog.crt")
        for end in ("crt", "key"):
            shutil.copy(self.pki / "syslog" / f"pg1.{end}", tls / f"syslog-client.{end}")
        host, port = self.listener.getsockname()
        settings = configparser.ConfigParser()
        settings["collector"] = {"address": host, "port": port, "name": name}
        self.sender: Any = keeper.Collector(self.streams, settings["collector"], tls)
        self.thread = threading.Thread(target=self._run)
        self.thread.start()

    def _run(self) -> None:
        with contextlib.suppress(SystemExit):
            self.sender.run()

    def take(self, enough: bytes, settled: Callable[[], str | None] = lambda: None) -> bytes:
        """Accept one connection; return what it brought, once that holds enough, and close it."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.pki / f"{self.own}.crt", self.pki / f"{self.own}.key")
        context.load_verify_locations(self.pki / "syslog" / "ca.crt")
        context.verify_mode = ssl.CERT_REQUIRED
        raw, _ = self.listener.accept()
        raw.settimeout(SECONDS)
        with raw, context.wrap_socket(raw, server_side=True) as link:
            found = b""
            while enough not in found:
                found += link.recv(1 << 16)
            wait_until(settled, "Position", SECONDS, poll=0.01)
            return found

    def sent(self) -> str:
        """Return up to where the keeper takes everything for received."""
        place = self.streams[0].place
        return place.read_text() if place.exists() else "nulle part"

    def close(self) -> None:
        """End the keeper at its next connection."""
        self.sender._connected = sys.exit  # it has no end of its own
        self.listener.close()
        self.thread.join(SECONDS)


@pytest.fixture
def house(ready: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[House]:
    """A site without a keeper yet."""
    monkeypatch.setattr(keeper, "RETRY_SECONDS", 0.01)
    monkeypatch.setattr(keeper, "IDLE_SECONDS", 0.01)
    found = House(ready.home, tmp_path)
    yield found
    found.close()


def texts(received: bytes) -> list[bytes]:
    """Return the lines in some messages, each as long as it says."""
    found = MESSAGE.findall(received)
    assert all(int(length) == len(message) for length, message, _ in found)
    return [text for _, _, text in found]


def test_lines_arrive_as_syslog(house: House) -> None:
    """With PostgreSQL's time and the node's name; the trail has its own facility."""
    write(house.directory, FILE, line("one"), line("two", TRAIL))
    house.start()
    received = house.take(b"two")

    assert texts(received) == [line("one").strip(), line("two", TRAIL).strip()]
    assert [int(p) // 8 for p in re.findall(rb"<(\d+)>1 ", received)] == [3, 13]


def test_a_flood_holds_back_no_other_container(house: House) -> None:
    """Each is sent under its own name, on the same connection."""
    write(house.directory, FILE, *[line("x" * 1000)] * 3000, line("end"))
    (pooler := house.directory / "pgbouncer1").mkdir()
    write(pooler, FILE, line("refused"))
    house.streams.append(keeper.Stream(pooler, "c-pgbouncer1", "pgbouncer"))
    house.start()
    received = house.take(b'"end"')

    assert 0 < received.find(b" c-pgbouncer1 pgbouncer - - - {") < len(received) / 2


def test_a_broken_connection_loses_nothing(house: House) -> None:
    """What was sent just before comes again: rsyslog's own sender loses it (seen)."""
    house.start()
    received = b""
    for number in range(5):
        write(house.directory, FILE, line(f"line {number}"))
        received += house.take(b"line %d" % number)

    assert sorted(set(texts(received))) == [line(f"line {n}").strip() for n in range(5)]


def test_what_has_settled_is_not_sent_again(house: House, monkeypatch: pytest.MonkeyPatch) -> None:
    """The position is on disk, some way behind what is being sent."""
    monkeypatch.setattr(keeper, "SETTLED_SECONDS", 0.05)
    path = write(house.directory, FILE, line("old"))
    place = f"{FILE} {path.stat().st_size}"
    house.start()
    house.take(b"old", lambda: None if house.sent() == place else house.sent())
    write(house.directory, FILE, line("new"))

    assert texts(house.take(b"new")) == [line("new").strip()]


@pytest.mark.parametrize(
    ("own", "name"),
    [("syslog/collector", "autre"), ("server/pgbouncer1", "pgbouncer1"), ("syslog/pg2", "pg2")],
)
def test_nobody_else_is_told(house: House, own: str, name: str) -> None:
    """Another name, another authority, a sender that plays the collector: not a line for them."""
    write(house.directory, FILE, line("secret"))
    house.own = own
    house.start(name)

    with pytest.raises(ssl.SSLError, match="ALERT"):
        house.take(b"secret")
