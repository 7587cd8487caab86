"""Define the ``.env`` field types for addresses, DNS names, mailboxes and subnets."""

from __future__ import annotations

import re
from ipaddress import AddressValueError, IPv4Address, IPv4Interface, IPv4Network
from typing import Any

from citadelle.model.parsing.mailboxes import parse as parse_mailboxes
from citadelle.model.parsing.variables import Secret, kind, listed, shown

# RFC 1123, 2.1: labels of at most 63 letters; the last one is never a number alone, so that an
# address written wrong does not pass for a name.
LABEL = r"[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?"
HOST_NAME = re.compile(rf"({LABEL}\.)*(?!\d+\Z){LABEL}")
HOST_NAME_LENGTH = 253
# resolv.conf(5) accepts no more name servers than this.
RESOLVERS = 3
# These are the characters of a path and a query (RFC 3986, 3.3 and 3.4), and the brackets that Go's
# net/url also sends unchanged.
URL_PATH = re.compile(r"/([A-Za-z0-9._~!$&'()*+,;=:@/?\[\]-]|%[0-9A-Fa-f]{2})*")


class UrlError(ValueError):
    """A server was given with a scheme, a port or a path, which have their own variables."""


def names() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a comma-separated list of names or addresses, possibly empty."""

    def parse(value: str) -> tuple[str, ...]:
        items = listed(value)
        for item in items:
            if not is_address(item) and not is_host_name(item):
                raise ValueError(f"{shown(item)} n'est ni un nom DNS ni une adresse IPv4")
        return items

    return kind("names", parse)


def is_host_name(text: str) -> bool:
    """Tell whether the text is a valid DNS name (RFC 1123, 2.1)."""
    return len(text) <= HOST_NAME_LENGTH and HOST_NAME.fullmatch(text) is not None


def is_address(text: str) -> bool:
    """Tell whether the text is a valid IPv4 address."""
    try:
        IPv4Address(text)
    except AddressValueError:
        return False
    return True


def host_name(*, optional: bool = False) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for one DNS name."""

    def parse(value: str) -> str:
        name = value.removesuffix(".")
        if not is_host_name(name) and not (optional and not value):
            raise ValueError(f"{shown(value)} n'est pas un nom DNS")
        return name

    return kind("host", parse)


def server() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for an external server's name or address, which may be empty."""
    return kind("address", lambda value: value and name_or_address(value))


def name_or_address(value: str) -> str:
    """Return an IPv4 address, or a DNS name in its usual form; ValueError for anything else."""
    name = value.lower().removesuffix(".")
    if is_address(value) or is_host_name(name):
        return name
    problem = f"{shown(value)} n'est ni un nom DNS ni une adresse IPv4"
    if re.search("[/?]", value) or value.count(":") == 1:
        raise UrlError(f"{problem} : écrivez le serveur seul")
    raise ValueError(problem)


def is_loopback(server: str) -> bool:
    """Tell whether a name or an address is loopback, by which a container would call itself."""
    return server == "localhost" or (is_address(server) and server.startswith("127."))


def resolvers() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the comma-separated addresses of DNS servers, possibly none."""

    def parse(value: str) -> tuple[str, ...]:
        items = tuple(dict.fromkeys(listed(value)))
        for item in items:
            if not is_address(item) or is_loopback(item):
                raise ValueError(f"« {item} » n'est pas l'adresse IPv4 d'un autre serveur")
        if len(items) > RESOLVERS:
            raise ValueError(f"{RESOLVERS} serveurs au plus")
        return items

    return kind("names", parse)


def address(*, optional: bool = False) -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for an IPv4 address."""

    def parse(value: str) -> str:
        if not is_address(value) and not (optional and not value):
            raise ValueError(f"« {value} » n'est pas une adresse IPv4")
        return value

    return kind("address", parse)


def mailboxes() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a list of email addresses, possibly none; display names are dropped."""
    return kind("mailboxes", parse_mailboxes)


def url_path() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for the path of a URL; it is a `Secret`, since it may hold a token."""

    def parse(value: str) -> Secret:
        if not URL_PATH.fullmatch(value):
            raise ValueError(
                "refusé : un chemin commence par « / », sans « https:// » ni serveur ; une espace, "
                "un accent, « # » ou « % » s'y écrit en %XX"
            )
        return Secret(value)

    return kind("path", parse)


def virtual_address() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a host's address with the mask of its network, possibly none."""

    def parse(value: str) -> IPv4Interface | None:
        if not value:
            return None
        try:
            found = IPv4Interface(value)
        except ValueError:
            found = None
        if found is None or "/" not in value:
            raise ValueError(f"« {value} » : attendu une IPv4 et son masque (ex. 192.0.2.10/24)")
        if found.ip in (found.network.network_address, found.network.broadcast_address):
            raise ValueError(f"« {value} » n'est pas l'adresse d'un hôte de {found.network}")
        return found

    return kind("interface", parse)


def subnet() -> Any:  # noqa: ANN401  # a dataclass field
    """Return a field for a /22, cut into the networks of the cluster (RFC 1918)."""

    def parse(value: str) -> IPv4Network:
        try:
            network = IPv4Network(value)
        except ValueError:
            raise ValueError(f"« {value} » n'est pas un réseau IPv4 (ex. 10.209.64.0/22)") from None
        if network.prefixlen != 22 or not network.is_private:  # noqa: PLR2004  # four /24
            raise ValueError(f"« {value} » refusé : il faut un /22 privé, coupé entre les réseaux")
        return network

    return kind("subnet", parse)
