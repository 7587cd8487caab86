"""Test the preflight refusals of `up`: exit code 2, a reason in French and nothing created."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.machines import preflight, survey
from citadelle.model.cluster import Cluster
from tests.objects import named
from tests.operator import invoke


def refused(done: CompletedProcess[str]) -> str:
    """Return the message of a clean refusal."""
    assert done.returncode == 2, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done.stderr


def objects(cluster: Cluster) -> list[str]:
    """Return everything of the cluster that exists in the engine."""
    return [name for kind in ("container", "network") for name in named(kind, cluster.name)]


@pytest.fixture
def taken_port(cluster: Cluster) -> Iterator[int]:
    """A published port of the cluster that this process listens on."""
    endpoint = cluster.topology.endpoint("rw", "haproxy1")
    with socket.socket() as listener:
        # The port may still be in TIME_WAIT after an earlier test.
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind((endpoint.host, endpoint.port))
        listener.listen()
        yield endpoint.port


def test_port_taken_names_port_and_process(cluster: Cluster, taken_port: int) -> None:
    message = refused(invoke(cluster.home, "up"))
    assert str(taken_port) in message
    assert Path("/proc/self/comm").read_text().strip() in message
    assert objects(cluster) == []


@pytest.fixture
def foreign_volume(cluster: Cluster) -> Iterator[str]:
    """A volume that a cluster of the same name and another authority has left."""
    name = f"{cluster.name}_data-pg1"
    labels = {"cluster": cluster.name, "ca": "0123456789abcdef"}
    options = [f"--label=fr.citadelle.{key}={value}" for key, value in labels.items()]
    engine.cli.docker("volume", "create", *options, name)
    yield name
    engine.cli.docker("volume", "rm", name)


def test_volume_of_another_authority_is_refused_by_name(
    cluster: Cluster, foreign_volume: str
) -> None:
    message = refused(invoke(cluster.home, "up"))
    assert foreign_volume in message
    assert "0123456789abcdef" in message
    assert objects(cluster) == []


def test_destroy_leaves_what_is_not_ours(cluster: Cluster, foreign_volume: str) -> None:
    """`destroy` removes nothing that another authority made, whatever its name."""
    done = invoke(cluster.home, "destroy", "--yes")
    assert done.returncode == 0, done.stderr
    assert engine.api.inspect("volume", foreign_volume)


def test_unreachable_engine_is_reported_with_the_command_to_start_it(cluster: Cluster) -> None:
    message = refused(invoke(cluster.home, "up", DOCKER_HOST="unix:///nonexistent.sock"))
    assert "./bootstrap" in message


@pytest.mark.parametrize(("limit", "word"), [("MEMORY_BYTES", "mémoire"), ("DISK_BYTES", "disque")])
def test_lack_of_memory_or_disk_is_refused(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, limit: str, word: str
) -> None:
    monkeypatch.setattr(survey, limit, 2**60)
    with pytest.raises(CitadelleError, match=f"{word}.* libres, "):
        preflight.check(cluster)


def test_destroy_with_a_wrong_confirmation_is_refused(cluster: Cluster) -> None:
    message = refused(invoke(cluster.home, "destroy", stdin="oui\n"))
    assert "Rien n'a été supprimé" in message
