"""Test that a pod accepts from etcd only the names and locations that patroni.yml gives.

The filters are in docker/overrides/filters.py.
"""

from __future__ import annotations

import json
from typing import Any

import pytest
import yaml
from overrides import filters

from citadelle.deploy import render
from tests.laboratory import CONTAINERS, PG
from tests.unit import factory

POD = next(container for container in CONTAINERS if container.name == PG[0])
FILE = yaml.safe_load(render.files(factory.topology(), POD, "")["patroni.yml"])["etcd3"]
HONEST: dict[str, Any] = FILE["shared"]
EVIL = "touch /tmp/evil"


def filtered(key: str, value: Any) -> Any:  # noqa: ANN401  # JSON
    """Return the value of an etcd key as Patroni receives it from the filter."""
    text = value if isinstance(value, str) else json.dumps(value)
    if key == "config":
        return filters.shared(filters.parsed(text), HONEST | {"pause": False})
    return filters.member(filters.parsed(text), FILE["members"][key.removeprefix("members/")])


def parameters(**more: object) -> dict[str, Any]:
    """Return the shared configuration with other parameters of PostgreSQL."""
    ours = HONEST["postgresql"]
    return HONEST | {"postgresql": ours | {"parameters": ours["parameters"] | more}}


def test_own_configuration_is_accepted() -> None:
    """A pause that an operator requested is accepted too."""
    assert filtered("config", HONEST | {"pause": True}) == HONEST | {"pause": True}


def test_changed_numeric_value_is_accepted() -> None:
    """`invoke up` changes a value in etcd before the pods restart."""
    assert filtered("config", parameters(max_connections=77)) == parameters(max_connections=77)


@pytest.mark.parametrize(
    "hostile",
    [
        HONEST | {"standby_cluster": {"host": "evil", "restore_command": EVIL}},
        HONEST | {"standby_cluster": {"host": "evil", "create_replica_methods": [EVIL]}},
        HONEST | {"slots": {"x": {"type": "logical", "database": "app", "plugin": "/tmp/evil"}}},
        HONEST | {"postgresql": HONEST["postgresql"] | {"config_base_name": "../evil"}},
        HONEST
        | {"postgresql": HONEST["postgresql"] | {"recovery_conf": {"restore_command": EVIL}}},
        parameters(archive_command=EVIL),
        parameters(**{"zz.a = '1'\narchive_command": EVIL}),
        parameters(**{"include_dir '/tmp' #": "x"}),
        parameters(**{"max_connections\n": 300}),
    ],
)
def test_unlisted_key_is_dropped(hostile: dict[str, Any]) -> None:
    """Any key that patroni.yml does not list as shared is dropped."""
    assert filtered("config", hostile) == HONEST


@pytest.mark.parametrize(
    "value",
    ["replica'\narchive_command = 'evil", "replica\0", "a b", 5, None, ["replica"], {"a": 1}],
)
def test_unsafe_value_is_ignored(value: object) -> None:
    """A value is ignored if it could end its line, or if it has the wrong type."""
    assert filtered("config", parameters(wal_level=value)) == HONEST


@pytest.mark.parametrize("text", ["", "evil", "[]", "7", "null"])
def test_configuration_without_sense_is_empty(text: str) -> None:
    """Patroni would fail on it, and give up its leader lock."""
    assert filtered("config", text) == {}


def test_member_state_comes_from_etcd() -> None:
    """A member's state comes from etcd, but its addresses come from patroni.yml."""
    said = {"state": "running", "role": "replica", "xlog_location": 7, "tags": {"clonefrom": True}}

    assert filtered("members/pg2", said) == said | FILE["members"]["pg2"]


@pytest.mark.parametrize(
    "hostile",
    [
        {"restore_command": EVIL},
        {"archive_cleanup_command": EVIL},
        {"api_url": "http://evil:80/patroni"},
        {"conn_url": "postgres://evil:5432/postgres"},
        {"conn_kwargs": {"host": "pg2", "sslcrldir": "x\tsslmode=disable\thostaddr=192.0.2.1"}},
    ],
)
def test_member_addresses_in_etcd_are_ignored(hostile: dict[str, Any]) -> None:
    """A member's key cannot make a replica run a command either."""
    assert filtered("members/pg2", hostile) == FILE["members"]["pg2"]


def test_list_from_etcd_is_ignored() -> None:
    """A list such as ignore_slots could contain anything."""
    assert filtered("config", HONEST | {"ignore_slots": [{"name": "a\nb"}]}) == HONEST
