"""HTTPS clients of the operator: his certificates, the components' real names verified.

The machine that runs the engine reaches the cluster's internal networks by address; another one is
entered by SSH. The name in the certificate is still the one that is checked.
"""

from __future__ import annotations

import socket
import ssl
from ipaddress import IPv4Address
from typing import Any

import httpx

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import ssh, tunnel
from citadelle.model.topology.machine import LocatedName

# One answer: etcd and Patroni answer in milliseconds, or are in trouble.
TIMEOUT_SECONDS = 3.0


def context(home: Home, plane: str, name: str | None = "operator") -> ssl.SSLContext:
    """Return a TLS 1.3 context that trusts one plane and shows one of its certificates.

    Raises:
        CitadelleError: when the certificates are not issued yet.
    """
    try:
        tls = ssl.create_default_context(cafile=str(pki.trust_file(home, plane)))
        tls.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # a page's leaf may be trusted itself
        tls.minimum_version = ssl.TLSVersion.TLSv1_3
        if name is not None:
            stem = home.pki / plane / name
            tls.load_cert_chain(stem.with_name(f"{name}.crt"), stem.with_name(f"{name}.key"))
    except FileNotFoundError:
        raise CitadelleError(pki.ABSENT) from None
    return tls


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

    One that knows its machine (``LocatedName``) is reached from there.

    Raises:
        httpx.HTTPError: when no answer comes within ``seconds``.
    """
    arguments: dict[str, Any] = {"json": body} if body is not None else {}
    way = httpx.HTTPTransport(verify=tls, trust_env=False, uds=_entered(address, port))
    with httpx.Client(transport=way, timeout=seconds, trust_env=False) as client:
        return client.request(
            method,
            f"https://{address}:{port}{path}",
            headers={"Host": f"{server_name}:{port}", **(headers or {})},
            auth=auth,
            extensions={"sni_hostname": server_name},
            **arguments,
        )


def connection(address: str, port: int, seconds: float) -> socket.socket:
    """Open TCP to an address, from its own machine if it knows one; OSError when it is refused."""
    try:
        way = _entered(address, port)
    except httpx.ConnectError as error:
        raise ConnectionError(str(error)) from None
    if way is None:
        return socket.create_connection((address, port), seconds)
    opened = socket.socket(socket.AF_UNIX)
    opened.settimeout(seconds)
    opened.connect(way)
    return opened


def _entered(address: IPv4Address | str, port: int) -> str | None:
    """Return the socket that leads to an address of another machine; None for one from here."""
    if not isinstance(address, LocatedName) or not address.machine.ssh:
        return None
    try:
        return str(tunnel.path(address.machine, f"{address}:{port}"))
    except ssh.UnreachableError as error:
        raise httpx.ConnectError(str(error)) from None
