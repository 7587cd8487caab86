"""Test what an operator is told when the SSH connection to a machine fails."""

from __future__ import annotations

import os
import shlex
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from citadelle.base import unix_sockets
from citadelle.base.errors import CitadelleError
from citadelle.clients import ssh
from citadelle.clients.ssh import connection
from citadelle.model.topology.inventory import Machine

SRV1 = Machine("srv1", ssh="admin@srv1")


@pytest.fixture(autouse=True)
def folder(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Keep the SSH connections in a folder of the test's own, whose path is short."""
    monkeypatch.setattr(connection, "SILENT_SECONDS", 0)
    with tempfile.TemporaryDirectory(dir="/tmp") as short:
        monkeypatch.setattr(tempfile, "tempdir", short)
        monkeypatch.setattr(unix_sockets, "FALLBACK", Path(short))
        yield Path(short)


def failing(folder: Path, said: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put first on PATH an ``ssh`` that fails as OpenSSH does."""
    program = folder / "ssh"
    program.write_text(f"#!/bin/sh\nprintf %s {shlex.quote(said)} >&2\nexit 255\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=":")


@pytest.mark.parametrize(
    ("said", "told"),
    [
        ("@ WARNING: REMOTE HOST IDENTIFICATION HAS CHANGED! @\nHost key verification failed.",
         "srv1 : sa clé d'hôte a changé"),
        ("No ED25519 host key is known for srv1 and you have requested strict checking.\n"
         "Host key verification failed.", "srv1 : clé d'hôte inconnue. Lancez « ssh admin@srv1 »"),
        ("admin@srv1: Permission denied (publickey).", "srv1 : accès refusé. Chargez votre clé"),
        ("ssh: connect to host srv1 port 22: No route to host\r\n",
         r"srv1 : ne répond pas \(ssh: connect to host srv1 port 22: No route to host\)"),
    ],
)  # fmt: skip
def test_ssh_error_gives_its_cause_and_next_step(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, said: str, told: str
) -> None:
    """The error gives the cause and, where there is one, the next step."""
    failing(tmp_path, said, monkeypatch)
    with pytest.raises(ssh.UnreachableError, match=told):
        ssh.run(SRV1, "true")


def test_folder_of_somebody_else(
    folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An account that could write there could intercept the commands sent to the engine."""
    failing(tmp_path, "", monkeypatch)
    own = folder / f"citadelle-{os.getuid()}"
    own.mkdir()
    own.chmod(0o755)
    with pytest.raises(CitadelleError, match="ouvert à d'autres"):
        ssh.run(SRV1, "true")


def test_local_command_runs_without_ssh() -> None:
    """A command for the local machine runs without SSH."""
    assert ssh.run(Machine("ici"), "echo $((1 + 1))") == "2\n"


@pytest.mark.parametrize("name", ["x" * 120, "a:b", "100%", "mes données"])
def test_sockets_avoid_an_unsuitable_tmpdir(folder, monkeypatch, name):
    monkeypatch.setattr(tempfile, "tempdir", str(folder / name))

    assert connection._control(SRV1).is_relative_to(folder / f"citadelle-{os.getuid()}")


def test_control_socket_fits_in_the_longest_accepted_tmpdir(folder, monkeypatch):
    """OpenSSH first binds it with a suffix of 17 bytes, and a UID may have ten digits."""
    longest = Path(f"{folder}/".ljust(unix_sockets.MAX_FOLDER_BYTES, "x"))
    longest.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(longest))
    control = connection._control(SRV1)
    control.parent.mkdir()
    missing_digits = 10 - len(str(os.getuid()))

    assert control.is_relative_to(longest)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(control) + "x" * (17 + missing_digits))


def test_error_names_tmpdir_when_no_folder_suits(folder, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(folder / ("x" * 120)))
    monkeypatch.setattr(unix_sockets, "FALLBACK", folder / "absent")
    with pytest.raises(CitadelleError, match="TMPDIR de 48 caractères au plus"):
        connection._control(SRV1)
