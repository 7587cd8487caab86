"""Test that airgap-install verifies everything first, then installs an updatable checkout."""

from __future__ import annotations

import json
import runpy
import shutil
from pathlib import Path

import pytest

from citadelle.airgap import manifest
from citadelle.deploy import images
from tests.unit import bundles
from tests.unit.bundles import Bundle

pytestmark = pytest.mark.lengthy


@pytest.fixture
def target(tmp_path: Path) -> Path:
    """Return the installation folder."""
    return tmp_path / "opt" / "citadelle"


def docker_log(docker: Path) -> str:
    """Return what `docker` was asked."""
    path = Path(f"{docker}.log")
    return path.read_text() if path.is_file() else ""


def installed_files(target: Path) -> dict[str, bytes]:
    """Return the installed files, without the installer's own metadata."""
    return {
        path.relative_to(target).as_posix(): path.read_bytes()
        for path in target.rglob("*")
        if path.is_file() and not path.name.startswith(".citadelle")
    }


def test_project_is_installed_with_its_modes_and_wheels(
    bundle: Bundle, target: Path, docker: Path
) -> None:
    """The project is installed with its file modes, and with the wheels for this Python."""
    done = bundle.install(target, docker=docker)

    assert done.returncode == 0, done.stderr
    found = installed_files(target)
    assert {name: found[name] for name in bundles.PROJECT} == bundles.PROJECT
    assert (target / "bootstrap").stat().st_mode & 0o777 == 0o755
    assert (target / "tasks.py").stat().st_mode & 0o777 == 0o644
    assert {name for name in found if name.startswith("wheels/")} == {
        "wheels/some-1.0-py3-none-any.whl",
        "wheels/requirements.lock",
    }


def test_images_that_are_there_are_not_loaded(bundle: Bundle, target: Path, docker: Path) -> None:
    """This keeps a second installation fast."""
    bundle.install(target, docker=docker)

    assert "image inspect citadelle-airgap/pod:0123456789ab" in docker_log(docker)
    assert "load" not in docker_log(docker)


def test_another_image_than_signed(bundle: Bundle, target: Path, docker: Path) -> None:
    """An image whose layers are not the signed ones is refused after loading, and untagged."""
    bundles.has_image(docker, f"sha256:{'2' * 64}", [*bundles.LAYERS, f"sha256:{'c' * 64}"])
    done = bundle.install(target, docker=docker)

    assert done.returncode == 2
    assert "load\n" in docker_log(docker)
    assert "image rm citadelle-airgap/pod:0123456789ab" in docker_log(docker)
    assert "autres que celles signées : citadelle-airgap/pod" in done.stderr


def test_store_that_gives_other_identifiers(bundle: Bundle, target: Path, docker: Path) -> None:
    """The containerd store identifies an image by its manifest, so the layers are compared."""
    bundles.has_image(docker, f"sha256:{'2' * 64}", bundles.LAYERS)

    assert bundle.install(target, docker=docker).returncode == 0


@pytest.mark.parametrize(
    "name", ["repository/citadelle.tar", "images/images.tar", "airgap-install", manifest.NAME]
)
def test_tampered_bundle_is_refused(bundle: Bundle, target: Path, docker: Path, name: str) -> None:
    """The bundle is refused before the destination is created or `docker` is called."""
    path = bundle.folder / name
    path.write_bytes(path.read_bytes() + b"\n")
    done = bundle.install(target, docker=docker)

    assert done.returncode == 1
    assert name in done.stderr
    assert "rien n'est installé" in done.stderr
    assert not target.parent.exists()
    assert docker_log(docker) == ""


def test_wrong_fingerprint_is_refused(
    bundle: Bundle, target: Path, docker: Path, tmp_path: Path
) -> None:
    """The bundle is valid, but signed by another key."""
    other = bundles.make(tmp_path / "autre")
    done = Bundle(other.folder, bundle.signer).install(target, docker=docker)

    assert done.returncode == 1
    assert not target.parent.exists()
    assert docker_log(docker) == ""


def test_change_after_verification_is_refused(bundle: Bundle) -> None:
    """The installer reads each file again, and refuses one that changed in the meantime."""
    program = runpy.run_path(str(bundle.folder / "airgap-install"), run_name="install")
    verified = program["Bundle"](json.loads((bundle.folder / manifest.NAME).read_bytes()))
    bundle.put("repository/citadelle.tar", b"other")

    with pytest.raises(program["InstallError"], match="changé depuis la vérification"):
        verified.read("repository/citadelle.tar")


def test_images_changed_after_verification(
    bundle: Bundle, docker: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The archive is checked again before the engine reads any of it."""
    program = runpy.run_path(str(bundle.folder / "airgap-install"), run_name="install")
    verified = program["Bundle"](json.loads((bundle.folder / manifest.NAME).read_bytes()))
    bundle.put("images/images.tar", b"other")
    bundles.has_image(docker, f"sha256:{'2' * 64}", [])
    monkeypatch.setenv("PATH", f"{docker.parent}:/usr/bin:/bin")

    with pytest.raises(program["InstallError"], match=r"images\.tar : .*changé depuis"):
        program["load_images"](verified, tmp_path)
    assert "load" not in docker_log(docker)


def test_verified_image_ids_are_recorded(bundle: Bundle, target: Path, docker: Path) -> None:
    """The local engine's image IDs are recorded, so that `invoke up` can recognise them."""
    mine = f"sha256:{'2' * 64}"
    bundles.has_image(docker, mine, bundles.LAYERS)
    bundle.install(target, docker=docker)

    noted = json.loads((target / images.VERIFIED_FILE.name).read_bytes())
    assert noted == {bundles.IMAGE["name"]: mine}


def test_nothing_is_written_in_the_bundle(bundle: Bundle, target: Path, docker: Path) -> None:
    """The bundle may be on a read-only disk."""
    before = sorted(bundle.folder.rglob("*"))
    bundle.install(target, docker=docker)

    assert sorted(bundle.folder.rglob("*")) == before


def test_foreign_checkout_is_not_overwritten(bundle: Bundle, target: Path, docker: Path) -> None:
    """The installer must not overwrite files that it did not install."""
    target.mkdir(parents=True)
    (target / "tasks.py").write_text("mine\n")
    done = bundle.install(target, docker=docker)

    assert done.returncode == 2
    assert "contient autre chose" in done.stderr
    assert installed_files(target) == {"tasks.py": b"mine\n"}


def test_destination_inside_the_bundle_is_refused(bundle: Bundle, docker: Path) -> None:
    """Installing there would make the next verification of the bundle fail."""
    done = bundle.install(bundle.folder / "ici", docker=docker)

    assert done.returncode == 2
    assert not (bundle.folder / "ici").exists()


# The files are listed in the order in which they are written.
NEWER = {
    "bootstrap": b"#!/bin/bash\n",
    "scripts/new": b"new\n",
    "tasks.py": b"new\n",
    "zones.md": b"b\n",
}


@pytest.fixture
def newer_bundle(bundle: Bundle, target: Path, docker: Path, tmp_path: Path) -> Bundle:
    """Install a bundle, make local changes to the installation, and return a newer bundle."""
    bundle.install(target, docker=docker)
    for name in (".env", "build/pki/ca.key", "dist/rpms/a.rpm"):
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        (target / name).write_text("kept")
    (target / "tasks.py").write_text("changed here\n")
    newer = bundles.make(tmp_path / "neuve", bundle.signer, day=21)
    newer.put("repository/citadelle.tar", bundles.archive(NEWER))
    newer.put(f"wheels/{bundles.PYTHON}/other-2.0-py3-none-any.whl", b"other")
    newer.sign()
    return newer


def test_update_replaces_only_the_project_files(
    newer_bundle: Bundle, target: Path, docker: Path
) -> None:
    """An update removes the project's obsolete files and keeps the operator's."""
    done = newer_bundle.install(target, docker=docker)

    assert done.returncode == 0, done.stderr
    found = installed_files(target)
    assert found["bootstrap"] == b"#!/bin/bash\n"
    assert found["scripts/new"] == b"new\n"
    assert "docs/page.md" not in found
    assert found[".env"] == found["build/pki/ca.key"] == found["dist/rpms/a.rpm"] == b"kept"
    assert "wheels/other-2.0-py3-none-any.whl" in found


def test_update_keeps_what_was_changed_here(
    newer_bundle: Bundle, target: Path, docker: Path
) -> None:
    """Only the locally modified file is backed up."""
    done = newer_bundle.install(target, docker=docker)

    assert "tasks.py avait été modifié ici" in done.stdout
    aside = target / "build" / "avant-bundle"
    assert [path.name for path in aside.rglob("*") if path.is_file()] == ["tasks.py"]
    assert (aside / "tasks.py").read_bytes() == b"changed here\n"


def test_interrupted_update_is_completed_by_a_second_run(
    newer_bundle: Bundle, target: Path, docker: Path
) -> None:
    """A second run completes it, and does not mistake files not yet updated for local edits."""
    (target / "scripts/new").mkdir(parents=True)
    assert newer_bundle.install(target, docker=docker).returncode == 2
    found = installed_files(target)
    assert (found["bootstrap"], found["zones.md"]) == (NEWER["bootstrap"], b"a\n")
    (target / "scripts/new").rmdir()
    done = newer_bundle.install(target, docker=docker)

    assert done.returncode == 0
    assert "zones.md" not in done.stdout
    found = installed_files(target)
    assert {name: found[name] for name in NEWER} == NEWER


def test_older_bundle_needs_an_explicit_option(
    newer_bundle: Bundle, bundle: Bundle, target: Path, docker: Path
) -> None:
    """An old bundle still has a valid signature, so a downgrade needs an explicit option."""
    newer_bundle.install(target, docker=docker)
    done = bundle.install(target, docker=docker)

    assert done.returncode == 2
    assert "--plus-ancienne" in done.stderr
    assert (target / "tasks.py").read_bytes() == b"new\n"
    assert bundle.install(target, "--plus-ancienne", docker=docker).returncode == 0
    assert (target / "tasks.py").read_bytes() == b"pass\n"


def test_partial_bundle_keeps_the_omitted_parts(
    newer_bundle: Bundle, target: Path, docker: Path
) -> None:
    """The parts that a bundle omits are left as they were installed."""
    for folder in ("repository", "wheels"):
        shutil.rmtree(newer_bundle.folder / folder)
    newer_bundle.sign()
    before = installed_files(target)
    done = newer_bundle.install(target, docker=docker)

    assert done.returncode == 0, done.stderr
    assert installed_files(target) == before


def test_first_installation_refuses_a_partial_bundle(
    bundle: Bundle, target: Path, docker: Path
) -> None:
    """A first installation needs a complete bundle."""
    shutil.rmtree(bundle.folder / "wheels")
    bundle.sign()
    done = bundle.install(target, docker=docker)

    assert done.returncode == 2
    assert "bundle partiel" in done.stderr
    assert not target.exists()


def test_no_wheels_for_this_python(bundle: Bundle, target: Path, docker: Path) -> None:
    """The error comes before anything is unpacked, and lists the available versions."""
    (bundle.folder / "wheels" / bundles.PYTHON).rename(bundle.folder / "wheels" / "py3.99")
    bundle.sign()
    done = bundle.install(target, docker=docker)

    assert done.returncode == 2
    assert f"pas de roues pour Python {bundles.PYTHON[2:]}" in done.stderr
    assert "py3.99" in done.stderr
    assert not target.exists()
