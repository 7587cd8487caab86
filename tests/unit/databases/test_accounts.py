"""Test SCRAM verifiers, which let a password be set and checked without sending it."""

from __future__ import annotations

import pytest

from citadelle.clients.postgres import psql_argv
from citadelle.databases.accounts import password_matches, verifier
from tests.unit.factory import CLUSTER

# RFC 7677, section 3 (user « user », password « pencil »); the server key below signs the
# exchange printed there: v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=.
RFC_7677 = (
    "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:"
    "wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
)


def test_rfc_vector_verifies() -> None:
    assert password_matches(RFC_7677, "pencil")


def test_own_verifier_verifies() -> None:
    """PostgreSQL stores this verifier from libpq unchanged."""
    assert password_matches(verifier("app", "fictif.0123456789"), "fictif.0123456789")


@pytest.mark.parametrize("password", ["Pencil", "pencil ", "", "fictif"])
def test_wrong_password_does_not_verify(password: str) -> None:
    """On a mismatch, ``invoke up`` sets the password from .env."""
    assert not password_matches(RFC_7677, password)


@pytest.mark.parametrize(
    "stored",
    [
        "",
        "-",
        "pencil",
        "md5" + "0" * 32,
        "SCRAM-SHA-256",
        "SCRAM-SHA-256$4096$a:b",
        RFC_7677.replace("256", "1", 1),
        RFC_7677.replace("4096", "beaucoup"),
        RFC_7677.replace("4096", "0"),
        RFC_7677.replace("4096", "4095"),
        RFC_7677.replace("6gQ==", "6gQ"),
        RFC_7677.replace("T4qY=", "T4qY"),
    ],
)
def test_unusable_verifier_does_not_verify(stored: str) -> None:
    """An MD5 hash or a damaged value must be replaced instead of raising an error."""
    assert not password_matches(stored, "pencil")


def test_salt_is_random() -> None:
    """Verifiers must not reveal that two passwords are equal."""
    assert verifier("app", "fictif") != verifier("app", "fictif")


def test_verifier_does_not_hold_the_password() -> None:
    """The verifier is sent to the server, and may appear in logs."""
    assert "fictif" not in verifier("app", "fictif")


def test_superuser_s_psql_has_no_password() -> None:
    """The local socket and the system account suffice, so no secret is on the command line."""
    argv = " ".join(psql_argv(CLUSTER.topology))

    assert [n for n, s in CLUSTER.settings.secrets().items() if s.reveal() in argv] == []
