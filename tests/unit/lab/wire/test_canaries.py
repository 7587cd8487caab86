"""Canaries are found however they are spelled and wherever segments cut them."""

from __future__ import annotations

import base64
import os
from urllib.parse import quote

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.deploy.secret_scan import forms
from citadelle.lab.wire.canaries import PROXY_V2, Canaries, Scanner, proxy_versions

SECRET = b"fictif.S\xc3\xa9cret/1+2 ~3"
CANARIES = Canaries({"le secret": SECRET, "autre": b"autre-valeur"})


@pytest.mark.parametrize(
    "text",
    [
        SECRET,
        quote(SECRET, safe="").encode(),
        quote(SECRET, safe="").lower().encode().replace(b"s", b"S"),
        b"a=" + quote(SECRET, safe="").replace("%20", "+").encode(),
        *(base64.b64encode(b"x" * shift + SECRET + b"suite") for shift in range(6)),
        *(base64.urlsafe_b64encode(b"x" * shift + SECRET) for shift in range(3)),
    ],
)
def test_spelling_is_found(text: bytes) -> None:
    """A canary is found raw, URL-encoded, or in base64 at any alignment."""
    assert CANARIES.labels(b"avant" + text) == {"le secret"}


def test_basic_authentication_is_found() -> None:
    """HTTP Basic encodes the password in base64, after a user name of any length."""
    for user in ("a", "ab", "abc"):
        header = base64.b64encode(f"{user}:autre-valeur".encode())
        assert CANARIES.labels(b"Authorization: Basic " + header) == {"autre"}


def test_random_bytes_match_no_canary() -> None:
    """Ciphertext gives no false alarm."""
    assert CANARIES.labels(os.urandom(1 << 20)) == set()


def test_no_form_is_shorter_than_its_value() -> None:
    """The base64 forms lose their edge characters, and must stay long enough to be reliable."""
    assert min(map(len, forms(b"123456"))) >= 6


@pytest.mark.parametrize(
    ("text", "found"),
    [
        (b"\x0apostgresql", set()),
        (b"user\0postgres\0database\0app\0", {"compte"}),
        (b"\x0apostgresql user\0postgres\0", {"compte"}),
    ],
    ids=["alpn", "demarrage", "les-deux"],
)
def test_public_name_is_no_canary(text: bytes, found: set[str]) -> None:
    """ALPN sends « postgresql » in clear text, which must not match the user « postgres »."""
    assert Canaries({"compte": b"postgres"}).labels(text) == found


def test_short_canary_is_refused() -> None:
    """It would match ciphertext by chance. The error gives its label but not its value."""
    with pytest.raises(CitadelleError, match="Canari trop court : compte") as caught:
        Canaries({"compte": b"abc"})

    assert "abc" not in str(caught.value)


@pytest.mark.parametrize("cut", range(1, len(SECRET)))
def test_canary_is_found_across_segments(cut: int) -> None:
    """TCP may split the data anywhere."""
    scanner = Scanner(CANARIES)
    scanner.feed(b"avant" + SECRET[:cut])
    scanner.feed(SECRET[cut:] + b"suite")
    scanner.finish()

    assert scanner.labels == {"le secret"}


def test_canary_is_found_across_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    """The scanner's own chunking must not hide a canary."""
    monkeypatch.setattr("citadelle.lab.wire.canaries.PIECE_BYTES", 16)
    scanner = Scanner(CANARIES)
    for byte in b"avant" * 9 + SECRET + b"suite":
        scanner.feed(bytes([byte]))

    assert scanner.labels == {"le secret"}


def test_canary_is_not_put_together_across_a_hole() -> None:
    """The two halves were not adjacent on the wire."""
    scanner = Scanner(CANARIES)
    scanner.feed(SECRET[:9])
    scanner.gap()
    scanner.feed(SECRET[9:])
    scanner.finish()

    assert scanner.labels == set()


def test_canary_behind_a_hole_is_found() -> None:
    """After a gap, TLS records cannot be parsed but text can still be searched."""
    scanner = Scanner(CANARIES)
    scanner.gap()
    scanner.feed(SECRET)
    scanner.finish()

    assert scanner.labels == {"le secret"}


@pytest.mark.parametrize(
    ("header", "name"),
    [
        (PROXY_V2 + b"\x21\x11\0\x0c", "PROXY v2"),
        (b"PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n", "PROXY v1"),
        (b"PROXY UNKNOWN\r\n", "PROXY v1"),
    ],
)
@pytest.mark.parametrize("cut", [3, 8])
def test_proxy_header_is_found_across_segments(header: bytes, name: str, cut: int) -> None:
    """The header must travel only inside the tunnel, since anyone could forge it outside."""
    scanner = Scanner(CANARIES)
    scanner.feed(header[:cut])
    scanner.feed(header[cut:])
    scanner.finish()

    assert scanner.proxy == proxy_versions(header) == {name}


def test_masked_text_keeps_the_label_only() -> None:
    """What a report quotes from the wire may be a secret."""
    assert CANARIES.masked("hôte autre-valeur.test") == "hôte [autre].test"
