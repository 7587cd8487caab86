"""Test the parsing of an image's package list, and of apt's answers about those packages."""

from __future__ import annotations

import io
import tarfile
from dataclasses import astuple
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy.images import packages
from citadelle.deploy.images.packages import Package, Update

LISTING = """\
deb\thaproxy\t3.0.11-1+deb13u4\tamd64\thaproxy\t3.0.11-1+deb13u4
deb\tlibssl3t64\t3.5.9-1~deb13u1\tamd64\topenssl\t3.5.9-1~deb13u1
pypi\tpython_dateutil-4.0.0.dist-info
"""
HAPROXY = Package("deb", "haproxy", "3.0.11-1+deb13u4", "amd64", "haproxy", "3.0.11-1+deb13u4")
OPENSSL = Package("deb", "libssl3t64", "3.5.9-1~deb13u1", "amd64", "openssl", "3.5.9-1~deb13u1")
# This output of Debian 13's apt-cache has a security fix, an update and an unchanged package.
POLICY = """\
haproxy:
  Installed: 3.0.11-1+deb13u4
  Candidate: 3.0.11-1+deb13u5
  Version table:
     3.0.11-1+deb13u5 991
        991 http://miroir.test/debian-security trixie-security/main amd64 Packages
 *** 3.0.11-1+deb13u4 100
        100 /tmp/held/0
tzdata:
  Installed: 2026e-0+deb13u1
  Candidate: 2026f-0+deb13u1
  Version table:
     2026f-0+deb13u1 500
        500 http://miroir.test/debian trixie/main amd64 Packages
 *** 2026e-0+deb13u1 100
        100 /tmp/held/0
base-files:
  Installed: 13.8+deb13u8
  Candidate: 13.8+deb13u8
  Version table:
     13.8+deb13u8 500
        500 http://miroir.test/debian trixie/main amd64 Packages
 *** 13.8+deb13u8 100
        100 /tmp/held/0
"""


def test_image_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """The list has both Debian and Python packages, with their versions."""
    monkeypatch.setattr(engine.cli, "docker", lambda *_, **__: LISTING)

    assert packages.installed("essai") == [
        HAPROXY,
        OPENSSL,
        Package("pypi", "python_dateutil", "4.0.0"),
    ]


def test_answer_of_apt_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """Security updates are marked as such, and unchanged packages are omitted."""
    monkeypatch.setattr(engine.cli, "docker", lambda *_, **__: POLICY)

    assert packages.find_updates("essai", [HAPROXY]).updates == {
        Update("haproxy", "3.0.11-1+deb13u4", "3.0.11-1+deb13u5", security=True),
        Update("tzdata", "2026e-0+deb13u1", "2026f-0+deb13u1", security=False),
    }


def test_two_versions_are_both_asked_about(monkeypatch: pytest.MonkeyPatch) -> None:
    """A dpkg database holds one version of a package, so two versions need two databases."""
    given = io.BytesIO()
    monkeypatch.setattr(engine.cli, "docker", lambda *_, stdin, **__: str(given.write(stdin)))
    other = Package("deb", "haproxy", "3.0.11-1+deb13u5", "amd64", "haproxy")
    packages.find_updates("essai", [HAPROXY, OPENSSL, other, HAPROXY])

    given.seek(0)
    with tarfile.open(fileobj=given) as archive:
        texts = [archive.extractfile(one).read().decode() for one in archive]  # type: ignore[union-attr]
    assert [HAPROXY.version in text for text in texts] == [True, False]
    assert [other.version in text for text in texts] == [False, True]
    assert all(OPENSSL.version in text for text in texts)


def test_unreachable_mirror_is_an_error(monkeypatch: pytest.MonkeyPatch) -> None:
    """Images may be called up to date only when Debian has answered."""

    def silent(*_: object, **__: object) -> str:
        raise CitadelleError("Temporary failure resolving")

    monkeypatch.setattr(engine.cli, "docker", silent)
    with pytest.raises(CitadelleError, match="n'ont pas répondu"):
        packages.find_updates("essai", [HAPROXY])


def test_record_names_image_and_packages(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """The record must show what a container ran after its image is deleted."""
    monkeypatch.setattr(engine.cli, "docker", lambda *_, **__: LISTING)
    monkeypatch.setattr(engine.images, "get", lambda _: engine.images.Image("sha256:abc"))
    packages.record(
        tmp_path / "paquets" / "etiquette.tsv", {"haproxy": "citadelle/haproxy:etiquette"}
    )
    rows = [
        r.split("\t") for r in (tmp_path / "paquets" / "etiquette.tsv").read_text().splitlines()
    ]

    assert rows[1][:4] == ["haproxy", "image", "citadelle/haproxy:etiquette", "sha256:abc"]
    assert ["haproxy", *astuple(HAPROXY)] in rows
    assert {len(row) for row in rows} == {7}
