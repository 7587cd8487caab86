"""Test what an operator is told when the SSH connection to a machine fails."""

from __future__ import annotations

import os
import shlex
import tempfile
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import ssh
from citadelle.model.topology.inventory import Machine

SRV1 = Machine("srv1", ssh="admin@srv1")


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Keep the SSH connections in the test's own folder."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(ssh, "SILENT_SECONDS", 0)
    return tmp_path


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
    folder: Path, monkeypatch: pytest.MonkeyPatch, said: str, told: str
) -> None:
    """The error gives the cause and, where there is one, the next step."""
    failing(folder, said, monkeypatch)
    with pytest.raises(ssh.UnreachableError, match=told):
        ssh.run(SRV1, "true")


def test_folder_of_somebody_else(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An account that could write there could intercept the commands sent to the engine."""
    failing(folder, "", monkeypatch)
    own = folder / f"citadelle-{os.getuid()}"
    own.mkdir()
    own.chmod(0o755)
    with pytest.raises(CitadelleError, match="ouvert à d'autres"):
        ssh.run(SRV1, "true")


def test_local_command_runs_without_ssh() -> None:
    """A command for the local machine runs without SSH."""
    assert ssh.run(Machine("ici"), "echo $((1 + 1))") == "2\n"
