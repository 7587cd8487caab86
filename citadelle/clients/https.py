"""Send HTTPS requests with the operator's certificate, and verify each component's name.

The machine that runs the engine reaches the cluster's internal networks by IP address. Other
machines are reached through SSH. In both cases the name in the certificate is verified.
"""

from __future__ import annotations

import socket
import ssl
from ipaddress import IPv4Address
from typing import Any

import httpx

from citadelle import pki
from citadelle.base import call_log
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import ssh
from citadelle.clients.ssh import tunnel
from citadelle.model.env import private_files
from citadelle.model.topology.inventory import LocatedName

# A healthy etcd or Patroni answers in milliseconds.
TIMEOUT_SECONDS = 3.0


def context(home: Home, plane: str, name: str | None = "operator") -> ssl.SSLContext:
    """Return a TLS 1.3 context that trusts one plane's CA and presents one of its certificates.

    Raises:
        CitadelleError: when the certificates are not issued yet.
    """
    try:
        tls = ssl.create_default_context(cafile=str(pki.trust_file(home, plane)))
        tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # a page's leaf may be trusted itself
        tls.minimum_version = ssl.TLSVersion.TLSv1_3
        if name is not None:
            present(tls, home, plane, name)
    except FileNotFoundError:
        raise CitadelleError(pki.ABSENT) from None
    return tls


def present(tls: ssl.SSLContext, home: Home, plane: str, name: str) -> None:
    """Have a context present one of the home's certificates."""
    with private_files.in_clear(home, home.pki / plane / f"{name}.key") as key:
        tls.load_cert_chain(home.pki / plane / f"{name}.crt", key)


def request(  # noqa: PLR0913  # one HTTP request
    tls: ssl.SSLContext,
    method: str,
    address: IPv4Address | str,
    port: int,
    path: str,
    *,
    server_name: str,
    body: object = None,
    headers: dict[str, str] | None = None,
    auth: tuple[str, str] | None = None,
    seconds: float = TIMEOUT_SECONDS,
) -> httpx.Response:
    """Send one request to an address, checking the certificate against ``server_name``.

    An address that carries its machine (``LocatedName``) is reached from that machine.

    Raises:
        httpx.HTTPError: when no answer comes within ``seconds``.
    """
    arguments: dict[str, Any] = {"json": body} if body is not None else {}
    with call_log.call("HTTP", f"{server_name} {method} {path.partition('?')[0]}") as logged:
        with client(tls, address, port, seconds) as opened:
            response = opened.request(
                method,
                f"https://{address}:{port}{path}",
                headers={"Host": f"{server_name}:{port}", **(headers or {})},
                auth=auth,
                extensions={"sni_hostname": server_name},
                **arguments,
            )
        logged.outcome = f"code {response.status_code}"
    return response


def client(
    tls: ssl.SSLContext, address: IPv4Address | str, port: int, seconds: float
) -> httpx.Client:
    """Return a client for one address, which it reaches from its own machine if it has one."""
    way = httpx.HTTPTransport(verify=tls, trust_env=False, uds=_tunnel_socket(address, port))
    return httpx.Client(transport=way, timeout=seconds, trust_env=False)


def connection(address: str, port: int, seconds: float) -> socket.socket:
    """Open a TCP connection, from the address's own machine if it has one, or raise OSError."""
    try:
        way = _tunnel_socket(address, port)
    except httpx.ConnectError as error:
        raise ConnectionError(str(error)) from None
    if way is None:
        return socket.create_connection((address, port), seconds)
    opened = socket.socket(socket.AF_UNIX)
    opened.settimeout(seconds)
    opened.connect(way)
    return opened


def _tunnel_socket(address: IPv4Address | str, port: int) -> str | None:
    """Return the tunnel's socket for an address on another machine, or None for a local one."""
    if not isinstance(address, LocatedName) or not address.machine.ssh:
        return None
    try:
        return str(tunnel.path(address.machine, f"{address}:{port}"))
    except ssh.UnreachableError as error:
        raise httpx.ConnectError(str(error)) from None
