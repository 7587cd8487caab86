"""Test which commands convert the folder of an earlier release, and what they say of it."""

import errno
import json
import shutil
from types import SimpleNamespace

import pytest
from invoke import Program

from citadelle.apply import executor
from citadelle.apply.record import conflicts
from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import HOME_VARIABLE, Home
from citadelle.commands import rolling, shared
from citadelle.deploy.migration import older_images
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file, migration
from citadelle.observe import drift
from tasks import namespace
from tests.operator import change_env, invoke
from tests.unit.former_homes import FORMAT_1, FORMAT_7, home_of

CHANGE = "REMOTE_REPLICATION : asynchrone → secours"
PASSPHRASE = "quatre mots pour un essai"


@pytest.fixture
def home(tmp_path, monkeypatch):
    """Return a folder of release 1.4.0, in which the commands run."""
    home = home_of(FORMAT_7, tmp_path / "site")
    monkeypatch.setenv(HOME_VARIABLE, str(home.path))
    monkeypatch.setattr(conflicts, "refuse_older_tool", lambda _: None)
    monkeypatch.setattr(older_images, "are_used", lambda _: False)
    return home


@pytest.fixture
def plan(monkeypatch, capsys):
    """Return a function that runs `plan` on a cluster that needs no action."""
    observed = SimpleNamespace(lost=[], drift=[], health=SimpleNamespace(maintenance=None))
    nothing = SimpleNamespace(actions=[], warnings=[], observed=observed)
    monkeypatch.setattr(rolling, "available_cluster", shared.current_cluster)
    monkeypatch.setattr(executor, "prepare", lambda _: nothing)
    monkeypatch.setattr(drift, "of_running", lambda _: observed)

    def run(*options):
        capsys.readouterr()
        Program(namespace=namespace).run(["invoke", "plan", *options])
        return capsys.readouterr().out

    return run


def test_plan_shows_the_changes_until_they_are_applied(home, plan):
    before = plan()
    rows = json.loads(plan("--json"))["conversion"]
    assert CHANGE in before
    assert "Rien à faire" not in before
    assert ("SILENT_MACHINE_SECONDS", None, "8") in [(r["name"], r["old"], r["new"]) for r in rows]
    assert migration.is_needed(home)

    migration.write(home)
    assert plan() == before

    migration.mark_applied(home)
    assert "Rien à faire" in plan()


@pytest.mark.parametrize(
    ("command", "converts"),
    [("up", True), ("db.add", True), ("secrets.set", True), ("failover", False), ("backup", False)],
)
def test_command_that_holds_the_files_converts_them(home, command, converts):
    with shared.cluster_lock(command):
        assert migration.is_needed(home) is not converts


@pytest.mark.parametrize("command", ["switchover", "db.add", "restore", "machines.resume"])
def test_older_cluster_refuses_a_change_and_keeps_the_folder_of_its_release(
    home, monkeypatch, command
):
    monkeypatch.setattr(older_images, "are_used", lambda _: True)

    with pytest.raises(CitadelleError, match="invoke certs up"), shared.cluster_lock(command):
        pass
    assert migration.is_needed(home)


@pytest.mark.parametrize("command", ["up", "down", "destroy", "start", "failover", "certs"])
def test_older_cluster_accepts_its_upgrade_and_what_ends_an_outage(home, monkeypatch, command):
    monkeypatch.setattr(older_images, "are_used", lambda _: True)

    with shared.cluster_lock(command):
        assert home.env_file.exists()


def test_changes_are_printed_once(home):
    first = invoke(home, "env", "env")
    second = invoke(home, "env")

    assert (first.returncode, first.stderr.count(CHANGE)) == (0, 1)
    assert "anciens-formats/avant-10" in first.stderr
    assert (second.returncode, second.stderr) == (0, "")


def test_certs_converts_format_1_before_it_issues(tmp_path):
    home = home_of(FORMAT_1, tmp_path, PG1_PRIORITY="70")
    shutil.rmtree(home.pki)
    done = invoke(home, "certs")

    assert done.returncode == 0, done.stderr
    assert env_file.load(home.env_file) == Cluster.load(home).settings
    assert Cluster.load(home).topology.priority("pg1") == 70


def test_short_file_written_by_hand_is_completed(tmp_path):
    home = Home(tmp_path)
    home.env_file.touch(0o600)
    home.env_file.write_text("CLUSTER_NAME=dpi\n")

    assert invoke(home, "env").returncode == 0
    assert env_file.load(home.env_file).cluster_name == "dpi"
    assert not migration.is_needed(home)


def test_invalid_folder_is_left_to_the_earlier_release(home):
    change_env(home, PG_PORT="aucun")
    text = home.env_file.read_text()
    done = invoke(home, "env")

    assert (done.returncode, "PG_PORT" in done.stderr) == (2, True)
    assert home.env_file.read_text() == text


def test_full_disk_stops_no_urgent_command(home, monkeypatch):
    def full(_home):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(migration, "write", full)
    with shared.cluster_lock("db.slot --drop"):
        assert migration.is_needed(home)
    with pytest.raises(OSError, match="No space"), shared.cluster_lock("db.add"):
        pass


def test_vault_import_can_be_run_again(home, tmp_path):
    """A conversion would make the files differ from the vault's."""
    vault.export(home, PASSPHRASE, tmp_path / "coffre.age")
    with shared.cluster_lock("vault.import"):
        assert vault.restore(home, PASSPHRASE, tmp_path / "coffre.age") == []


@pytest.mark.parametrize("command", ["env", "status", "vault.export", "secrets"])
def test_newer_format_is_refused(home, command):
    home.env_file.write_text(f"SITE_FORMAT=11\n{home.env_file.read_text()}")
    done = invoke(home, command)

    assert (done.returncode, "au format 11" in done.stderr) == (2, True)
