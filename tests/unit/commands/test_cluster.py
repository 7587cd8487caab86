"""Test how every command handles an interruption, a missing terminal and its arguments."""

from __future__ import annotations

import errno
import os
import signal

import pytest
from invoke.exceptions import Exit

from citadelle.apply.components import teardown
from citadelle.apply.procedures import restart
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.commands import shared, terminals
from citadelle.model.cluster import Cluster
from citadelle.observe.snapshot import Status
from tests.unit import factory

TOPOLOGY = factory.topology()


@pytest.mark.usefixtures("default_signals")
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_end_of_the_session_is_an_interruption(number: signal.Signals) -> None:
    """If an SSH session drops during `roll`, the command must still clean up."""
    undone = []

    def command() -> None:
        with shared.handle_errors():
            try:
                os.kill(os.getpid(), number)
            finally:
                undone.append(number)

    with pytest.raises(Exit) as ended:
        command()

    assert (ended.value.code, undone) == (130, [number])


def test_no_terminal_to_confirm() -> None:
    """This happens when a script runs `destroy` without --yes."""
    with pytest.raises(Exit) as ended, shared.handle_errors():
        raise EOFError

    assert ended.value.code == 2
    assert "pas de terminal" in str(ended.value)


def test_full_disk_is_no_traceback() -> None:
    """The message names the file that could not be written."""
    with pytest.raises(Exit) as ended, shared.handle_errors():
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), "reports/audit.html")

    assert ended.value.code == 2
    assert "(reports/audit.html)" in str(ended.value)


def test_destroy_removes_volumes_despite_a_busy_network(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stale endpoint keeps a network in use, but the volumes are still removed."""
    there = {"container": ["pg1"], "network": ["pg", "dcs"], "volume": ["data-pg1"]}

    def remove(kind: str, *argv: str) -> None:
        there[kind] = [name for name in there[kind] if name not in argv or name == "pg"]
        if "pg" in argv:
            raise CitadelleError("docker network rm a échoué : pg has active endpoints")

    monkeypatch.setattr(engine, "names", lambda kind, **_: there[kind])
    monkeypatch.setattr(engine, "remove", remove)
    monkeypatch.setattr(engine.volumes, "find", lambda *_, **__: [])
    with pytest.raises(
        teardown.NetworksLeftError, match=r"3 objets supprimés ; restent : pg \(docker"
    ):
        teardown.destroy("citadelle", "0123")

    assert there == {"container": [], "network": ["pg"], "volume": []}


def test_arguments_are_parted_as_by_a_shell() -> None:
    assert terminals.split_arguments('get "une clé" --prefix') == ["get", "une clé", "--prefix"]
    with pytest.raises(CitadelleError, match="guillemet"):
        terminals.split_arguments('get "une clé')


@pytest.fixture
def docker_calls(monkeypatch: pytest.MonkeyPatch) -> list[tuple[str, ...]]:
    """Return the list that records the calls to docker."""
    found: list[tuple[str, ...]] = []
    monkeypatch.setattr(engine.cli, "docker", lambda *argv, **_: found.append(argv))
    monkeypatch.setattr(restart, "wait_progressing", lambda *_: None)
    return found


@pytest.mark.parametrize("node", ["pg1-net", "pgbouncer1-net", "pg1-gw", "pg9"])
def test_restart_takes_machines_only(
    certified_cluster: Cluster, docker_calls: list[tuple[str, ...]], node: str
) -> None:
    """Restarting a pause container would leave its pod in a dead network namespace."""
    with pytest.raises(CitadelleError, match=f"Nœud inconnu : {node}"):
        restart.prepare(certified_cluster, node)

    assert docker_calls == []


def test_restart_leaves_the_network(
    certified_cluster: Cluster, docker_calls: list[tuple[str, ...]]
) -> None:
    """PostgreSQL, its gateway and its sidecars restart, but not the pause container."""
    restart.run(certified_cluster, "pg1", Status(certified_cluster.topology, "", [], [], {}))

    names = [f"citadelle-pg1{part}" for part in ("", "-gw", "-log", "-agent", "-metrics")]
    assert docker_calls == [("restart", "--time=60", *names)]
