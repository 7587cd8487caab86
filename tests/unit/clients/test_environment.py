"""Test which of the operator's variables reach Compose and libpq."""

import os
import subprocess

from psycopg import pq

from citadelle.base import environment
from citadelle.clients.engine import cli


def test_compose_sees_neither_its_own_variables_nor_those_of_its_file(tmp_path, monkeypatch):
    docker = tmp_path / "docker"
    docker.write_text("#!/bin/sh\nenv\n")
    docker.chmod(0o755)
    monkeypatch.setattr(cli, "client", lambda: str(docker))
    (tmp_path / "compose.env").write_text("CLUSTER_NAME=ici\nIMAGE_TAG=a\n")
    for name in ("CLUSTER_NAME", "IMAGE_TAG", "COMPOSE_PROJECT_NAME", "DOCKER_CONTEXT"):
        monkeypatch.setenv(name, "ailleurs")

    line = cli.command("compose", f"--env-file={tmp_path / 'compose.env'}", "up")
    seen = subprocess.check_output(line, text=True).splitlines()

    assert [one for one in seen if one.endswith("=ailleurs")] == ["DOCKER_CONTEXT=ailleurs"]


def test_every_variable_that_libpq_declares_is_removed(monkeypatch):
    names = {one.envvar.decode() for one in pq.Conninfo.get_defaults() if one.envvar}
    assert "PGHOSTADDR" in names
    monkeypatch.setattr(environment, "_removed", {})
    for name in names:
        monkeypatch.setenv(name, "ailleurs")

    environment.prepare()

    assert not names & os.environ.keys()
    assert names <= environment.of_operator().keys()
