"""Test that users, secrets and the ports of one address differ, and that secrets stay hidden."""

from __future__ import annotations

import pytest

from citadelle.model.env.env_file import parse
from citadelle.model.parsing.variables import Secret
from citadelle.model.settings import FIELDS, Settings
from tests.unit import factory
from tests.unit.env_files import WEAK, refusal

SECRETS = [name for name, field in FIELDS.items() if field.metadata["kind"] == "secret"]
USERS = [name for name, field in FIELDS.items() if field.metadata["kind"] == "user"]
PORTS = {
    place: [name for name, field in FIELDS.items() if field.metadata["kind"] == f"port/{place}"]
    for place in ("hôte", "pod", "etcd", "haproxy", "backup")
}


@pytest.mark.parametrize(
    ("place", "first", "second"),
    [(place, names[0], other) for place, names in PORTS.items() for other in names[1:]],
)
def test_port_serves_once_per_address(place: str, first: str, second: str) -> None:
    """Two listeners of one address cannot share a port."""
    port = factory.env()[first].partition(",")[0]
    found = refusal(**{second: port})

    assert found == (
        f".env : le port {port} sert deux fois ({first}, {second}), même adresse : {place}"
    )


def test_port_may_serve_on_several_addresses() -> None:
    """Each container has its own address: 6432 inside and outside is no conflict."""
    names = ("PG_PORT", "ETCD_PEER_PORT", "HAPROXY_RW_PORT", "PGBOUNCER_PORT")
    same = dict.fromkeys((*names, "PGBOUNCER_PUBLISHED_PORTS"), "6432")

    assert parse(factory.env(**same)).pgbouncer_published_ports == (6432,)


def test_published_port_may_be_privileged() -> None:
    """The engine binds the port, so the components' minimum of 1024 does not apply."""
    found = parse(factory.env(HAPROXY_ADMIN_PUBLISHED_PORTS="443"))

    assert found.haproxy_admin_published_ports == (443,)


def test_port_serves_once_in_a_list() -> None:
    """Two load balancers on one machine cannot publish the same port."""
    found = refusal(HAPROXY_RW_PUBLISHED_PORTS="5000,5000")

    assert "le port 5000 sert deux fois" in found


@pytest.mark.parametrize("name", USERS[1:])
def test_user_serves_one_role(name: str) -> None:
    """A shared user would hold the rights of both roles."""
    assert "un utilisateur par rôle" in refusal(**{name: factory.env()[USERS[0]]})


@pytest.mark.parametrize("name", SECRETS[1:])
def test_reused_secret_is_refused(name: str) -> None:
    """A secret that leaks gives access to one listener, not two."""
    found = refusal(**{name: factory.env()[SECRETS[0]]})

    assert found.startswith(f".env : le même secret sert deux fois ({SECRETS[0]}, {name})")


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("", "secret trop court (0 < 20 caractères)"),
        ("kT7.bQ2~mX9_zR4-pL6", "secret trop court (19 < 20 caractères)"),
        (WEAK, "secret trop faible"),
        ("kT7ébQ2émX9ézR4épL6éwN8", "secret refusé"),
    ],
)
def test_poor_secret_is_refused(value: str, reason: str) -> None:
    assert reason in refusal(APP_PASSWORD=value)


def test_every_secret_is_of_the_secret_kind() -> None:
    """A password in an ordinary field would appear in logs and tracebacks."""
    lent = [name for name, field in FIELDS.items() if field.metadata["kind"] == "password"]
    endings = ("_PASSWORD", "_KEY", "_TOKEN", "_SECRET")

    # An access key names an account, as a user does; PGDG_KEY is the path of a public key.
    public = {"BACKUP_S3_KEY", "PGDG_KEY"}
    assert {name for name in FIELDS if name.endswith(endings)} - public == {*SECRETS, *lent}


@pytest.mark.parametrize("show", [repr, str, "{}".format])
def test_settings_hide_their_secrets(show: type[str]) -> None:
    """A settings object may end up in a log or a traceback."""
    found: Settings = parse(factory.env())

    assert [name for name in SECRETS if factory.env()[name] in show(found)] == []


@pytest.mark.parametrize("show", [repr, str, "{}".format])
def test_secret_is_masked_when_printed(show: type[str]) -> None:
    """``reveal()`` is the only way to read it."""
    assert show(Secret("fictif")) == "<secret>"


@pytest.mark.parametrize(
    "value", [factory.env()["POSTGRES_PASSWORD"], WEAK, "kT7.bQ2", "kT7ébQ2émX9ézR4épL6éwN8"]
)
def test_refusal_hides_the_secret(value: str) -> None:
    """An error is copied into tickets: it names the variable, never its value."""
    assert value not in refusal(APP_PASSWORD=value)
