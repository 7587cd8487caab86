"""Test that setup scripts, often run as root, run no code planted in the current directory."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from citadelle.base.workspace import ROOT
from tests.unit.traps import Trap

TOOLS = ROOT / "scripts" / "install_local_tools.sh"
PATH = "/usr/local/bin:/usr/bin:/bin"
SECONDS = 60  # allows for a busy machine


def run(*argv: str | Path, cwd: Path, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a program from a folder."""
    return subprocess.run(
        argv,
        cwd=cwd,
        env={"PATH": PATH, "HOME": str(cwd), **environment},
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )


@pytest.mark.parametrize(
    ("option", "path"),
    [
        ("--check", f"{PATH}:"),  # the empty element stands for the current folder
        ("--dry-run", PATH),
    ],
)
def test_tools_script_loads_nothing_from_the_current_folder(
    trap: Trap, option: str, path: str
) -> None:
    """The script takes neither programs nor Python modules from the current directory."""
    done = run("bash", TOOLS, option, cwd=trap.lay(trap.folder), PATH=path)

    assert trap.sprung() == "", done.stdout + done.stderr
    assert done.returncode in (0, 1), done.stderr


def test_server_has_the_engine_alone(tmp_path: Path) -> None:
    """Images are built, and Compose runs, on the operator's machine."""
    done = run("bash", TOOLS, "--server", "--list", cwd=tmp_path)

    listed = [line.partition(" ")[0] for line in done.stdout.splitlines()[1:]]
    assert listed == ["dockerd", "docker", "iptables", "ca-certificates"]


def test_bootstrap_uses_the_lock_alone(trap: Trap, tmp_path: Path) -> None:
    """PYTHONPATH could override the packages that were checked against their hashes."""
    lock, venv = tmp_path / "requirements.lock", tmp_path / ".venv"
    lock.write_text("")
    (venv / "bin").mkdir(parents=True)
    (venv / "bin" / "python").symlink_to(Path(sys.executable).resolve())
    stamp = f"{hashlib.sha256(lock.read_bytes()).hexdigest()}  - {venv}\n"
    (venv / ".lock-sha256").write_text(stamp)  # marks the environment as up to date
    shutil.copy(ROOT / "bootstrap", tmp_path)
    here = trap.lay(trap.folder)
    options = {"CITADELLE_NO_ENGINE": "1", "PYTHONPATH": str(here)}
    done = run(tmp_path / "bootstrap", "python", "-c", "print('là')", cwd=here, **options)

    assert trap.sprung() == "", done.stderr
    assert done.stdout == "là\n", done.stderr


# This fake Python creates an environment whose pip logs its arguments.
PYTHON = """#!/bin/sh
case "$*" in
    "-m venv "*) mkdir -p "$3/bin"; cp "$0" "$3/bin/python"; cp "$0" "$3/bin/patronictl" ;;
    "-m pip "*) echo "$@" >> "$HOME/pip" ;;
esac
"""
DIAGNOSTICS = ("psql", "etcdctl", "openssl", "curl", "jq", "tcpdump", "socat")


def test_what_builds_patronictl_is_pinned_too(tmp_path: Path) -> None:
    """For a package without a wheel, pip would fetch and run the newest setuptools."""
    tools = tmp_path / "bin"
    tools.mkdir()
    for name in DIAGNOSTICS:
        (tools / name).symlink_to("/bin/true")
    (tools / "python3.14").write_text(PYTHON)
    (tools / "python3.14").chmod(0o755)
    # For a user other than root, the script installs patronictl in the home directory.
    somebody = ["unshare", "--user"] if os.geteuid() == 0 else []
    done = run(*somebody, "bash", TOOLS, "--yes", cwd=tmp_path, PATH=f"{tools}:{PATH}")

    assert done.returncode == 0, done.stderr
    calls = (tmp_path / "pip").read_text().splitlines()
    assert all("--require-hashes" in call for call in calls)
    assert all("--only-binary" in call or "--no-build-isolation" in call for call in calls)


def test_activated_environment_is_rebuilt(tmp_path):
    """When the lock file changes, a Python from outside the environment must rebuild it."""
    for folder in (".venv/bin", "bin"):
        (tmp_path / folder).mkdir(parents=True)
        (tmp_path / folder / "python3.14").write_text(PYTHON)
        (tmp_path / folder / "python3.14").chmod(0o755)
    for name in ("bootstrap", "requirements.lock"):
        (tmp_path / name).write_bytes((ROOT / name).read_bytes())
    options = {"PATH": f"{tmp_path}/.venv/bin:{tmp_path}/bin:{PATH}", "CITADELLE_NO_ENGINE": "1"}
    done = run("bash", "./bootstrap", "true", cwd=tmp_path, **options)

    assert done.returncode == 0, done.stderr
    assert "--require-hashes" in (tmp_path / "pip").read_text()


@pytest.mark.parametrize(
    ("minor", "said"),
    [(10, "aucun Python 3.11 à 3.14"), (14, "création de .venv"), (15, "3.15 est trop récent")],
)
def test_bootstrap_takes_only_a_python_that_the_lock_covers(tmp_path, minor, said):
    """With a newer one, pip would fail for lack of wheels, which looks like a network failure."""
    tools = tmp_path / "bin"
    tools.mkdir()
    for name in ("bash", "dirname", "readlink", "flock", "rm"):
        (tools / name).symlink_to(shutil.which(name))
    (tools / "python3").write_text(f"""#!/bin/sh
case $1 in
    --version) echo Python 3.{minor} ;;
    -c) exec "$REAL" -c "import sys, venv, ensurepip; sys.version_info = (3, {minor}, 0); $2" ;;
    *) exit 2 ;;
esac
""")
    (tools / "python3").chmod(0o755)
    for name in ("bootstrap", "requirements.lock"):
        shutil.copy(ROOT / name, tmp_path)
    done = run("bash", "./bootstrap", "true", cwd=tmp_path, PATH=str(tools), REAL=sys.executable)

    assert said in done.stderr.splitlines()[0]
