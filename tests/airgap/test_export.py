"""Test that the export of a bundle is atomic and reproducible, and includes no secret."""

from __future__ import annotations

import errno
import hashlib
import json
import os
import platform
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

import pytest

from citadelle.airgap import archives, export, manifest, parts, source
from citadelle.airgap.parts import BundleBuild
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import ROOT
from tests.airgap import _export
from tests.airgap._export import Project

EPOCH = "1700000000"
PARTIAL = f"citadelle-9.9.9-{platform.machine()}.partial"


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Project:
    """A small project, committed."""
    found = _export.create(tmp_path)
    monkeypatch.setattr(source, "ROOT", found.checkout)
    return found


def content(folder: Path) -> dict[str, bytes]:
    """Return every file below a folder."""
    files = (path for path in folder.rglob("*") if path.is_file())
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in files}


def read_manifest(folder: Path) -> dict[str, Any]:
    """Return the manifest of a bundle."""
    found: dict[str, Any] = json.loads((folder / manifest.NAME).read_text(encoding="utf-8"))
    return found


def exported_names(project: Project) -> set[str]:
    """Return the names of the entries in the export folder."""
    return {path.name for path in project.request.folder.glob("*")}


def test_bundle_holds_the_commit(project: Project) -> None:
    with tarfile.open(project.export().folder / "repository" / source.ARCHIVE) as archive:
        files = {member.name for member in archive if member.isfile()}

    assert files == set(_export.FILES)


def test_two_exports_of_a_commit_differ_only_in_name_and_date(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SOURCE_DATE_EPOCH", "0")
    first = read_manifest(project.export().folder)
    monkeypatch.setenv("SOURCE_DATE_EPOCH", EPOCH)
    second = read_manifest(project.export().folder)

    assert first["commit"][:7] in first["name"]
    assert sorted(exported_names(project)) == [first.pop("name"), second.pop("name")]
    assert first.pop("created") != second.pop("created")
    assert first == second


def test_two_exports_at_one_moment_are_the_same(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The comparison includes the manifest, the signature and the tar file."""
    monkeypatch.setenv("SOURCE_DATE_EPOCH", EPOCH)
    project.export(tar=True)
    first = content(project.request.folder)
    project.export(tar=True)

    assert content(project.request.folder) == first


def test_tar_file_holds_the_bundle_and_keeps_programs_executable(project: Project) -> None:
    folder = project.export(tar=True).folder
    with tarfile.open(folder.with_name(f"{folder.name}.tar")) as archive:
        modes = {member.name: member.mode for member in archive}

    assert set(modes) == {f"{folder.name}/{name}" for name in content(folder)}
    assert modes[f"{folder.name}/airgap-verify"] == 0o755


def test_file_modes_match_the_manifest_under_a_strict_umask(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    real = source.archive

    def private(folder: Path) -> None:
        real(folder)
        (folder / source.ARCHIVE).chmod(0o600)

    monkeypatch.setattr(source, "archive", private)
    before = os.umask(0o077)
    try:
        folder = project.export().folder
    finally:
        os.umask(before)

    for row in read_manifest(folder)["files"]:
        assert f"{(folder / row['path']).stat().st_mode & 0o777:04o}" == row["mode"], row["path"]


def test_secret_stops_the_export(project: Project) -> None:
    """The secret was committed by mistake, and the error names its variable and its file."""
    name, secret = next(iter(project.request.cluster.settings.secrets().items()))
    project.write("docs/notes.md", f"mot de passe : {secret.reveal()}\n")
    project.commit()

    with pytest.raises(CitadelleError, match=f"{name} trouvé dans repository/.*notes"):
        project.export()
    assert {name.rpartition(".")[2] for name in exported_names(project)} == {"partial"}


def test_uncommitted_file_is_refused(project: Project) -> None:
    """The file would be missing from the bundle, which holds only the commit."""
    project.write("docs/nouveau.md", "x")

    with pytest.raises(CitadelleError, match="docs/"):
        project.export()
    assert exported_names(project) == set()


def test_export_requires_the_verification_script(project: Project) -> None:
    """Without it, the receiving machine could not verify the bundle."""
    project.git("rm", "--quiet", "scripts/airgap-verify")
    project.commit()

    with pytest.raises(CitadelleError, match="scripts/airgap-verify"):
        project.export()


def test_export_outside_a_git_repository_is_refused(project: Project, tmp_path: Path) -> None:
    """A project that was installed from a bundle has no git repository."""
    (project.checkout / ".git").rename(tmp_path / "ailleurs")

    with pytest.raises(CitadelleError, match="depuis un dépôt git"):
        project.export()


@pytest.mark.parametrize("error", [KeyboardInterrupt, CitadelleError("réseau coupé")])
def test_interrupted_export_leaves_the_last_bundle(
    project: Project, monkeypatch: pytest.MonkeyPatch, error: BaseException
) -> None:
    """The previous bundle is replaced only when the new one is complete."""
    monkeypatch.setenv("SOURCE_DATE_EPOCH", EPOCH)
    folder = project.export().folder
    first = content(folder)

    def interrupted(_making: BundleBuild) -> None:
        raise error

    with monkeypatch.context() as patch:
        patch.setattr(parts, "PARTS", {**parts.PARTS, "repository": interrupted})
        patch.setattr("citadelle.airgap.export.PARTS", parts.PARTS)
        with pytest.raises((KeyboardInterrupt, CitadelleError)):
            project.export()

    assert content(folder) == first
    assert exported_names(project) == {folder.name, PARTIAL}
    assert content(project.export().folder) == first
    assert exported_names(project) == {folder.name}


def test_report_gives_the_key_fingerprint_and_the_script_digests(
    project: Project, capsys: pytest.CaptureFixture[str]
) -> None:
    """The scripts run before any check, so the operator sends these values separately."""
    bundle = project.export()
    export.report(bundle, Steps())
    said = capsys.readouterr().out

    assert bundle.signer.fingerprint in said
    for name in source.TOOLS:
        assert hashlib.sha256((bundle.folder / name).read_bytes()).hexdigest() in said


def test_sbom_alone_is_refused(project: Project) -> None:
    """Without wheels or images, the SBOM has nothing to describe."""
    with pytest.raises(CitadelleError, match="ajoutez « wheels » ou « images »"):
        project.export(parts=("sbom",))
    assert exported_names(project) == set()


def test_absent_rpms_are_reported_on_screen_and_in_the_manifest(
    project: Project, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(parts, "RPMS", project.folder / "aucun")
    found = read_manifest(project.export(parts=("repository", "rpms")).folder)

    assert found["parts"]["rpms"] == {"files": 0, "bytes": 0}
    assert "Pas de RPM" in capsys.readouterr().out


def test_full_disk_at_the_last_step(project: Project, monkeypatch: pytest.MonkeyPatch) -> None:
    """If the tar file does not fit, neither it nor the folder gets its final name."""

    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(archives, "pack", full)
    with pytest.raises(CitadelleError, match="Disque plein"):
        project.export(tar=True)
    assert {name.rpartition(".")[2] for name in exported_names(project)} == {"partial"}


# --- A small disk, seen by one process alone ------------------------------------------------------

SCRIPT = """
import pathlib, shutil, sys
from citadelle.airgap import source
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from tests.airgap._export import Project
if sys.argv[2] == "lie":
    shutil.disk_usage = lambda _: shutil._ntuple_diskusage(10**12, 0, 10**12)
project = Project(pathlib.Path(sys.argv[1]))
source.ROOT = project.checkout
try:
    project.export()
except CitadelleError as error:
    print("ERREUR", error)
for path in project.request.folder.iterdir():
    print("RESTE", path.name)
"""


def export_to_small_disk(project: Project, size: str, mode: str) -> str:
    """Export in a mount namespace where ``dist`` is a tmpfs of ``size``; return the output."""
    project.request.folder.mkdir()
    script = project.folder / "essai.py"
    script.write_text(SCRIPT, encoding="utf-8")
    mount = f'mount -t tmpfs -o size={size} tmpfs "$1/dist" && exec "$3" "$4" "$1" "$2"'
    argv = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, "sh", str(project.folder)]
    result = subprocess.run(
        [*argv, mode, sys.executable, str(script)],
        env={"PYTHONPATH": str(ROOT), "PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
        capture_output=True,
        text=True,
        check=True,
    )
    return result.stdout


def test_lack_of_disk_space_is_reported_before_anything_is_written(project: Project) -> None:
    said = export_to_small_disk(project, "1m", "look")

    assert "ERREUR Disque plein : 88 Mo à écrire dans" in said
    assert "RESTE" not in said


def test_disk_that_fills_up_is_reported_and_leaves_only_the_partial_folder(
    project: Project,
) -> None:
    project.write("gros", "x" * 2_000_000)
    project.commit()
    said = export_to_small_disk(project, "1m", "lie")

    assert "ERREUR Disque plein en écrivant" in said
    left_over = [line for line in said.splitlines() if line.startswith("RESTE")]
    assert left_over == [f"RESTE {PARTIAL}"]
