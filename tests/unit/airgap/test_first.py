"""Test that no foreign code runs before the bundle is verified.

This holds whatever files lie beside the bundle or in the current directory.
"""

from __future__ import annotations

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.unit import bundles
from tests.unit.bundles import Bundle
from tests.unit.traps import PROGRAMS, SITE, Trap


@pytest.mark.parametrize("program", PROGRAMS)
def test_modules_beside_the_script_are_not_imported(
    bundle: Bundle, trap: Trap, program: str, tmp_path: Path
) -> None:
    """Python looks first in the folder of the program that it runs."""
    trap.lay(bundle.folder)
    done = bundle.run(program, *(["--vers", str(tmp_path / "x")] if "install" in program else []))

    assert trap.sprung() == ""
    assert done.returncode == 1
    assert "argparse.py : inattendu" in done.stderr


@pytest.mark.parametrize("program", PROGRAMS)
def test_start_without_isolated_mode_is_refused(bundle: Bundle, trap: Trap, program: str) -> None:
    """`python3 airgap-verify` is refused before it looks for a module."""
    trap.lay(bundle.folder)
    done = subprocess.run(
        [sys.executable, bundle.folder / program], capture_output=True, text=True, check=False
    )

    assert trap.sprung() == ""
    assert done.returncode == 2
    assert f"python3 -I CHEMIN/{program}" in done.stderr


@pytest.mark.parametrize("program", PROGRAMS)
def test_older_python_is_told(program: str) -> None:
    """RHEL 8 has Python 3.6, which must parse the script to reach its version check."""
    ast.parse((bundles.SCRIPTS / program).read_text(), feature_version=(3, 6))


@pytest.mark.parametrize(
    ("variable", "place"),
    [("PYTHONPATH", "."), ("PYTHONUSERBASE", SITE), ("PYTHONHOME", SITE.rpartition("/")[0])],
)
def test_environment_variables_cannot_inject_code(
    bundle: Bundle, trap: Trap, docker: Path, tmp_path: Path, variable: str, place: str
) -> None:
    """An operator may have one of these variables set without knowing it."""
    trap.lay(trap.folder / place)
    done = bundle.install(tmp_path / "opt", docker=docker, **{variable: str(trap.folder)})

    assert trap.sprung() == ""
    assert done.returncode == 0, done.stderr


def test_nothing_is_loaded_from_the_current_folder(
    bundle: Bundle, trap: Trap, docker: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Others may write to the current folder, so no module or program is loaded from it."""
    monkeypatch.chdir(trap.lay(trap.folder))
    done = bundle.install(tmp_path / "opt", docker=docker)

    assert trap.sprung() == ""
    assert done.returncode == 0, done.stderr


def test_link_to_a_sound_bundle(bundle: Bundle, tmp_path: Path) -> None:
    """The script verifies the folder that it was called from, not the target of the link."""
    (tmp_path / "autre").mkdir()
    bundle.folder.rename(tmp_path / "autre" / ".sain")
    (tmp_path / "autre" / "airgap-verify").symlink_to(".sain/airgap-verify")
    done = Bundle(tmp_path / "autre", bundle.signer).run("airgap-verify")

    assert done.returncode == 1
    assert "Bundle intact" not in done.stdout


EXPOSED = {
    "others": (0o40757, 0, 0, True),
    "a group": (0o40775, 0, 50, True),
    "another owner": (0o40755, 4242, 0, True),
    "a group of its owner alone": (0o40775, 0, 0, False),
    "nobody": (0o40755, 0, 0, False),
    "others, but only what is theirs": (0o41777, 0, 0, False),
}


@pytest.mark.parametrize("who", EXPOSED)
def test_exposure_depends_on_mode_owner_and_group(who: str) -> None:
    """The check is modelled on the one that OpenSSH applies to authorized_keys."""
    mode, owner, group, expected = EXPOSED[who]
    found = os.stat_result((mode, 0, 0, 1, owner, group, 0, 0, 0, 0))

    assert bundles.VERIFY.exposed(found) is expected


@pytest.mark.parametrize("place", [".", ".."])
def test_bundle_that_others_can_replace(
    bundle: Bundle, place: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """Another account could replace the files just after they are verified."""
    (bundle.folder / place).chmod(0o777)
    code = bundle.verify()
    (bundle.folder / place).chmod(0o755)

    assert code == 2
    assert "un autre compte peut changer" in capsys.readouterr().err


def test_folder_of_the_bundle_that_others_can_change(
    bundle: Bundle, capsys: pytest.CaptureFixture[str]
) -> None:
    """A writable subfolder is reported like any other difference."""
    (bundle.folder / "wheels").chmod(0o777)

    assert bundle.verify() == 1
    assert "wheels : un autre compte peut le modifier" in capsys.readouterr().err


def test_destination_that_others_can_change(bundle: Bundle, docker: Path, tmp_path: Path) -> None:
    """Another account could plant links there to redirect root's writes."""
    (tmp_path / "commun").mkdir()
    (tmp_path / "commun").chmod(0o777)
    done = bundle.install(tmp_path / "commun" / "citadelle", docker=docker)

    assert done.returncode == 2
    assert "commun : lancez sous ce compte" in done.stderr
    assert not (tmp_path / "commun" / "citadelle").exists()


def test_trusted_key_that_others_can_change(
    bundle: Bundle, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Whoever can replace the key decides which signer is trusted."""
    key = tmp_path / "ancienne.pub"
    key.write_text(bundle.signer.public_file())
    key.chmod(0o666)

    assert bundle.verify("--cle", str(key)) == 2
    assert "ancienne.pub : lancez sous ce compte" in capsys.readouterr().err
