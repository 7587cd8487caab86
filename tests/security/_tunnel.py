"""Connect with a load balancer's stolen tunnel key, as HAProxy does, and a chosen PROXY header.

libpq handles the inner TLS and the password, and a relay in this process handles the outer TLS.
"""

from __future__ import annotations

import contextlib
import select
import socket
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path

from citadelle.clients import connect, https
from citadelle.model.cluster import Cluster
from tests.probes import keys, proxy, sqlstate
from tests.probes.tls import ANSWER_SECONDS
from tests.security import _logins

# This exceeds any TLS record (RFC 8446, 5.1), so no data stays in OpenSSL's buffer.
CHUNK = 32768


def attempt(
    cluster: Cluster,
    pod: str,
    claimed: str,
    account: str,
    *,
    shown: Path | None = None,
    **changes: str,
) -> sqlstate.Answer:
    """Connect to a pod's PostgreSQL as an account, with its right password, from a claimed address.

    The answer is CUT when the gateway refuses the claim.
    """
    user, password = _logins.login(cluster.settings, account)
    own = keys.stored(cluster.home, shown) if shown else {}
    with _relay(cluster, pod, claimed) as port:
        place = {"host": pod, "hostaddr": "127.0.0.1", "port": port}
        login = {"user": user, "password": password}
        return sqlstate.attempt(connect.parameters(cluster, "rw") | place | login | own | changes)


@contextlib.contextmanager
def _relay(cluster: Cluster, pod: str, claimed: str) -> Iterator[int]:
    """Yield a local port that relays one connection into a pod's tunnel."""
    tls = https.context(cluster.home, "tunnel", cluster.haproxy[0])
    place = cluster.topology.inside(pod, "pg"), cluster.settings.gateway_port
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        https.connection(*place, ANSWER_SECONDS) as raw,
        tls.wrap_socket(raw, server_hostname=pod) as tunnel,
    ):
        listener.settimeout(ANSWER_SECONDS)
        tunnel.sendall(proxy.claim(claimed))
        carrier = threading.Thread(target=_carry, args=(listener, tunnel), daemon=True)
        carrier.start()
        yield listener.getsockname()[1]
        carrier.join(ANSWER_SECONDS)


def _carry(listener: socket.socket, tunnel: ssl.SSLSocket) -> None:
    """Relay bytes in both directions until either side closes or fails."""
    client, _ = listener.accept()
    tunnel.setblocking(False)
    with client, contextlib.suppress(OSError):
        while _turn(client, tunnel):
            pass


def _turn(client: socket.socket, tunnel: ssl.SSLSocket) -> bool:
    """Relay the available bytes, and tell whether both sides are still open."""
    readable, _, _ = select.select([client, tunnel], [], [], ANSWER_SECONDS)
    open_ = bool(readable)
    if client in readable:
        open_ = _pass(client.recv(CHUNK), tunnel)
    if tunnel in readable:
        with contextlib.suppress(ssl.SSLWantReadError):  # no application data yet
            open_ = _pass(tunnel.recv(CHUNK), client) and open_
    return open_


def _pass(data: bytes, to: socket.socket) -> bool:
    """Send the data and tell whether there was any. A login's messages fit in any buffer."""
    if data:
        to.sendall(data)
    return bool(data)
