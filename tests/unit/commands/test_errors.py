"""An operator's mistake gives one message and exit code 2, never a traceback."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

import tasks
from citadelle import pki
from citadelle.base.progress import console
from citadelle.commands.__main__ import InvokeProgram
from citadelle.model.cluster import Cluster
from tests.unit.env_files import write_env


@dataclass(frozen=True)
class CommandResult:
    """How a command ended, as the operator's shell sees it."""

    returncode: int
    stdout: str
    stderr: str


Invoke = Callable[..., CommandResult]


@pytest.fixture
def invoke(
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> Invoke:
    """Run a task on a home, with only the operator lock's programs on PATH, so without docker."""
    programs = tmp_path_factory.mktemp("bin")
    for name in ("sh", "flock", "mkdir", "rmdir", "rm", "cat", "id"):
        (programs / name).symlink_to(shutil.which(name))

    def run(home: Path, *argv: str) -> CommandResult:
        monkeypatch.setenv("PATH", str(programs))
        monkeypatch.setenv("CITADELLE_HOME", str(home))
        program = InvokeProgram(namespace=tasks.namespace)
        code = 0
        try:
            program.run(["invoke", *argv])
        except SystemExit as ended:
            code = int(ended.code or 0)
        return CommandResult(code, *capsys.readouterr())

    return run


def test_up_without_certificates_says_how_to_issue_them(invoke: Invoke, tmp_path: Path) -> None:
    """This check comes first, because it needs neither an engine nor an image."""
    write_env(tmp_path)
    found = invoke(tmp_path, "up")

    assert found.returncode == 2
    assert "erreur : certificats absents : lancez « invoke certs »" in found.stderr


def test_up_without_engine_says_how_to_install_it(
    invoke: Invoke, certified_cluster: Cluster
) -> None:
    found = invoke(certified_cluster.home.path, "up")

    assert found.returncode == 2
    assert "docker introuvable : lancez « ./bootstrap »" in found.stderr


def test_unknown_key_is_named(invoke: Invoke, tmp_path: Path) -> None:
    """The message suggests the variable that was probably meant."""
    write_env(tmp_path, PGPORT="5432")
    found = invoke(tmp_path, "certs")

    assert found.returncode == 2
    assert "erreur : .env : clé inconnue PGPORT (voulez-vous dire PG_PORT ?)" in found.stderr


def test_open_file_is_refused(invoke: Invoke, tmp_path: Path) -> None:
    """A .env that others can read is refused before its secrets are used."""
    write_env(tmp_path).chmod(0o644)
    found = invoke(tmp_path, "certs")

    assert found.returncode == 2
    assert "chmod 600" in found.stderr


@pytest.mark.parametrize("task", ["build", "down", "status", "certs.list", "certs.check", "render"])
def test_absent_file_says_what_to_do(invoke: Invoke, tmp_path: Path, task: str) -> None:
    found = invoke(tmp_path, task)

    assert found.returncode == 2
    assert found.stderr == "erreur : .env absent : lancez « invoke env » pour le créer.\n"


@pytest.mark.parametrize(
    "task", ["up", "build", "status", "render", "destroy", "logs", "psql", "etcdctl", "patronictl"]
)
def test_task_without_certificates_refuses(invoke: Invoke, tmp_path: Path, task: str) -> None:
    write_env(tmp_path)
    found = invoke(tmp_path, task)

    assert found.returncode == 2
    assert found.stderr.startswith("erreur : ")


@pytest.mark.parametrize("task", ["build", "status", "restart --node=pg1", "destroy --yes"])
def test_task_without_engine_refuses(invoke: Invoke, certified_cluster: Cluster, task: str) -> None:
    found = invoke(certified_cluster.home.path, *task.split())

    assert found.returncode == 2
    assert "docker introuvable : lancez « ./bootstrap »" in found.stderr


@pytest.mark.parametrize(
    ("task", "option", "value"),
    [
        ("roll", "--drain", "30s"),
        ("chaos.run", "--runs", "cinq"),
        ("stress", "--pause", "10ms"),
        ("stress", "--duration", "nan"),
    ],
)
def test_non_numeric_value_is_refused(
    invoke: Invoke, tmp_path: Path, task: str, option: str, value: str
) -> None:
    write_env(tmp_path)
    found = invoke(tmp_path, task, option, value)

    assert found.returncode == 2
    assert f"erreur : « {value} » n'est pas un nombre" in found.stderr
    assert "Traceback" not in found.stderr


def test_up_announces_the_end_of_certificates(
    invoke: Invoke, certified_cluster: Cluster, tmp_path: Path
) -> None:
    """The warning appears within CERT_RENEW_DAYS of the expiry, even if `up` then fails."""
    write_env(tmp_path, CERT_DAYS="397", CERT_RENEW_DAYS="200")
    (tmp_path / "build").symlink_to(certified_cluster.home.build)
    found = invoke(tmp_path, "up")

    assert "certificats à renouveler, le premier expire le" in found.stdout


def test_certificates_are_readable_at_80_columns(
    invoke: Invoke, certified_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No line is longer, and no name, date or number is cut or broken."""
    monkeypatch.setattr(console, "_width", 80)  # Rich has read COLUMNS at import
    lines = invoke(certified_cluster.home.path, "certs.list").stdout.splitlines()
    words = {word.rstrip(",") for line in lines for word in line.split()}

    assert max(map(len, lines)) <= 80
    for row in pki.rows(certified_cluster):
        whole = {row.plane, row.name, f"{row.expiry:%d/%m/%Y}", str(row.days_left), *row.sans}
        assert whole <= words


@pytest.mark.parametrize(
    ("typed", "told"),
    [
        (
            "statut",
            "« statut » : ni commande, ni option, ni valeur attendue ici (voulez-vous dire ",
        ),
        ("status --jsn", "attendue ici (voulez-vous dire --json ?)"),
        ("--help statut", "« statut » : ni commande"),
        ("--list certificats", "« certificats » : aucun groupe de commandes de ce nom"),
        ("sh", "invoke sh : il manque --node."),
        ("logs --node", "--node : il manque sa valeur."),
    ],
)
def test_mistyped_command_line_is_explained_in_french(
    invoke: Invoke, tmp_path: Path, typed: str, told: str
) -> None:
    """Invoke's parser reports errors in English, so they are translated."""
    found = invoke(tmp_path, *typed.split())

    assert found.returncode == 2
    assert told in found.stderr
    assert "« invoke --list » montre" in found.stderr


@pytest.mark.parametrize("task", ["sh", "logs"])
def test_unknown_container_is_named(invoke: Invoke, certified_cluster: Cluster, task: str) -> None:
    """The message lists the known containers, whereas docker's would be in English."""
    found = invoke(certified_cluster.home.path, task, "--node=inconnu")

    assert found.returncode == 2
    assert "erreur : Conteneur inconnu : inconnu. Connus : etcd1" in found.stderr
