"""Search captured bytes for canaries: values that must never be readable on the network."""

from __future__ import annotations

from collections.abc import Mapping

from citadelle.base.errors import CitadelleError
from citadelle.deploy.secret_scan import forms

# Shorter canaries match by chance. Six bytes match in one of 3 million captures of 100 MB.
SHORTEST = 6
# A stream's bytes are searched in pieces of about this size.
PIECE_BYTES = 1 << 18

# Public protocol names that may contain a user name: libpq 17 sends this one in clear text in its
# ClientHello (ALPN), and the superuser is often called postgres.
PUBLIC = (b"postgresql",)

# HAProxy, "The PROXY protocol", 2.1 and 2.2.
PROXY_V1 = (b"PROXY TCP", b"PROXY UNKNOWN")
PROXY_V2 = bytes.fromhex("0d0a0d0a000d0a515549540a")
PROXY = {"PROXY v1": PROXY_V1, "PROXY v2": (PROXY_V2,)}


class Canaries:
    """Every encoding of every canary, with its label.

    ``longest`` is the length in bytes of the longest encoding or PROXY signature.

    Raises:
        CitadelleError: when a canary is so short that it would be found by chance.
    """

    def __init__(self, canaries: Mapping[str, bytes]) -> None:
        short = sorted(label for label, value in canaries.items() if len(value) < SHORTEST)
        if short:
            raise CitadelleError(
                f"Canari trop court : {', '.join(short)} (au moins {SHORTEST} octets)."
            )
        self.forms = [
            (label, form) for label, value in canaries.items() for form in sorted(forms(value))
        ]
        marks = [mark for group in PROXY.values() for mark in group]
        self.longest = max(map(len, [form for _, form in self.forms] + marks))

    def labels(self, data: bytes) -> set[str]:
        """Return the labels of the canaries in ``data``."""
        return {
            label
            for label, form in self.forms
            if form in data and _outside_public_names(form, data)
        }

    def masked(self, text: str) -> str:
        """Return a text with its canaries replaced by their labels."""
        for label, form in sorted(self.forms, key=lambda pair: -len(pair[1])):
            text = text.replace(form.decode("utf-8", "surrogateescape"), f"[{label}]")
        return text


def _outside_public_names(form: bytes, data: bytes) -> bool:
    """Tell whether ``form`` occurs in ``data`` outside a public protocol name."""
    for name in PUBLIC:
        if form in name:
            data = data.replace(name, b"\n")
    return form in data


def proxy_versions(data: bytes) -> set[str]:
    """Return the versions of the PROXY protocol whose header is in ``data``."""
    return {name for name, marks in PROXY.items() if any(mark in data for mark in marks)}


class Scanner:
    """An incremental search of one direction of a stream, which matches across segments."""

    def __init__(self, canaries: Canaries) -> None:
        self.labels: set[str] = set()
        self.proxy: set[str] = set()
        self._canaries = canaries
        self._parts: list[bytes] = []
        self._size = 0

    def feed(self, data: bytes) -> None:
        """Buffer the next bytes, and search the buffer once it is full."""
        self._parts.append(data)
        self._size += len(data)
        if self._size >= PIECE_BYTES:
            rest = self._search()[1 - self._canaries.longest :]
            self._parts, self._size = [rest], len(rest)

    def gap(self) -> None:
        """Search and empty the buffer, because the next bytes are not contiguous with it."""
        self._search()
        self._parts, self._size = [], 0

    def finish(self) -> None:
        """Search the remaining bytes."""
        self.gap()

    def _search(self) -> bytes:
        data = b"".join(self._parts)
        self.labels |= self._canaries.labels(data)
        self.proxy |= proxy_versions(data)
        return data
