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
    """A repository with one package and its dependency."""
    return upstream.add("base", APP, LIB)


def tree(folder: Path) -> dict[str, str]:
    """Return the digest of each file below a folder."""
    files = (path for path in sorted(folder.rglob("*")) if path.is_file())
    return {path.relative_to(folder).as_posix(): digest(path, "sha256") for path in files}


def test_addresses_one_per_line(upstream: Upstream, place: Path, mirror: Mirror) -> None:
    """This is the format that `wget --input-file` reads."""
    upstream.resolve()

    assert upstream.request().urls.read_text().splitlines() == [
        f"{mirror.url}/base/{APP.file}",
        f"{mirror.url}/base/{LIB.file}",
    ]


def test_listing_says_what_rpm_says(upstream: Upstream, place: Path) -> None:
    """The listing also gives the size, digest and pinned key needed to verify the file."""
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


def test_interrupted_download_resumes_to_the_same_result(
    upstream: Upstream, place: Path, mirror: Mirror, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The partial folder has no metadata, so dnf cannot mistake it for a full repository."""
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


def test_lock_of_a_killed_download_does_not_block_the_next(
    upstream: Upstream, place: Path, mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The stale lock names PID 1, which exists in every container and so looks alive."""
    dnf.CACHE.mkdir()
    (dnf.CACHE / "download_lock.pid").write_text("1")
    monkeypatch.setattr(dnf, "_SECONDS", 60)

    assert len(list(upstream.download().rglob("*.rpm"))) == 2


def test_unchanged_metadata_are_fetched_once(
    upstream: Upstream, place: Path, mirror: Mirror
) -> None:
    upstream.resolve()
    mirror.requests.clear()
    upstream.resolve()

    assert set(mirror.requests) <= {"/base/repodata/repomd.xml"}


def test_update_replaces_the_older_package(upstream: Upstream, place: Path) -> None:
    upstream.download()
    newer = Spec("app", "4.0", tags=("Epoch: 3",))
    upstream.add("base", newer)

    assert [path.name for path in upstream.download().rglob("*.rpm")] == [newer.file]


def test_lack_of_disk_space_is_reported_with_the_size_needed(
    upstream: Upstream, place: Path
) -> None:
    size = f'package="{(place / APP.file).stat().st_size}"'
    upstream.forge.workshop.rewrite(place, {size: 'package="9000000000000000"'})

    with pytest.raises(CitadelleError, match=r"Disque plein : 90000000\d\d Mo à écrire dans /"):
        upstream.download()


@pytest.mark.parametrize("netrc", ["machine 127.0.0.1 login moi password secret", ""])
def test_mirror_login_is_read_from_netrc(
    upstream: Upstream, place: Path, mirror: Mirror, monkeypatch: pytest.MonkeyPatch, netrc: str
) -> None:
    """Both the index and the key need the login."""
    mirror.login = "moi:secret"
    upstream.top["cles"] = {
        "k": {"source": f"{mirror.url}/cle.asc", "empreintes": [upstream.signer.fingerprint]}
    }
    (upstream.folder / ".netrc").write_text(netrc)
    (upstream.folder / ".netrc").chmod(0o600)  # Python refuses a file that others can read
    monkeypatch.setenv("HOME", str(upstream.folder))

    if netrc:
        assert len(upstream.names()) == 2
        return
    with pytest.raises(CitadelleError, match="401"):
        upstream.names()


@pytest.mark.parametrize("cached", [False, True])
def test_no_list_is_written_without_one_of_the_repositories(
    upstream: Upstream, place: Path, mirror: Mirror, cached: bool
) -> None:
    """The others would suffice, and dnf's cache may still hold its index."""
    extras = upstream.add("extras", Spec("tool"))
    upstream.wanted = ["app", {"paquet": "tool", "facultatif": True}]
    if cached:
        upstream.resolve()
        upstream.request().urls.unlink()
    (extras / "repodata" / "repomd.xml").unlink()

    with pytest.raises(CitadelleError, match=r"(?s)Dépôt illisible.*'extras'"):
        upstream.resolve()
    assert not upstream.request().urls.exists()


def test_unreadable_repository_is_named_with_the_file_to_fix(
    upstream: Upstream, place: Path, mirror: Mirror
) -> None:
    (place / "repodata" / "repomd.xml").unlink()

    with pytest.raises(CitadelleError, match=r"(?s)Dépôt illisible.*'base'.* dans depots\.yml"):
        upstream.resolve()
