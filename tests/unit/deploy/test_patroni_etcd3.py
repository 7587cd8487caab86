"""What a pod believes of etcd (docker/patroni/etcd3.py): patroni.yml's own names and places."""

from __future__ import annotations

import json
from contextlib import suppress
from types import SimpleNamespace
from typing import Any

import pytest
import yaml

from citadelle.deploy import render
from tests.laboratory import CONTAINERS, PG
from tests.unit import factory, image_files


class AuthNotEnabledError(Exception):
    """What an etcd without users answers to a login."""


class Client:
    """As Patroni's, it has no token while it logs in."""

    _token, users, answers = "first", True, True

    def __init__(self, set_base_uri):
        self.set_base_uri = set_base_uri

    def call_rpc(self, *_):
        """Answer a login."""
        if not self.answers:
            raise TimeoutError
        if not self.users:
            raise AuthNotEnabledError
        return {"token": "next"}

    def authenticate(self, *, auth_request_func=None, **_):
        """Log in."""
        self._token = None
        with suppress(AuthNotEnabledError):
            self._token = (auth_request_func or self.call_rpc)("/auth/authenticate")["token"]


class Plain:
    """Stands for Patroni's class, which would make its objects of these keys."""

    _CONFIG, _MEMBERS = "config", "members/"
    _name = PG[0]

    def __init__(self, _config: dict[str, Any], _mpp: object) -> None:
        self._client = Client(self._connect)

    def retry(self, method):
        """Once is enough."""
        return method(retry=None)

    def _postgresql_cluster_loader(self, _path):
        return "keys"

    def _connect(self, member: str) -> None:
        self.member = member

    def _cluster_from_nodes(self, nodes: dict[str, dict[str, Any]]) -> dict[str, Any]:
        return {key: json.loads(node["value"]) for key, node in nodes.items()}


PATRONI = SimpleNamespace(
    Etcd3=Plain, Etcd3Error=OSError, AuthNotEnabled=AuthNotEnabledError, AuthFailed=PermissionError
)
etcd3 = image_files.load(
    "patroni/etcd3.py", **{"patroni.dcs": SimpleNamespace(etcd3_patroni=PATRONI)}
)
POD = next(container for container in CONTAINERS if container.name == PG[0])
FILE = yaml.safe_load(render.files(factory.topology(), POD, "")["patroni.yml"])["etcd3"]
HONEST: dict[str, Any] = FILE["shared"]
EVIL = "touch /tmp/evil"


def believed(key: str, value: Any) -> Any:  # noqa: ANN401  # JSON
    """Return what reaches Patroni of a key; None when nothing does."""
    text = value if isinstance(value, str) else json.dumps(value)
    node = {"key": key, "value": text, "mod_revision": "1"}
    return etcd3.Etcd3(FILE, None)._cluster_from_nodes({key: node}).get(key)


def parameters(**more: object) -> dict[str, Any]:
    """Return the shared configuration with other parameters of PostgreSQL."""
    ours = HONEST["postgresql"]
    return HONEST | {"postgresql": ours | {"parameters": ours["parameters"] | more}}


def test_nearest_member_is_asked_first() -> None:
    """Another machine's death does not keep a standby from being promoted."""
    assert etcd3.Etcd3(FILE, None).member == "https://etcd1:2379"


def test_keys_are_read_while_the_watcher_logs_in():
    """During an election of etcd no login is answered, and a failed read demotes the primary."""
    dcs = etcd3.Etcd3(FILE, None)
    dcs._client._token, dcs._client.answers = None, False

    assert dcs._postgresql_cluster_loader("/") == "keys"


def test_etcd_without_users_is_refused_until_it_has_some():
    """It has lost its data."""
    dcs = etcd3.Etcd3(FILE, None)
    dcs._client.users = False
    dcs._client.authenticate()

    with pytest.raises(OSError, match="perdu ses données"):
        dcs._postgresql_cluster_loader("/")
    dcs._client.users = True
    assert dcs._postgresql_cluster_loader("/") == "keys"


def test_own_configuration_is_believed() -> None:
    """All of it, and the pause that an operator asked for."""
    assert believed("config", HONEST | {"pause": True}) == HONEST | {"pause": True}


def test_other_number_is_believed() -> None:
    """`invoke up` changes a value in etcd before the pods restart."""
    assert believed("config", parameters(max_connections=77)) == parameters(max_connections=77)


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
def test_other_name_is_not(hostile: dict[str, Any]) -> None:
    """Whatever it would do: what patroni.yml does not share does not exist."""
    assert believed("config", hostile) == HONEST


@pytest.mark.parametrize(
    "value",
    ["replica'\narchive_command = 'evil", "replica\0", "a b", 5, None, ["replica"], {"a": 1}],
)
def test_value_that_is_no_word_is_not(value: object) -> None:
    """A string that could end its line, or another type than ours."""
    assert believed("config", parameters(wal_level=value)) == HONEST


@pytest.mark.parametrize("text", ["", "evil", "[]", "7", "null"])
def test_configuration_without_sense_is_empty(text: str) -> None:
    """Patroni, that fails on it, would give up its lock."""
    assert believed("config", text) == {}


def test_member_says_how_it_is() -> None:
    """Its state reaches the others; where it lives, they know."""
    said = {"state": "running", "role": "replica", "xlog_location": 7, "tags": {"clonefrom": True}}

    assert believed("members/pg2", said) == said | FILE["members"]["pg2"]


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
def test_member_sends_nobody_elsewhere(hostile: dict[str, Any]) -> None:
    """Nor has a replica run a command."""
    assert believed("members/pg2", hostile) == FILE["members"]["pg2"]


def test_unknown_member_does_not_exist() -> None:
    """A name of etcd's own choice would be an address too."""
    assert believed("members/192.0.2.1", {"state": "running"}) is None


def test_operator_s_tool_sees_what_is_written() -> None:
    """patronictl.yml shares nothing: `show-config` shows an intruder's settings."""
    node = {"key": "config", "value": '{"intrus": 1}', "mod_revision": "1"}
    found = etcd3.Etcd3({name: FILE[name] for name in ("members", "hosts")}, None)

    assert found._cluster_from_nodes({"config": node}) == {"config": {"intrus": 1}}


def test_list_is_never_etcd_s() -> None:
    """Which slots Patroni leaves alone: anything could stand in it."""
    assert believed("config", HONEST | {"ignore_slots": [{"name": "a\nb"}]}) == HONEST
