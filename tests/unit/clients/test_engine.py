"""Test that a command is sent to the engine that hosts the object that it names."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.ssh import tunnel
from citadelle.model.topology.inventory import HERE, LocatedName, Machine

SRV1, SRV2 = Machine("srv1", ssh="srv1"), Machine("srv2", ssh="srv2")
PG1, PG2, HA2 = (
    LocatedName("c-pg1", SRV1),
    LocatedName("c-pg2", SRV2),
    LocatedName("c-haproxy2", SRV2),
)
DOCKER = '#!/bin/sh\necho "$@"\n'
# This fake Compose sends Ctrl-C to its parent, then takes longer to exit than the 0.25 s that
# subprocess.run would wait.
COMPOSE = """#!/usr/bin/env python3
import os, pathlib, signal, sys, time
def end(*_):
    time.sleep(0.5)
    pathlib.Path(__file__).with_name("fini").touch()
    sys.exit(130)
signal.signal(signal.SIGTERM, end)
os.kill(os.getppid(), signal.SIGINT)
while True:
    signal.pause()
"""


@pytest.fixture(autouse=True)
def _fake_docker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Install a `docker` that echoes its arguments, and a socket path for each machine."""
    program = tmp_path / "docker"
    program.write_text(DOCKER)
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(tunnel, "path", lambda machine, _: Path("/s") / machine.name)
    monkeypatch.setattr(tunnel, "engine", lambda _: tunnel.DOCKER)


def test_local_names_go_to_the_local_engine() -> None:
    """Plain names and local names go to the local engine."""
    assert (
        engine.cli.docker("restart", "c-pg1", LocatedName("c-pg2", HERE)) == "restart c-pg1 c-pg2\n"
    )


def test_remote_name_goes_to_its_engine() -> None:
    """The command goes to the engine that hosts the container."""
    assert (
        engine.cli.docker("restart", "-t", "5", PG1) == "--host=unix:///s/srv1 restart -t 5 c-pg1\n"
    )


def test_each_engine_gets_only_its_own_names() -> None:
    """Each engine receives only the names of its own containers."""
    assert engine.cli.docker("stop", PG2, PG1, HA2).splitlines() == [
        "--host=unix:///s/srv2 stop c-pg2 c-haproxy2",
        "--host=unix:///s/srv1 stop c-pg1",
    ]


def test_one_command_line_cannot_address_two_engines() -> None:
    """A single command line can address only one engine."""
    with pytest.raises(CitadelleError, match="une machine à la fois, pas srv1, srv2"):
        engine.cli.command("logs", PG1, PG2)


def test_inspect_keeps_the_order(monkeypatch: pytest.MonkeyPatch) -> None:
    """Callers pair the names with the results by position."""
    names = [PG2, "c-tools", PG1, HA2]
    monkeypatch.setattr(engine.api, "call", lambda machine, path, **_: {path: machine})

    assert engine.api.inspect("container", *names) == [
        {f"/containers/{name}/json": engine.where(name)} for name in names
    ]


def test_names_know_their_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    """A listed name can then be passed to a command, which goes to the right engine."""
    monkeypatch.setattr(engine.api, "list_objects", lambda *_: [{"Name": "c_data"}])
    found = engine.names("volume", [SRV1, SRV2], cluster="c")

    assert {word.machine for word in found if isinstance(word, LocatedName)} == {SRV1, SRV2}


def test_located_name_is_a_plain_string_in_json() -> None:
    """A LocatedName is serialised as a plain string."""
    assert json.dumps({PG1: f"{PG1}-gw"}) == '{"c-pg1": "c-pg1-gw"}'


@pytest.mark.usefixtures("default_signals")
def test_interruption_lets_docker_end_what_it_began(tmp_path: Path) -> None:
    """Killing the client would leave Compose running alongside the next command."""
    (tmp_path / "docker").write_text(COMPOSE)
    with pytest.raises(KeyboardInterrupt):
        engine.cli.docker("compose", "up")

    assert (tmp_path / "fini").exists()


@pytest.mark.parametrize(
    ("output", "unmounted"),
    [
        ("failed to mount local volume: mount /srv/pg:/data: no such file or directory", True),
        ("mounting volume data: mount: special device /srv/pg does not exist", True),
        ("No such container: c-pg1", False),
    ],
)
def test_unmounted_disk_has_its_own_error(tmp_path: Path, output: str, unmounted: bool) -> None:
    """The end of a maintenance waits for a disk, but stops on any other error."""
    (tmp_path / "docker").write_text(f"#!/bin/sh\necho '{output}' >&2; exit 1\n")

    with pytest.raises(CitadelleError) as raised:
        engine.containers.start(PG1, PG2)

    assert isinstance(raised.value, engine.UnmountedDiskError) is unmounted
