"""Test the lists, RPMs and repository that a download writes, also when resumed or repeated."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from citadelle.airgap.rpms import dnf
from citadelle.base.errors import CitadelleError
from citadelle.base.files import digest
from tests.airgap._rpms import Spec
from tests.airgap._server import Mirror
from tests.airgap.conftest import Upstream

APP = Spec("app", "2.0", "x86_64", tags=("Epoch: 3", "Requires: lib+extra"))
LIB = Spec("lib+extra", "1.0~rc1")


@pytest.fixture
def place(upstream: Upstream) -> Path:
    """A repository with a package and what it needs."""
    return upstream.add("base", APP, LIB)


def tree(folder: Path) -> dict[str, str]:
    """Return the digest of each file below a folder."""
    files = (path for path in sorted(folder.rglob("*")) if path.is_file())
    return {path.relative_to(folder).as_posix(): digest(path, "sha256") for path in files}


def test_addresses_one_per_line(upstream: Upstream, place: Path, mirror: Mirror) -> None:
    """As wget --input-file and curl read them."""
    upstream.resolve()

    assert upstream.request().urls.read_text().splitlines() == [
        f"{mirror.url}/base/{APP.file}",
        f"{mirror.url}/base/{LIB.file}",
    ]


def test_listing_says_what_rpm_says(upstream: Upstream, place: Path) -> None:
    """And what proves the file: size in bytes, digest, pinned key."""
    upstream.resolve()
    rpm = place / APP.file
    form = "%{NAME}|%{EPOCHNUM}:%{VERSION}-%{RELEASE}|%{ARCH}"
    name, evr, arch = upstream.forge.workshop.run("rpm", "-qp", f"--qf={form}", rpm).split("|")

    assert json.loads(upstream.request().listing.read_text())["packages"][0] == {
        "name": name,
        "evr": evr,
        "arch": arch,
        "file": APP.file,
        "url": rpm.as_uri(),
        "size": rpm.stat().st_size,
        "checksum": f"sha256:{digest(rpm, 'sha256')}",
        "repository": "base",
        "key": [upstream.signer.fingerprint],
    }


def test_interrupted_download_is_gone_on_with(
    upstream: Upstream, place: Path, mirror: Mirror, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """What is there is kept, dnf cannot take it for whole, and the end is the same to the byte."""
    undisturbed = tree(upstream.download())
    upstream.request().repository.rename(tmp_path_factory.mktemp("avant") / "depot")
    mirror.statuses[LIB.file] = 503
    with pytest.raises(CitadelleError, match=r"Téléchargement incomplet .*\n.*lib\+extra"):
        upstream.download()
    left = tree(upstream.request().repository)
    mirror.statuses.clear()
    mirror.requests.clear()

    assert list(left) == [f"paquets/{APP.file}"]
    assert tree(upstream.download()) == undisturbed
    assert f"/base/{APP.file}" not in mirror.requests


def test_killed_download_holds_nobody_up(
    upstream: Upstream, place: Path, mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its container's process 1 left dnf's lock; there is a process 1 in every container."""
    dnf.CACHE.mkdir()
    (dnf.CACHE / "download_lock.pid").write_text("1")
    monkeypatch.setattr(dnf, "_SECONDS", 60)

    assert len(list(upstream.download().rglob("*.rpm"))) == 2


def test_unchanged_metadata_are_fetched_once(
    upstream: Upstream, place: Path, mirror: Mirror
) -> None:
    """A second call costs the mirror one small file at most."""
    upstream.resolve()
    mirror.requests.clear()
    upstream.resolve()

    assert set(mirror.requests) <= {"/base/repodata/repomd.xml"}


def test_update_replaces_the_older_package(upstream: Upstream, place: Path) -> None:
    """Dnf is not offered what is no longer chosen."""
    upstream.download()
    newer = Spec("app", "4.0", tags=("Epoch: 3",))
    upstream.add("base", newer)

    assert [path.name for path in upstream.download().rglob("*.rpm")] == [newer.file]


def test_lack_of_room_is_told_before(upstream: Upstream, place: Path) -> None:
    """How much is needed, before anything is fetched."""
    size = f'package="{(place / APP.file).stat().st_size}"'
    upstream.forge.workshop.rewrite(place, {size: 'package="9000000000000000"'})

    with pytest.raises(CitadelleError, match=r"Disque plein : 90000000\d\d Mo à écrire dans /"):
        upstream.download()


@pytest.mark.parametrize("netrc", ["machine 127.0.0.1 login moi password secret", ""])
def test_mirror_that_asks_for_a_login(
    upstream: Upstream, place: Path, mirror: Mirror, monkeypatch: pytest.MonkeyPatch, netrc: str
) -> None:
    """For its index and for its key, ~/.netrc has it; without it, nothing is read."""
    mirror.login = "moi:secret"
    upstream.top["cles"] = {
        "k": {"source": f"{mirror.url}/cle.asc", "empreintes": [upstream.signer.fingerprint]}
    }
    (upstream.folder / ".netrc").write_text(netrc)
    (upstream.folder / ".netrc").chmod(0o600)  # Python reads no other
    monkeypatch.setenv("HOME", str(upstream.folder))

    if netrc:
        assert len(upstream.names()) == 2
        return
    with pytest.raises(CitadelleError, match="401"):
        upstream.names()


def test_wrong_address_is_told(upstream: Upstream, place: Path, mirror: Mirror) -> None:
    """Which repository, and where to fix it."""
    (place / "repodata" / "repomd.xml").unlink()

    with pytest.raises(CitadelleError, match=r"(?s)Dépôt illisible.*'base'.* dans depots\.yml"):
        upstream.resolve()
