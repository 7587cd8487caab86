"""Test that the SBOM lists components and licences, and is identical between two exports."""

from __future__ import annotations

import json
import zipfile
from datetime import UTC, datetime
from email.message import Message
from pathlib import Path
from typing import Any

import pytest

from citadelle.airgap import sbom
from citadelle.airgap.sbom import Component
from citadelle.base.errors import CitadelleError
from citadelle.deploy.images.packages import Package

DEBIAN = sbom._system("debian", "13")
MOMENT = datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC)
COPYRIGHT = """\
Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/

Files: *
License: GPL-2+
 The text.

Files: lib/*
License: MIT

License: GPL-2+
 Again.
"""


def wheel(folder: Path, python: str, texts: dict[str, str], *fields: str) -> Path:
    """Write a wheel with its metadata and other files of its dist-info."""
    path = folder / f"some_thing-1.0-{python}-none-any.whl"
    about = "\n".join(["Metadata-Version: 2.4", "Name: some-thing", "Version: 1.0", *fields])
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("some_thing-1.0.dist-info/METADATA", about)
        for name, text in texts.items():
            archive.writestr(f"some_thing-1.0.dist-info/{name}", text)
    return path


def document(*components: Component) -> dict[str, Any]:
    """Return an SBOM."""
    found: dict[str, Any] = json.loads(sbom.document(components, "essai", "1", MOMENT))
    return found


def test_header_has_the_format_and_timestamp() -> None:
    """The header identifies CycloneDX 1.6 and carries the timestamp that was given."""
    found = document()

    assert (found["bomFormat"], found["specVersion"], found["version"]) == ("CycloneDX", "1.6", 1)
    assert found["metadata"]["timestamp"] == "2026-01-02T03:04:05Z"


def test_serial_comes_from_the_content() -> None:
    """The same inputs give the same document, and other inputs give another serial number."""
    one, other = (Component(f"pkg:pypi/{n}@1", "library", n, "1") for n in ("a", "b"))

    assert document(one) == document(one)
    assert document(one)["serialNumber"] != document(other)["serialNumber"]


def test_order_does_not_matter() -> None:
    one, other = (Component(f"pkg:pypi/{n}@1", "library", n, "1") for n in ("a", "b"))

    assert document(one, other, one) == document(other, one)
    assert len(document(one, other, one)["components"]) == 2


def test_image_depends_on_its_packages() -> None:
    package = Component("pkg:deb/debian/libc6@2.41", "library", "libc6", "2.41")
    image = sbom.Image("citadelle-airgap/pg:abc", f"sha256:{'0' * 64}", DEBIAN, (package,), {})
    found = document(image.component(), package)

    assert found["dependencies"] == [
        {"ref": "citadelle-airgap/pg:abc", "dependsOn": ["debian-13", "pkg:deb/debian/libc6@2.41"]}
    ]
    assert {one["type"] for one in found["components"]} == {"container", "library"}


@pytest.mark.parametrize(
    ("source", "where", "properties"),
    [
        ("libc6\t2.41-12", "arch=amd64&distro=debian-13", []),
        (
            "glibc\t2.41-12",
            "arch=amd64&distro=debian-13&upstream=glibc%402.41-12",
            ["glibc", "2.41-12"],
        ),
    ],
)
def test_scanners_know_a_debian_package(source: str, where: str, properties: list[str]) -> None:
    """Scanners need the distribution, and the source package if its name or version differs."""
    held = Package("deb", "libc6", "2.41-12", "amd64", *source.split("\t"))
    package = sbom._package(held, DEBIAN, {})
    (row,) = document(package)["components"]

    assert row["purl"] == f"pkg:deb/debian/libc6@2.41-12?{where}"
    assert [one["value"] for one in row.get("properties", [])] == properties


def test_package_of_pgdg_names_its_repository() -> None:
    """Debian never published that version."""
    held = Package("deb", "pgbouncer", "1.26.1-1.pgdg13+1", "amd64", "pgbouncer", "1.26.1-1")

    assert "&repository_url=https%3A%2F%2Fapt.postgresql.org" in (
        sbom._package(held, DEBIAN, {}).reference
    )


def test_distribution_is_a_component() -> None:
    """Scanners that do not find one skip every Debian package."""
    (row,) = document(DEBIAN)["components"]

    assert (row["type"], row["name"], row["version"]) == ("operating-system", "debian", "13")


def test_package_without_its_licence_is_known() -> None:
    """A bundle may not be redistributed if its base image has dropped the licence files."""
    packages = [Component(f"pkg:deb/debian/{n}@1", "library", n, "1") for n in ("a", "b")]
    image = sbom.Image(
        "citadelle-airgap/pg:abc", "sha256:0", DEBIAN, tuple(packages), {"a": b"MIT"}
    )

    assert image.unlicensed() == {"b"}


def test_wheels_of_one_version_are_one_component(tmp_path: Path) -> None:
    """The component lists the digest of each wheel."""
    paths = [wheel(tmp_path, python, {}, f"Summary: {python}") for python in ("py2", "py3")]
    (one,) = sbom.of_wheels(paths)

    assert one.reference == "pkg:pypi/some-thing@1.0"
    assert len(one.sha256) == 2


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        (["License-Expression: MIT OR Apache-2.0"], ["MIT OR Apache-2.0"]),
        (["Classifier: License :: OSI Approved :: MIT License"], ["MIT License"]),
        (["License: BSD", "Classifier: Topic :: Database"], ["BSD"]),
        (["License: PSF"], ["PSF"]),
        (["Classifier: Topic :: Database"], []),
        ([], []),
    ],
)
def test_licence_of_a_wheel(fields: list[str], expected: list[str]) -> None:
    """Wheel metadata has three ways to state a licence, and may state none."""
    about = Message()
    for name, _, value in (field.partition(": ") for field in fields):
        about[name] = value

    assert sbom.wheel_licence_names(about) == expected


def test_licences_of_a_debian_package() -> None:
    """Each short name is listed once, in order, without the licence's text."""
    assert sbom.debian_licence_names(COPYRIGHT) == ["GPL-2+", "MIT"]


def test_licence_texts_of_a_wheel(tmp_path: Path) -> None:
    """Texts are found both where PEP 639 puts them and where older tools did."""
    texts = {"licenses/LICENSE": "un", "licenses/vendor/COPYING": "deux", "LICENSE.txt": "trois"}
    path = wheel(tmp_path, "py3", {**texts, "RECORD": "non"})

    assert sbom.wheel_licence_texts(path) == {
        "some-thing/licenses/LICENSE": b"un",
        "some-thing/licenses/vendor/COPYING": b"deux",
        "some-thing/LICENSE.txt": b"trois",
    }


def test_wheel_that_leads_outside_is_refused(tmp_path: Path) -> None:
    """A name with `..` would write anywhere."""
    path = wheel(tmp_path, "py3", {"licenses/../../../LICENSE": "non"})

    with pytest.raises(CitadelleError, match="suspect"):
        sbom.wheel_licence_texts(path)
