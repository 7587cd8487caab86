"""Test how `verify` finds whether a folder has a cluster."""

import pytest

from citadelle.apply.record import workstation
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.lab.verify import own_cluster
from tests.unit import factory


@pytest.fixture
def certified(tmp_path, monkeypatch):
    """Return a folder after `invoke certs`."""
    home = Home(tmp_path)
    files.replace(home.pki / "server" / "ca.crt", b"certificate")
    monkeypatch.setattr(own_cluster.Cluster, "load", factory.cluster)
    return home


def test_new_folder_has_no_cluster(tmp_path):
    assert not own_cluster.is_deployed(Home(tmp_path))


def test_folder_has_a_cluster_from_up_to_destroy(certified, monkeypatch):
    """This holds even if its containers and volumes were removed by hand."""
    monkeypatch.setattr(own_cluster, "owned", lambda *_: [])
    assert not own_cluster.is_deployed(certified)

    files.replace(certified.applied, b"digest")
    assert own_cluster.is_deployed(certified)

    workstation.forget(certified)
    assert not own_cluster.is_deployed(certified)


@pytest.mark.parametrize("left", ["volume", "container"])
def test_cluster_without_a_record_is_found_on_its_servers(certified, monkeypatch, left):
    monkeypatch.setattr(own_cluster, "owned", lambda _, kind: ["pg1"] if kind == left else [])

    assert own_cluster.is_deployed(certified)


def test_silent_servers_are_not_taken_for_empty_ones(certified, monkeypatch):
    def unreachable(*_):
        raise CitadelleError("srv1 injoignable")

    monkeypatch.setattr(own_cluster, "owned", unreachable)

    with pytest.raises(CitadelleError, match="srv1"):
        own_cluster.is_deployed(certified)
