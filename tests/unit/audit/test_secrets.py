"""Test that the audit finds a planted secret in any place or form, and never shows its value."""

from __future__ import annotations

import base64
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from citadelle.audit.controls import secrets
from citadelle.audit.inspection import volume_files
from citadelle.audit.reads import fresh
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, streams
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.log_paths import JOURNAL
from tests.unit.factory import CLUSTER

NAME = "APP_PASSWORD"
VALUE = CLUSTER.settings.secrets()[NAME].reveal().encode()


@pytest.fixture
def cluster(certified_cluster: Cluster) -> Cluster:
    """Return a cluster that is not running; each test fakes what the control reads."""
    return fresh(certified_cluster)


def set_docker_output(monkeypatch: pytest.MonkeyPatch, path: Path, content: bytes) -> None:
    """Make every streamed docker command print this content."""
    path.write_bytes(content)
    monkeypatch.setattr(engine.cli, "command", lambda *_: ["cat", str(path)])
    monkeypatch.setattr(engine, "stream_command", lambda *_, **__: ["cat", str(path)])


@pytest.mark.parametrize("leak", [VALUE, base64.b64encode(VALUE)], ids=["raw", "base64"])
def test_secret_in_a_log_turns_red(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cluster: Cluster, leak: bytes
) -> None:
    """The finding names the variable and the place, but not the value."""
    set_docker_output(monkeypatch, tmp_path / "log", b"LOG: connecting with " + leak + b"\n")
    finding = secrets._logs(cluster)
    assert (finding.ok, f"{NAME} trouvé dans docker logs" in finding.seen) == (False, True)
    assert VALUE.decode() not in str(finding)


def test_empty_logs_are_unverifiable(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cluster: Cluster
) -> None:
    """A control that read nothing must not pass."""
    set_docker_output(monkeypatch, tmp_path / "log", b"")
    with pytest.raises(CitadelleError, match="rien n'a été lu"):
        secrets._logs(cluster)


def test_secret_in_a_kept_log_turns_red(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cluster: Cluster
) -> None:
    """The output of Patroni, etcd, HAProxy and PgBouncer is in their keeper's journal only."""
    (tmp_path / "pgbouncer1").mkdir()
    (tmp_path / "pgbouncer1" / "2027-01-01T000000.json").write_bytes(VALUE)

    def stream_command(_container: str, *argv: str, user: str = "") -> list[str]:
        if JOURNAL not in argv:
            return ["echo", "LOG: database system is ready"]
        assert user == str(UID[Role.LOG])
        return [word.replace(JOURNAL, str(tmp_path)) for word in argv]

    monkeypatch.setattr(engine, "stream_command", stream_command)
    monkeypatch.setattr(engine.containers, "log_command", lambda _: ["true"])

    assert f"{NAME} trouvé dans journaux gardés par pg1-log" in secrets._logs(cluster).seen


def test_clean_log_is_green(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cluster: Cluster
) -> None:
    set_docker_output(monkeypatch, tmp_path / "log", b"LOG: database system is ready\n")
    assert secrets._logs(cluster).ok


def test_secret_in_a_description_turns_red(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster
) -> None:
    """`docker inspect` shows a container's environment to any user of the engine."""
    described = [{"Config": {"Env": [f"PGPASSWORD={VALUE.decode()}"]}}]
    monkeypatch.setattr(engine.api, "inspect", lambda *_: described)
    monkeypatch.setattr(secrets, "_images", lambda _: ["image"])
    monkeypatch.setattr(engine.images, "history", lambda _: [])
    monkeypatch.setattr("citadelle.clients.engine.names", lambda *_argv, **_labels: ["objet"])
    assert f"{NAME} trouvé dans docker container inspect" in secrets._descriptions(cluster).seen


def test_secret_in_a_process_turns_red(monkeypatch: pytest.MonkeyPatch, cluster: Cluster) -> None:
    """Every account of the machine can read a command line."""
    shown = "PID CMD\n1 psql password=" + VALUE.decode() + "\n=== lu /proc/1/environ\n"
    monkeypatch.setattr(engine.containers, "processes", lambda _: "1 init")
    monkeypatch.setattr(engine, "execute", lambda *_, **__: shown)
    assert f"{NAME} trouvé dans /proc de " in secrets._processes(cluster).seen


def test_hidden_first_process_is_not_clean(
    monkeypatch: pytest.MonkeyPatch, cluster: Cluster
) -> None:
    """An environment that was not read is not declared free of secrets."""
    monkeypatch.setattr(engine.containers, "processes", lambda _: "1 init")
    monkeypatch.setattr(engine, "execute", lambda *_, **__: "=== caché /proc/1/environ\n")
    with pytest.raises(CitadelleError, match="processus 1 illisible"):
        secrets._processes(cluster)


def test_secret_in_a_report_turns_red(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cluster: Cluster
) -> None:
    """Reports are sent to others."""
    (tmp_path / "reports").mkdir()
    (tmp_path / "reports" / "junit.xml").write_bytes(b"<failure>" + VALUE)
    monkeypatch.setattr(secrets, "SITE", tmp_path)
    assert secrets._reports(cluster).seen == f"{NAME} trouvé dans reports/junit.xml"


def test_own_keys_and_env_are_not_reports(certified_cluster: Cluster, cluster: Cluster) -> None:
    """These files are meant to hold secrets, and have mode 0600."""
    names = {path.name for path in secrets.generated_files(cluster, certified_cluster.home.path)}
    assert {name for name in names if name == ".env" or name.endswith(".key")} == set()


@pytest.mark.skipif(
    shutil.which("git") is None, reason="git absent : un bundle s'installe sans lui"
)
def test_secret_of_an_old_commit_turns_red(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, cluster: Cluster
) -> None:
    """A file that was removed is still in the history."""
    author = ["-c", "user.name=x", "-c", "user.email=x@x", "-c", "commit.gpgsign=false"]
    git = ["git", "-C", str(tmp_path), *author]
    subprocess.run([*git, "init", "--quiet"], check=True)
    (tmp_path / "notes").write_bytes(VALUE)
    for order in (["add", "notes"], ["commit", "-qm", "a"], ["rm", "-q", "notes"]):
        subprocess.run([*git, *order], check=True)
    subprocess.run([*git, "commit", "-qm", "b"], check=True)
    monkeypatch.setattr(secrets, "SITE", tmp_path)
    assert secrets._history(cluster).seen == f"{NAME} trouvé dans historique git"


def test_failed_command_does_not_repeat_what_it_said() -> None:
    """The output of a failed command may contain a secret."""
    argv = ["sh", "-c", f"echo {VALUE.decode()}; exit 3"]
    with pytest.raises(CitadelleError) as error, streams.command(argv, both=True):
        pass
    assert (VALUE.decode() in str(error.value), "code 3" in str(error.value)) == (False, True)


@pytest.fixture
def volumes(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    """Return a directory that the audit reads instead of the data volumes."""
    (tmp_path / volume_files.WITNESS).mkdir()
    (tmp_path / "data-pg1").mkdir()
    (tmp_path / "data-pg1" / "PG_VERSION").write_text("17\n")
    argv = ["env", f"--chdir={tmp_path}", "LC_ALL=C"]
    monkeypatch.setattr(
        volume_files, "_reader", lambda _cluster, _volumes, *command: [*argv, *command]
    )
    return tmp_path


def test_clean_data_is_green(volumes: Path, cluster: Cluster) -> None:
    assert secrets._data(cluster).ok


def test_secret_in_data_turns_red(volumes: Path, cluster: Cluster) -> None:
    """The rewind role can read any file in the data directory."""
    (volumes / "data-pg1" / "base").write_bytes(b"\0\1" + VALUE + b"\0")
    assert secrets._data(cluster).seen == f"{NAME} trouvé dans data-pg1/base"


def test_search_that_is_killed_is_not_clean(
    monkeypatch: pytest.MonkeyPatch, volumes: Path, cluster: Cluster
) -> None:
    """A grep that is killed after finding the canaries leaves the next files unread."""
    grep = volumes / "bin" / "grep"
    grep.parent.mkdir()
    grep.write_text(f'#!/bin/sh\n{shutil.which("grep")} "$@"\nkill -KILL $$\n')
    grep.chmod(0o700)
    monkeypatch.setenv("PATH", str(grep.parent), prepend=os.pathsep)

    with pytest.raises(CitadelleError, match="a échoué"):
        secrets._data(cluster)


def test_empty_volume_is_not_clean(volumes: Path, cluster: Cluster) -> None:
    """A volume that was not mounted would look like this."""
    (volumes / "data-etcd1").mkdir()
    with pytest.raises(CitadelleError, match="Non lu dans les données : data-etcd1"):
        secrets._data(cluster)
