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

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from tests.unit.docker.log_lab import TRAIL, line, write

FILE = "2026-01-02T000000.json"
SECONDS = 10.0
MESSAGE = re.compile(rb"(\d+) (<\d+>1 2026-01-02T03:04:05\.678Z pg1 postgresql - - - (\{[^}]*\}))")


class FakeCollector:
    """A collector that takes connections one by one, and a keeper that sends to it."""

    def __init__(self, home: Home, directory: Path) -> None:
        self.pki, self.directory = home.pki, directory
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(SECONDS)
        self.own = "syslog/collector"
        self.streams = [keeper.Stream(directory, "pg1", "postgresql")]

    def start(self, name: str = "collecteur") -> None:
        """Start the keeper's sender, which expects this name in the collector's certificate."""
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
        """Accept one connection, read until ``enough`` arrives, and return all that was read."""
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
        """Return the position up to which the keeper considers the log delivered."""
        place = self.streams[0].place
        return place.read_text() if place.exists() else "nulle part"

    def close(self) -> None:
        """End the keeper at its next connection."""
        self.sender._connected = sys.exit  # the sender's loop never ends otherwise
        self.listener.close()
        self.thread.join(SECONDS)


@pytest.fixture
def collector(
    certified_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[FakeCollector]:
    """Yield a collector whose sender has not started yet."""
    monkeypatch.setattr(keeper, "RETRY_SECONDS", 0.01)
    monkeypatch.setattr(keeper, "IDLE_SECONDS", 0.01)
    found = FakeCollector(certified_cluster.home, tmp_path)
    yield found
    found.close()


def texts(received: bytes) -> list[bytes]:
    """Return the log lines in syslog messages, and check each message's declared length."""
    found = MESSAGE.findall(received)
    assert all(int(length) == len(message) for length, message, _ in found)
    return [text for _, _, text in found]


def test_lines_arrive_as_syslog(collector: FakeCollector) -> None:
    """They carry PostgreSQL's time and the node's name. Audit lines have their own facility."""
    write(collector.directory, FILE, line("one"), line("two", TRAIL))
    collector.start()
    received = collector.take(b"two")

    assert texts(received) == [line("one").strip(), line("two", TRAIL).strip()]
    assert [int(p) // 8 for p in re.findall(rb"<(\d+)>1 ", received)] == [3, 13]


def test_a_flood_holds_back_no_other_container(collector: FakeCollector) -> None:
    """Each is sent under its own name, on the same connection."""
    write(collector.directory, FILE, *[line("x" * 1000)] * 3000, line("end"))
    (pooler := collector.directory / "pgbouncer1").mkdir()
    write(pooler, FILE, line("refused"))
    collector.streams.append(keeper.Stream(pooler, "c-pgbouncer1", "pgbouncer"))
    collector.start()
    received = collector.take(b'"end"')

    assert 0 < received.find(b" c-pgbouncer1 pgbouncer - - - {") < len(received) / 2


def test_a_broken_connection_loses_nothing(collector: FakeCollector) -> None:
    """The last lines are sent again, whereas rsyslog's own sender was seen to lose them."""
    collector.start()
    received = b""
    for number in range(5):
        write(collector.directory, FILE, line(f"line {number}"))
        received += collector.take(b"line %d" % number)

    assert sorted(set(texts(received))) == [line(f"line {n}").strip() for n in range(5)]


def test_what_has_settled_is_not_sent_again(
    collector: FakeCollector, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The position is on disk, some way behind what is being sent."""
    monkeypatch.setattr(keeper, "SETTLED_SECONDS", 0.05)
    path = write(collector.directory, FILE, line("old"))
    place = f"{FILE} {path.stat().st_size}"
    collector.start()
    collector.take(b"old", lambda: None if collector.sent() == place else collector.sent())
    write(collector.directory, FILE, line("new"))

    assert texts(collector.take(b"new")) == [line("new").strip()]


@pytest.mark.parametrize(
    ("own", "name"),
    [("syslog/collector", "autre"), ("server/pgbouncer1", "pgbouncer1"), ("syslog/pg2", "pg2")],
)
def test_unverified_collector_gets_no_line(collector: FakeCollector, own: str, name: str) -> None:
    """A wrong name, another authority or another sender's certificate gets no line."""
    write(collector.directory, FILE, line("secret"))
    collector.own = own
    collector.start(name)

    with pytest.raises(ssl.SSLError, match="ALERT"):
        collector.take(b"secret")
