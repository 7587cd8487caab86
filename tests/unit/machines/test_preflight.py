"""Test what the preflight checks refuse before anything is changed, and their messages."""

from __future__ import annotations

import errno
import shutil
import socket
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.oneoff import volume_files
from citadelle.deploy import compose
from citadelle.machines import preflight
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FROZEN
from citadelle.model.topology.credentials import IRREPLACEABLE
from tests.unit import factory

TOPOLOGY = factory.topology()


@pytest.fixture
def place(ready: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Home:
    """The home of a cluster that was brought up, and has data; nothing runs."""
    home = Home(shutil.copytree(ready.home.path, tmp_path / "home"))
    monkeypatch.setattr("citadelle.deploy.images.tag", lambda *_, **__: "etiquette")
    compose.write(factory.cluster(home))
    monkeypatch.setattr(pki, "require", lambda *_: None)
    volumes = {"volume": ["citadelle_data-pg1"]}
    monkeypatch.setattr(engine, "require", lambda: None)
    monkeypatch.setattr(engine, "names", lambda kind, **_: volumes.get(kind, []))
    monkeypatch.setattr(engine.api, "list_objects", lambda *_, **_k: [])
    monkeypatch.setattr(preflight, "_resources", lambda _: ())
    monkeypatch.setattr(preflight, "_unfit", lambda *_: ())
    return home


def refused(home: Home, **changes: str) -> str:
    """Return why a cluster with these variables may not start."""
    try:
        preflight.check(factory.cluster(home, **changes))
    except CitadelleError as error:
        return str(error)
    return ""


@pytest.mark.parametrize("name", FROZEN)
def test_name_that_the_data_bear(place: Home, name: str) -> None:
    """Patroni would connect as a role that does not exist, the application find no table."""
    assert f"{name} = autre : les données ont été créées avec « " in refused(
        place, **{name: "autre"}
    )


def test_same_names(place: Home) -> None:
    """And what is not the data's may change."""
    assert refused(place, MONITORING_USER="regards") == ""


@pytest.mark.parametrize("name", IRREPLACEABLE)
def test_env_made_anew(place: Home, name: str) -> None:
    """Its secret opens nothing that is there: said before anybody receives another wrong one."""
    found = refused(place, **{name: "autre.mot.de.passe.de.ce.cluster"})

    assert found.startswith(f"{name} a changé")


def test_new_name_without_data(place: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    """After `destroy`, everything may be another."""
    monkeypatch.setattr(engine, "names", lambda *_, **_k: [])

    assert refused(place, APP_DATABASE="autre") == ""


def test_name_never_noted(place: Home) -> None:
    """The cluster was brought up by a version that did not remember it."""
    kept = [line for line in place.compose_env.read_text().splitlines() if "USER" not in line]
    place.compose_env.write_text("\n".join(kept))

    assert refused(place, APP_USER="autre") == ""


def test_stray_node_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compose would remove the containers of a node whose line is gone, the primary's too."""
    found = ["citadelle-pg4-net", "citadelle-pg4", "citadelle-pg1", "citadelle-bench"]
    monkeypatch.setattr(engine, "names", lambda *_, **_k: found)
    with pytest.raises(CitadelleError, match=r"^pg4 : .*invoke node\.remove pg4"):
        preflight.refuse_undeclared_nodes(factory.CLUSTER)


def having(monkeypatch: pytest.MonkeyPatch, *nodes: str) -> None:
    """Let these nodes have data, and no container."""
    found = {"volume": [f"citadelle_data-{node}" for node in nodes]}
    monkeypatch.setattr(engine, "names", lambda kind, **_: found.get(kind, []))


def test_stopped_member_is_not_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """The others would still count it: of five, three would be left without a margin."""
    having(monkeypatch, "etcd1", "etcd2", "etcd3", "etcd4")
    with pytest.raises(CitadelleError, match=r"^etcd4 : .*Remettez-la"):
        preflight.refuse_undeclared_nodes(factory.CLUSTER)


@pytest.mark.parametrize(
    ("known", "new"),
    [
        ({"etcd1": ["member"], "etcd2": ["member"]}, "etcd3"),
        ({"etcd1": [], "etcd2": ["member"]}, "etcd3"),
        ({"etcd1": [], "etcd2": []}, ""),
        ({}, ""),
    ],
)
def test_member_joins_only_those_that_serve(
    monkeypatch: pytest.MonkeyPatch, known: dict[str, list[str]], new: str
) -> None:
    """Started beside the others' data, it would never be let in; all new, they make a cluster."""
    having(monkeypatch, *known)
    monkeypatch.setattr(volume_files, "content", lambda _cluster, node, *_: known[node])
    refused = pytest.raises(CitadelleError, match=f"^{new} : un membre") if new else nullcontext()
    with refused:
        preflight.refuse_new_members(factory.CLUSTER)


@pytest.fixture
def taken() -> Iterator[int]:
    """A port that something else listens on."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        yield int(other.getsockname()[1])


def test_busy_port(place: Home, taken: int) -> None:
    """Who holds it is said."""
    found = refused(place, PGBOUNCER_PUBLISHED_PORTS=f"{taken},19014")

    assert f"127.0.0.1:{taken} (pooled, pgbouncer1) est déjà pris par " in found


def test_address_of_another_machine(place: Home) -> None:
    """No port is busy: the address is wrong (TEST-NET-1, RFC 5737)."""
    found = refused(place, BIND_ADDRESS="192.0.2.1")

    assert "BIND_ADDRESS = 192.0.2.1 n'est pas une adresse de cette machine" in found
    assert "déjà pris" not in found


def test_port_that_this_account_may_not_bind(place: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    """The engine binds it, not the operator."""
    monkeypatch.setattr(preflight, "_unusable", lambda *_: errno.EACCES)

    assert refused(place, HAPROXY_RW_PUBLISHED_PORTS="443,19011") == ""
