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
def stopped_home(
    certified_cluster: Cluster, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Home:
    """Return the home of a stopped cluster that has data."""
    home = Home(shutil.copytree(certified_cluster.home.path, tmp_path / "home"))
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
def test_name_stored_in_the_data_cannot_change(stopped_home: Home, name: str) -> None:
    """After a rename, Patroni would use a missing role, or the application find no table."""
    assert f"{name} = autre : les données ont été créées avec « " in refused(
        stopped_home, **{name: "autre"}
    )


def test_monitoring_user_may_be_renamed(stopped_home: Home) -> None:
    """A name that the data do not depend on may change."""
    assert refused(stopped_home, MONITORING_USER="regards") == ""


@pytest.mark.parametrize("name", IRREPLACEABLE)
def test_regenerated_secret_is_refused(stopped_home: Home, name: str) -> None:
    """A regenerated secret would not open the existing data, so it is refused before delivery."""
    found = refused(stopped_home, **{name: "autre.mot.de.passe.de.ce.cluster"})

    assert found.startswith(f"{name} a changé")


def test_new_name_without_data(stopped_home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    """After `destroy`, any name may change."""
    monkeypatch.setattr(engine, "names", lambda *_, **_k: [])

    assert refused(stopped_home, APP_DATABASE="autre") == ""


def test_unrecorded_name_is_not_checked(stopped_home: Home) -> None:
    """An earlier version started the cluster without recording the name."""
    kept = [
        line for line in stopped_home.compose_env.read_text().splitlines() if "USER" not in line
    ]
    stopped_home.compose_env.write_text("\n".join(kept))

    assert refused(stopped_home, APP_USER="autre") == ""


def test_stray_node_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compose would remove the containers of an undeclared node, even the primary's."""
    found = ["citadelle-pg4-net", "citadelle-pg4", "citadelle-pg1", "citadelle-bench"]
    monkeypatch.setattr(engine, "names", lambda *_, **_k: found)
    with pytest.raises(CitadelleError, match=r"^pg4 : .*invoke node\.remove pg4"):
        preflight.refuse_undeclared_nodes(factory.CLUSTER)


def give_data_to(monkeypatch: pytest.MonkeyPatch, *nodes: str) -> None:
    """Give these nodes a data volume and no container."""
    found = {"volume": [f"citadelle_data-{node}" for node in nodes]}
    monkeypatch.setattr(engine, "names", lambda kind, **_: found.get(kind, []))


def test_stopped_member_is_not_forgotten(monkeypatch: pytest.MonkeyPatch) -> None:
    """The other members would still count it in the quorum, and tolerate fewer failures."""
    give_data_to(monkeypatch, "etcd1", "etcd2", "etcd3", "etcd4")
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
    """Stopped members that have data cannot admit a new one; empty members form a new cluster."""
    give_data_to(monkeypatch, *known)
    monkeypatch.setattr(volume_files, "content", lambda _cluster, node, *_: known[node])
    refused = pytest.raises(CitadelleError, match=f"^{new} : un membre") if new else nullcontext()
    with refused:
        preflight.refuse_new_members(factory.CLUSTER)


@pytest.fixture
def busy_port() -> Iterator[int]:
    """Yield a port that is already in use."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        yield int(other.getsockname()[1])


def test_busy_port_is_refused(stopped_home: Home, busy_port: int) -> None:
    """The error names the program that holds the port."""
    found = refused(stopped_home, PGBOUNCER_PUBLISHED_PORTS=f"{busy_port},19014")

    assert f"127.0.0.1:{busy_port} (pooled, pgbouncer1) est déjà pris par " in found


def test_address_of_another_machine(stopped_home: Home) -> None:
    """The error blames the address (TEST-NET-1, RFC 5737) rather than a busy port."""
    found = refused(stopped_home, BIND_ADDRESS="192.0.2.1")

    assert "BIND_ADDRESS = 192.0.2.1 n'est pas une adresse de cette machine" in found
    assert "déjà pris" not in found


def test_port_that_this_account_may_not_bind(
    stopped_home: Home, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The engine binds the port, so the operator's own rights do not matter."""
    monkeypatch.setattr(preflight, "_unusable", lambda *_: errno.EACCES)

    assert refused(stopped_home, HAPROXY_RW_PUBLISHED_PORTS="443,19011") == ""
