"""Test that the encryption proof searches for every value that must stay unreadable."""

from __future__ import annotations

from citadelle.lab.wire import prove
from citadelle.lab.wire.canaries import SHORTEST, Canaries
from citadelle.model.settings import FIELDS
from tests.unit import factory

CANARY = "CANARI-0123456789abcdef"
LONG = "a" * SHORTEST
USERS = {name for name, field in FIELDS.items() if field.metadata["kind"] == "user"}


def test_every_secret_is_searched() -> None:
    """Each secret is labelled with the name of its variable."""
    settings = factory.topology(APP_USER=LONG).settings
    found = prove.canary_values(settings, CANARY)
    secrets = {name: value.reveal().encode() for name, value in settings.secrets().items()}

    assert secrets
    assert {name: found.get(name) for name in secrets} == secrets
    assert found.keys() == {"donnée et texte SQL", *secrets, *USERS}
    assert found["donnée et texte SQL"] == CANARY.encode()


def test_a_short_user_is_left_out() -> None:
    """A short name would match ciphertext by chance."""
    usual = prove.canary_values(factory.topology(APP_USER=LONG).settings, CANARY)
    found = prove.canary_values(factory.topology(APP_USER=LONG[1:]).settings, CANARY)

    assert usual.keys() - found.keys() == {"APP_USER"}
    assert all(label in Canaries(found).labels(value) for label, value in found.items())
