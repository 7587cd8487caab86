"""Test that image tags derive from their sources, and when a bundle's images are used."""

from __future__ import annotations

import json
import os
import re
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import ROOT
from citadelle.clients import engine
from citadelle.clients.engine.images import Image
from citadelle.deploy import images
from citadelle.deploy.images import availability, debian, image_build, naming, shared_files
from citadelle.deploy.images.dockerfile import Dockerfile
from citadelle.shared import log_paths
from tests.unit import factory

TOPOLOGY = factory.topology()


@pytest.fixture
def sources(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of the sources that may be changed."""
    copy = tmp_path / "docker"
    shutil.copytree(naming.SOURCES, copy, ignore=shutil.ignore_patterns("__pycache__"))
    monkeypatch.setattr(naming, "SOURCES", copy)
    monkeypatch.setattr(naming, "_contents", naming._contents.__wrapped__)  # as in a new command
    return copy


@pytest.mark.parametrize(
    "name", ["wan/__pycache__/delay_line.cpython-311.pyc", "compose.yaml.j2", "README.md"]
)
def test_what_is_no_source_changes_nothing(sources: Path, name: str) -> None:
    """Running the tests writes .pyc files, and an offline site could not rebuild its images."""
    before = images.tag(TOPOLOGY)
    (sources / name).parent.mkdir(exist_ok=True)
    (sources / name).write_text("other")

    assert images.tag(TOPOLOGY) == before


@pytest.mark.parametrize(
    ("name", "stages"),
    [
        ("wan/new", "wan"),
        ("watch/page/page.css", "watch"),
        ("backup/mask/leaks.py", "mask"),
        ("backup/mask/word_lists.py", "mask"),
        ("backup/copies/rclone.py", "mirror"),
        ("backup/mirror.py", "mirror"),
        ("backup/forks", "pg mask tools"),
        ("backup/keep-wal", "pg mask tools"),
        ("backup/repository/timelines.py", "pg mirror mask tools"),
        ("extension/pool.c", "pg mask tools"),
        ("patroni/requirements.lock", "pg mask tools"),
        ("etcd/start", "etcd tools"),
        ("Dockerfile", ""),
    ],
)
def test_a_source_changes_the_tags_of_the_images_that_hold_it(sources, name, stages):
    before = naming._contents(sources)
    with (sources / name).open("a") as file:
        file.write("# A comment.\n")
    after = naming._contents(sources)

    assert [stage for stage in images.STAGES if after[stage] != before[stage]] == stages.split()


@pytest.mark.parametrize(
    ("name", "stages"),
    [
        ("wal", "pg mirror mask tools"),
        ("pooler", "pgbouncer pg mask tools"),
        ("log_paths", "pg log mask tools"),
        ("name_resolution", "pod wan pg log mirror vip mask tools"),
    ],
)
def test_a_shared_module_changes_the_tags_of_the_images_that_hold_it(
    sources, tmp_path, monkeypatch, name, stages
):
    before = naming._contents(sources)
    shutil.copy(shared_files.PACKAGE / "__init__.py", tmp_path)
    shutil.copytree(shared_files.PACKAGE / "shared", tmp_path / "shared")
    monkeypatch.setattr(shared_files, "PACKAGE", tmp_path)
    with (tmp_path / f"shared/{name}.py").open("a") as file:
        file.write("# A comment.\n")
    after = naming._contents(sources)

    assert [stage for stage in images.STAGES if after[stage] != before[stage]] == stages.split()


def test_a_constant_that_a_script_reads_changes_the_tags_of_images_without_python(
    sources, monkeypatch
):
    before = naming._contents(sources)
    monkeypatch.setattr(log_paths, "SPOOL", "/elsewhere")
    after = naming._contents(sources)

    assert after["etcd"] != before["etcd"]
    assert after["haproxy"] != before["haproxy"]


def test_every_source_is_in_an_image():
    recipe = Dockerfile((naming.SOURCES / "Dockerfile").read_text())
    patterns = recipe.copied(*images.STAGES, "pgdg")
    copied = {path for pattern in patterns for path in naming.SOURCES.glob(pattern)}
    left = [one for one in naming._sources(naming.SOURCES) if not copied & {one, *one.parents}]

    assert {one.name for one in left} == {"Dockerfile", "requirements.in", "requirements.lock"}


def test_testing_s_packages_are_never_older_than_they_were() -> None:
    """The expiry of testing's index is not checked, so a mirror could replay an old one."""
    recipe = (naming.SOURCES / "Dockerfile").read_text()
    pins = (naming.SOURCES / "apt" / "forky.pref").read_text()
    packages = re.findall(r"^Package: ([^*\n]+)$", pins, re.MULTILINE)[0].split()

    assert "check-valid-until=no" in (naming.SOURCES / "apt" / "add-testing").read_text()
    assert packages
    # pgBackRest's own package says which version of that library it needs.
    assert {*packages} - {"libxml2-16"} == {*re.findall(r"([\w-]+) \(>= \${\w+_MINIMUM}\)", recipe)}
    assert '"$server (>= $minimum)"' in recipe


def test_pooler_tracks_what_postgresql_announces() -> None:
    """A setting that is only announced is lost after each transaction.

    One that is only tracked leaks to other clients.
    """
    library = (naming.SOURCES / "extension" / "settings.c").read_text()
    pooler = (ROOT / "config" / "pgbouncer" / "pgbouncer.ini.j2").read_text()
    [(tracked, parts)] = re.findall(r"track_extra_parameters = (.+){% for .+\((\d+)\)", pooler)
    [announced] = re.findall(r"tracked\[\] = {([^}]+)}", library)
    # PgBouncer tracks these without being asked.
    built_in = ["application_name", "client_encoding", "DateStyle", "default_transaction_read_only"]
    built_in += ["IntervalStyle", "scram_iterations", "standard_conforming_strings", "TimeZone"]

    assert sorted(re.findall(r'"(\w+)"', announced)) == sorted([*built_in, *tracked.split(", ")])
    assert f"#define PARTS {parts}\n" in (naming.SOURCES / "extension/descriptions.c").read_text()


DIGEST = "debian@sha256:" + "0" * 64


@pytest.mark.parametrize(
    ("name", "digests", "told"),
    [("debian:trixie-slim", [DIGEST], True), (DIGEST, [DIGEST], False), ("maison:1", [], False)],
)
def test_base_that_is_not_pinned_is_told(
    name: str,
    digests: list[str],
    told: bool,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The warning gives the line that pins the image. A local image has no digest to pin."""
    monkeypatch.setattr(
        engine.images, "get", lambda _: Image("sha256:1", registry_digests=(*digests,))
    )
    assert debian.base_image(factory.topology(BASE_IMAGE=name).settings) == name

    assert (f"BASE_IMAGE={DIGEST}" in capsys.readouterr().out) is told


@pytest.mark.parametrize(
    ("noexec", "said"),
    [((), "in .*/tmp$"), (("tmp",), "in .*/build$"), (("tmp", "build"), "noexec.*TMPDIR")],
)
def test_base_image_is_not_built_on_a_noexec_mount(
    noexec: tuple[str, ...], said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This mmdebstrap fails with the name of the folder where it would run dpkg."""
    (tmp_path / "mmdebstrap").write_text('#!/bin/sh\necho "in $TMPDIR" >&2; exit 1\n')
    (tmp_path / "mmdebstrap").chmod(0o755)
    (tmp_path / "tmp").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "tmp"))
    monkeypatch.setattr(debian, "SITE", tmp_path)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(debian, "_present", lambda _: False)
    monkeypatch.setattr(debian, "_pulled", lambda _: False)
    monkeypatch.setattr(
        os, "statvfs", lambda path: SimpleNamespace(f_flag=os.ST_NOEXEC * (path.name in noexec))
    )

    with pytest.raises(CitadelleError, match=said):
        debian.base_image(factory.topology(DEBIAN_MIRROR="https://miroir.example/debian").settings)


@pytest.fixture
def added_tags(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Simulate an engine that has one image of a bundle, and return the tags that it is given."""
    told: list[str] = []
    image = images.bundle_name("pod")
    found = {"Id": "sha256:1", "Config": {}, "RootFS": {}}

    def docker(*argv: str, **_: object) -> str:
        told.extend(word for word in argv if word.startswith("--tag="))
        return ""

    monkeypatch.setattr(engine.cli, "docker", docker)
    monkeypatch.setattr(
        engine.api, "inspect", lambda _, name, **__: [found if name == image else {}]
    )
    monkeypatch.setattr(engine.images, "identifiers", lambda *_: {image: "sha256:1"})
    monkeypatch.setattr(image_build, "_labels", lambda *_: {})
    monkeypatch.setattr(availability, "VERIFIED_FILE", tmp_path / "verifiees.json")
    return told


def adopt(**identifiers: str) -> None:
    """Record these image identifiers as airgap-install does, then adopt the images."""
    noted = {images.bundle_name(stage): one for stage, one in identifiers.items()}
    availability.VERIFIED_FILE.write_text(json.dumps(noted))
    image_build._adopt(factory.cluster(), Steps())


def test_verified_image_of_a_bundle_is_taken(added_tags: list[str]) -> None:
    """The image is tagged with this cluster's name."""
    adopt(pod="sha256:1")

    assert added_tags == [f"--tag={images.name(TOPOLOGY, 'pod')}"]


def test_image_that_only_has_the_name_is_left(added_tags: list[str]) -> None:
    """It may come from an unverified bundle, or from an interrupted installation."""
    adopt(etcd="sha256:1")

    assert added_tags == []


def test_another_image_than_the_verified_one_is_refused(added_tags: list[str]) -> None:
    """The name was given to another image after the verification."""
    with pytest.raises(CitadelleError, match="n'est plus celle que airgap-install a vérifiée"):
        adopt(pod="sha256:2")
    assert added_tags == []
