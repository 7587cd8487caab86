"""Query etcd's members and the PostgreSQL pods, with Patroni's own certificates."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import sys
import time
from collections import deque
from collections.abc import Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

# These are the timeouts for a node and for an etcd member. During an election, which takes 2 to 4 s
# (config/etcd), a member holds a request until there is a leader, so no retry is needed.
ANSWER_SECONDS = 0.5
ETCD_SECONDS = 3.0
# A member forgets a token that it has not seen for 300 s (etcd 3.5, simpleTokenTTLDefault). The
# token is replaced sooner, so that the other members still accept it when the one in use fails.
TOKEN_SECONDS = 240.0

OK = http.client.OK
LOGIN = "/auth/authenticate"
GONE = "ni Patroni ni PostgreSQL n'y écoutent plus"
FAILURES = (OSError, http.client.HTTPException, ValueError)
# A silent node's kernel still accepts connections; an unreachable one's does not.
SILENT, UNREACHABLE = "ne répond pas", "sa machine ne répond pas"
# The agent writes here why it takes the leader lock, for docker/monitor/promotions.py.
TAKEOVER = Path("/run/patroni/takeover")
# Touched by this node's monitor (docker/monitor).
WAL_RECEIVED = Path("/run/patroni/wal-received")
PROBE_PASSED = Path("/run/patroni/probe-passed")


def touched_within(path: Path, seconds: float) -> bool:
    """Tell whether a marker file was touched within the last ``seconds``."""
    return path.exists() and time.time() - path.stat().st_mtime < seconds


def tls(authority: str, certificate: str, key: str) -> ssl.SSLContext:
    """Return a client's context, made anew when its certificate has been renewed."""
    changed = max(Path(name).stat().st_ctime_ns for name in (certificate, key))
    return _context(authority, certificate, key, changed)


@lru_cache(maxsize=4)
def _context(authority: str, certificate: str, key: str, _changed: int) -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=authority)
    context.load_cert_chain(certificate, key)
    return context


class Etcd:
    """A client of etcd's JSON gateway as Patroni's user; it tries each member in turn."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self.hosts = deque[str](settings["hosts"])
        self.login = {"name": settings["username"], "password": settings["password"]}
        self.files = settings["cacert"], settings["cert"], settings["key"]
        self.connection: http.client.HTTPSConnection | None = None
        self.token, self.expires = "", 0.0

    def call(self, path: str, body: Mapping[str, object]) -> dict[str, Any]:
        """Return the first member's answer; raise one of FAILURES when none has any."""
        for attempt in range(1, len(self.hosts) + 1):
            try:
                if time.monotonic() > self.expires:
                    self.token = ""
                    self.token = self._post(LOGIN, self.login)["token"]
                    self.expires = time.monotonic() + TOKEN_SECONDS
                return self._post(path, body)
            except FAILURES:
                self.connection = None
                self.hosts.rotate(-1)
                if attempt == len(self.hosts):
                    raise
        raise AssertionError("no etcd member in patroni.yml")

    def _post(self, path: str, body: Mapping[str, object]) -> dict[str, Any]:
        if self.connection is None:
            name, _, port = self.hosts[0].rpartition(":")
            self.connection = http.client.HTTPSConnection(
                name, int(port), timeout=ANSWER_SECONDS, context=tls(*self.files)
            )
            self.connection.connect()
            self.connection.sock.settimeout(ETCD_SECONDS)
        headers = {"Authorization": self.token} if self.token else {}
        self.connection.request("POST", f"/v3{path}", json.dumps(body), headers)
        response = self.connection.getresponse()
        answer: dict[str, Any] = json.loads(response.read())
        if response.status == http.client.UNAUTHORIZED:
            self.expires = 0.0
        if response.status == http.client.BAD_REQUEST and path == LOGIN:
            # The password was rotated: `start` restarts this program, which reads the new one.
            sys.exit(f"etcd : {answer.get('message', answer)}")
        if response.status != OK:
            raise ValueError(answer.get("message", answer))
        return answer


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


class Nodes:
    """A client for the health checks of the PostgreSQL pods."""

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self.rest_port = _port(settings["restapi"]["connect_address"])
        self.postgres_port = _port(settings["postgresql"]["connect_address"])
        self.files = [settings["ctl"][name] for name in ("cacert", "certfile", "keyfile")]

    def ask(self, node: str, path: str) -> str:
        """Return why a node does not serve as asked, in French; empty when it does."""
        connection = http.client.HTTPSConnection(
            node, self.rest_port, timeout=ANSWER_SECONDS, context=tls(*self.files)
        )
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return "" if response.status == OK else f"Patroni y répond {response.status}"
        except (ConnectionRefusedError, http.client.RemoteDisconnected):
            pass  # the gateway is dead, or has no Patroni behind it
        except (OSError, http.client.HTTPException):
            # The attribute is set once the TCP handshake is done, before TLS begins.
            return SILENT if connection.sock else UNREACHABLE
        finally:
            connection.close()
        return GONE if self._postgres_port_closed(node) else "Patroni n'y tourne plus"

    def _postgres_port_closed(self, node: str) -> bool:
        """Tell whether PostgreSQL's port refuses connections, in which case it takes no write."""
        try:
            socket.create_connection((node, self.postgres_port), timeout=ANSWER_SECONDS).close()
        except ConnectionRefusedError:
            return True
        except OSError:
            pass
        return False
