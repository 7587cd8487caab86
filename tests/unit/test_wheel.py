"""Test that the installed `citadelle` uses the current folder as its site, without a checkout."""

from __future__ import annotations

import io
import json
import shutil
import subprocess
import sys
import tarfile
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from citadelle import pki
from citadelle.base import files, release
from citadelle.base.workspace import ROOT, Home, version
from citadelle.deploy import images
from citadelle.model import env
from citadelle.model.cluster import Cluster
from tests import operator, wheel
from tests.unit import bundles

# This fake `docker` logs its arguments.
DOCKER = """#!/bin/sh
echo "$*" >> "$0.log"
"""
# This script runs `citadelle` with a fake engine, which holds a cluster whose CA has the
# fingerprint AUTHORITY.
WITH_ENGINE = """
import os, types
from citadelle.clients import engine
from citadelle.commands.__main__ import main
volume = types.SimpleNamespace(labels={"ca": os.environ.get("AUTHORITY")})
engine.require = lambda: None
engine.volumes.find = lambda *_, **labels: [volume]
main()
"""


def modification_times(folder):
    """Return the modification time of everything below a folder."""
    return {path: path.stat().st_mtime_ns for path in folder.rglob("*")}


@pytest.fixture(scope="module")
def docker(tmp_path_factory):
    """Return the fake `docker` that these tests use."""
    path = tmp_path_factory.mktemp("bin") / "docker"
    path.write_text(DOCKER)
    path.chmod(0o755)
    path.with_suffix(".log").touch()
    return path


@pytest.fixture(scope="module")
def installed(tmp_path_factory, docker):
    """Install the wheel, and check afterwards that no test wrote into the installation."""
    found = wheel.install(tmp_path_factory.mktemp("wheel"))
    before = modification_times(found.path)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PATH", f"{docker.parent}:/usr/bin:/bin")
        patch.setenv("DOCKER_HOST", f"unix://{docker}.sock")
        patch.setenv("COLUMNS", "200")
        patch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
        yield found
    assert modification_times(found.path) == before


@pytest.fixture(scope="module")
def site(installed, tmp_path_factory):
    """Run `citadelle certs` in a folder that holds only an unrelated tasks.py."""
    folder = tmp_path_factory.mktemp("sites") / "2 Hôpital d'Été"
    folder.mkdir()
    (folder / "tasks.py").write_text("raise SystemExit('tasks.py du dossier')")
    installed.succeed(folder, "certs")
    return Cluster.load(Home(folder))


def refusal(done):
    """Return the message of a clean refusal."""
    assert (done.returncode, "Traceback" in done.stderr) == (2, False), done.stdout + done.stderr
    return done.stderr


@pytest.mark.ci
def test_renders_what_the_checkout_renders(installed, site):
    rendered = installed.succeed(site.home.path, "render")

    assert f"scope: {site.name}" in rendered.replace('"', "")
    assert site.name.startswith("hopital-d-et-")
    assert rendered == operator.invoke(site.home, "render").stdout


@pytest.mark.lengthy
def test_images_are_the_checkouts(installed, site, tmp_path):
    """The wheel and the checkout give the same image tag, file names and modes."""
    code = """if True:
        import pathlib, sys
        from citadelle.base.workspace import home
        from citadelle.deploy import images
        from citadelle.model.cluster import Cluster
        images.copy_sources(pathlib.Path(sys.argv[1]))
        print(images.tag(Cluster.load(home()).topology))"""
    tag = installed.succeed(site.home.path, "-c", code, tmp_path / "wheel", program="python")
    images.copy_sources(tmp_path / "checkout")
    theirs, ours = (
        {path.relative_to(top): path.stat().st_mode & 0o777 for path in top.rglob("*")}
        for top in (tmp_path / "wheel", tmp_path / "checkout")
    )

    assert tag.strip() == images.tag(site.topology, "")
    assert theirs == ours
    assert (theirs[Path("pod/hold")], theirs[Path("pod/cancels.py")]) == (0o755, 0o644)


@pytest.mark.lengthy
def test_messages_name_the_installed_command(installed, tmp_path):
    """The command is run outside a site, and must leave no file there."""
    said = refusal(installed.run(tmp_path, "up"))

    assert f"{tmp_path}/.env absent" in said
    assert "« citadelle env »" in said
    assert [*tmp_path.iterdir()] == []


@pytest.mark.lengthy
def test_home_variable_wins(installed, site, tmp_path):
    """CITADELLE_HOME overrides the current folder, for the reports too."""
    home = {"CITADELLE_HOME": str(site.home.path)}
    code = "from citadelle.base.pages import REPORTS; print(REPORTS)"
    reports = installed.succeed(tmp_path, "-c", code, program="python", **home)

    assert "server" in installed.succeed(tmp_path, "certs.list", **home)
    assert reports.strip() == str(site.home.path / "reports")
    assert [*tmp_path.iterdir()] == []


@pytest.mark.lengthy
def test_version_option_prints_the_citadelle_release(installed, tmp_path):
    """The version printed is Citadelle's rather than Invoke's."""
    assert installed.succeed(tmp_path, "--version") == f"citadelle {release.current()}\n"


@pytest.mark.lengthy
def test_completion_in_bash(installed, tmp_path):
    """The printed script is sourced, then called as bash calls it."""
    script = """source <(citadelle --print-completion-script bash)
        COMP_WORDS=(citadelle status --js); _complete_citadelle citadelle --js; echo $COMPREPLY"""
    path = {"PATH": f"{installed.path}/bin:/usr/bin:/bin"}

    assert subprocess.check_output(["bash", "-c", script], cwd=tmp_path, env=path) == b"--json\n"


@pytest.mark.lengthy
def test_second_folder_is_another_cluster(installed, site, tmp_path):
    """This holds even if the folders have the same name and the first cluster is stopped."""
    folder = tmp_path / site.home.path.name
    folder.mkdir()
    code = """if True:
        from citadelle.clients import engine
        from citadelle.commands.__main__ import main
        engine.names = lambda kind, **labels: ["a volume of the first"]
        engine.networks.everything = list
        main()"""
    installed.succeed(folder, "-c", code, "env", program="python")
    second, usual = Cluster.load(Home(folder)), env.defaults()
    published = ",".join(v for name, v in usual.items() if name.endswith("_PUBLISHED_PORTS"))

    assert second.name != site.name
    assert not second.settings.subnet.overlaps(IPv4Network(usual["SUBNET"]))
    assert {str(one.port) for one in second.topology.endpoints}.isdisjoint(published.split(","))


@pytest.mark.lengthy
def test_copied_env_does_not_reach_the_first_cluster(installed, site, docker, tmp_path):
    """`restart` finds containers by name, so it would restart the first cluster's."""
    for file in (site.home.env_file, site.home.machines):
        shutil.copy(file, tmp_path)
    first = {"AUTHORITY": pki.fingerprint(site.home), "program": "python"}
    said = refusal(installed.run(tmp_path, "-c", WITH_ENGINE, "restart", "--node=pg1", **first))

    assert f"« {site.name} » existe déjà" in said
    assert "restart" not in docker.with_suffix(".log").read_text()
    assert "server" in installed.succeed(site.home.path, "-c", WITH_ENGINE, "certs.list", **first)


@pytest.mark.lengthy
def test_copied_folder_is_refused_and_a_moved_one_is_not(installed, site, tmp_path):
    """A copy has the same authority: `destroy` would remove the first folder's data."""
    first, copy = tmp_path / "prod", tmp_path / "essai"
    shutil.copytree(site.home.path, first)
    Home(first).location.unlink()
    installed.succeed(first, "certs.list")
    shutil.copytree(first, copy)

    assert f"copie de {first}" in refusal(installed.run(copy, "destroy", "--yes"))

    installed.succeed(first.rename(tmp_path / "production"), "certs.list")


@pytest.mark.lengthy
def test_site_accepts_its_own_deviations(installed, tmp_path):
    """The site's entries add to the known limits, or replace those for the same control."""
    entry = {"justification": "ici", "relu_par": "RSSI"}
    lines = [
        f"- {{controle: {name}, le: 2026-01-01, revoir_avant: 2099-01-01, {json.dumps(entry)[1:]}"
        for name in ("LI-04", "XX-01")
    ]
    files.replace(tmp_path / "config/audit/ecarts.yml", "\n".join(lines).encode())
    code = """if True:
        from citadelle.audit.deviations import exemptions
        print(*(type(exemptions()[name]).__name__ for name in ("LI-04", "XX-01", "LI-05")))"""

    said = installed.succeed(tmp_path, "-c", code, program="python")

    assert said == "Deviation Deviation KnownLimit\n"


@pytest.fixture(scope="module")
def bundle(installed, site):
    """Export a bundle with only the repository, since the other parts need an engine."""
    argv = ("-c", WITH_ENGINE, "airgap.export", "--only=repository")
    installed.succeed(site.home.path, *argv, program="python")
    (folder,) = (site.home.path / "dist").iterdir()
    return folder


@pytest.mark.lengthy
def test_bundle_verifies(bundle, site):
    key = site.home.signing_key.with_suffix(".pub")
    argv = [sys.executable, "-I", bundle / "airgap-verify", f"--cle={key}"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)

    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.lengthy
def test_bundle_names_the_commit(bundle):
    """A wheel built from modified files gives a hash instead of a commit."""
    said = json.loads((bundle / "MANIFEST.json").read_text())["commit"]
    built = release.current().commit

    assert said.startswith(built if built and not built.endswith("-dirty") else "sha256:")


@pytest.mark.lengthy
def test_bundle_holds_the_repository(bundle):
    """The archive has every tracked file with its mode, and no private or generated file."""
    content = io.BytesIO((bundle / "repository" / "citadelle.tar").read_bytes())
    with tarfile.open(fileobj=content) as tar:
        held = {one.name: (tar.extractfile(one).read(), one.mode) for one in tar}
    tracked = ["bootstrap", ".env.example", "tasks.py", "tests/conftest.py", "docker/pod/hold"]
    if (ROOT / ".git").exists():
        tracked = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
    private = {".env", "machines.yml", ".venv", ".git", "build", "reports", "dist", "__pycache__"}

    assert [name for name in tracked if name not in held] == []
    assert [n for n in held if held[n] != ((ROOT / n).read_bytes(), files.mode(ROOT / n))] == []
    assert [name for name in held if private & {*name.split("/")}] == []


@pytest.mark.lengthy
def test_bundle_installs_as_a_checkout(bundle, site, tmp_path):
    """The real airgap-install installs the real repository; the other parts are fake."""
    whole = bundles.make(tmp_path / "bundle")
    whole.put("repository/citadelle.tar", (bundle / "repository" / "citadelle.tar").read_bytes())
    whole.sign()
    target = tmp_path / "citadelle"
    done = whole.install(target, docker=bundles.fake_docker(tmp_path))
    assert done.returncode == 0, done.stdout + done.stderr

    variables = operator.environment(site.home)
    rendered = subprocess.check_output(operator.argv("render"), cwd=target, env=variables)

    assert site.name.encode() in rendered
    asked = operator.argv("--version")
    said = subprocess.check_output(asked, cwd=target, env=variables, stderr=subprocess.STDOUT)
    assert f"citadelle {version()} (c0ffee)" in said.decode()
    assert files.mode(target / "bootstrap") == 0o755


@pytest.mark.lengthy
def test_changed_installation_is_not_exported(installed, site, tmp_path):
    """A checkout that differs from its commit is refused in the same way."""
    shutil.copytree(installed.package.parent, tmp_path / "lib")
    (tmp_path / "lib/citadelle/_project/bootstrap").write_text("autre chose")
    argv = ("-c", WITH_ENGINE, "airgap.export", "--only=repository", f"--to={tmp_path / 'dist'}")
    done = installed.run(site.home.path, *argv, program="python", PYTHONPATH=str(tmp_path / "lib"))

    assert "bootstrap a changé depuis l'installation" in refusal(done)
    assert not (tmp_path / "dist").exists()
