"""Test the download of Debian packages with the real apt, from a signed local mirror."""

from __future__ import annotations

import base64
import hashlib
import shutil
import subprocess
import threading
from collections.abc import Callable
from email.utils import format_datetime
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from citadelle.airgap import debs, manifest
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.deploy.images import debian
from tests.airgap._rpms import Signer
from tests.unit import factory

SUITE = "bookworm"
FILES = {"moteur_2.0_all.deb", "bibliotheque_1.0_all.deb"}


def run(*argv: str | Path) -> str:
    """Run one of dpkg's tools; return its output."""
    if shutil.which(str(argv[0])) is None:
        pytest.exit(f"Il manque {argv[0]} : apt-get install dpkg-dev", returncode=2)
    return subprocess.run(argv, check=True, stdout=subprocess.PIPE, text=True).stdout


class Mirror:
    """A Debian mirror with an engine, its dependency, an unrelated package and Compose."""

    def __init__(self, folder: Path, signer: Signer) -> None:
        self.folder, self.signer = folder, signer
        folder.mkdir()
        self.add("moteur", "1:2.0", "Depends: bibliotheque")  # with an epoch, as in Debian
        for name in ("bibliotheque", "autre", "docker-compose"):
            self.add(name, "1.0")
        self.publish()

    def add(self, name: str, version: str, *fields: str, content: str = "") -> None:
        """Build a package."""
        tree = self.folder.parent / f"{name}-{version}"
        (tree / "DEBIAN").mkdir(parents=True, exist_ok=True)
        lines = [f"Package: {name}", f"Version: {version}", "Architecture: all"]
        lines += ["Maintainer: essai <essai@example.invalid>", *fields, "Description: essai"]
        (tree / "DEBIAN" / "control").write_text("\n".join(lines) + "\n")
        (tree / "contenu").write_text(content)
        target = self.folder / f"{name}_{version.rpartition(':')[2]}_all.deb"
        run("dpkg-deb", "--build", "--root-owner-group", tree, target)

    def publish(self) -> None:
        """Write the index and sign it."""
        index = run("dpkg-scanpackages", self.folder).replace(f"{self.folder}/", "./")
        (self.folder / "Packages").write_text(index)
        content = index.encode()
        digest = hashlib.sha256(content).hexdigest()
        date = format_datetime(manifest.now(), usegmt=True)
        head = f"Suite: essai\nCodename: essai\nDate: {date}\nSHA256:\n"
        release = self.folder / "Release"
        release.write_text(f"{head} {digest} {len(content)} Packages\n")
        self.signer.clear_sign(release, self.folder / "InRelease")


@pytest.fixture
def mirror(
    tmp_path: Path, signer: Signer, untrusted_signer: Signer, monkeypatch: pytest.MonkeyPatch
) -> Mirror:
    """The only mirror that apt sees."""
    found = Mirror(tmp_path / "miroir", signer)
    line = f"deb [signed-by={signer.public_file}] copy:{found.folder} ./"
    monkeypatch.setattr(debian, "sources", lambda *_: [line])
    monkeypatch.setattr(debs, "CACHE", tmp_path / "cache")
    wanted = {SUITE: ("moteur",), "trixie": ("moteur", "docker-compose")}
    monkeypatch.setattr(debs, "WANTED", wanted)
    return found


@pytest.fixture
def gather(mirror: Mirror, tmp_path: Path) -> Callable[[], Path]:
    """A function that exports the Debian packages afresh and returns the suite's folder."""

    def call() -> Path:
        target = tmp_path / "sortie"
        shutil.rmtree(target, ignore_errors=True)
        debs.gather(target, factory.topology().settings, Steps())
        return target / SUITE

    return call


def archives(gather: Callable[[], Path], tmp_path: Path) -> Path:
    """Export once, and return the folder that caches packages between exports."""
    gather()
    return tmp_path / "cache" / SUITE / "archives"


def test_only_the_package_and_its_dependencies_are_exported(gather: Callable[[], Path]) -> None:
    """The file names omit the epoch, whose colon would need quoting in a URL."""
    assert {path.name for path in gather().glob("*.deb")} == FILES


def test_compose_is_exported_outside_the_index(gather: Callable[[], Path]) -> None:
    """Debian 12 could not install this package."""
    folder = gather()

    assert (folder / "compose" / "docker-compose_1.0_all.deb").is_file()
    assert "docker-compose" not in (folder / "Packages").read_text()


def test_folder_is_a_repository(gather: Callable[[], Path], tmp_path: Path) -> None:
    """The offline machine's apt resolves packages from the index beside the files."""
    folder = gather()
    apt = debs.Apt(SUITE, tmp_path / "apt")
    for name in ("lists/partial", "archives/partial"):
        (apt.folder / name).mkdir(parents=True)
    (apt.folder / "status").write_text("")
    (apt.folder / "sources.list").write_text(f"deb [trusted=yes] file:{folder} ./\n")
    apt.run("apt-get", "update")
    uris = apt.run("apt-get", "install", "--print-uris", "--yes", "moteur")

    assert {line.split("'")[1].rpartition("/")[2] for line in uris.splitlines()} == FILES


def test_mirror_password_reaches_no_file_and_no_message(gather, tmp_path, monkeypatch):
    """The mirror requires the password, so the download proves that it was sent."""

    class Guarded(SimpleHTTPRequestHandler):
        def do_GET(self):
            if self.headers["Authorization"] == f"Basic {base64.b64encode(b'moi:sesame').decode()}":
                super().do_GET()
            else:
                self.send_error(401)

    with ThreadingHTTPServer(("127.0.0.1", 0), partial(Guarded, directory=gather())) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        line = f"deb [trusted=yes] http://moi:sesame@127.0.0.1:{server.server_port} ./"
        monkeypatch.setattr(debian, "sources", lambda *_: [line])
        config = tmp_path / "apt.conf"
        config.write_text('Acquire::http::Proxy::127.0.0.1 "DIRECT";')
        monkeypatch.setenv("APT_CONFIG", str(config))
        apt = debs.Apt(SUITE, tmp_path / "apt")
        try:
            apt.prepare(None)
            found = apt.packages("moteur")
            apt.fetch(found, "install", "--download-only", "moteur")
            line = line.replace("sesame", "sesame-faux")
            with pytest.raises(CitadelleError, match="401") as refusal:
                apt.prepare(None)
        finally:
            server.shutdown()
    written = [path for path in apt.folder.rglob("*") if path.is_file() and not path.is_symlink()]

    assert {one.file for one in found} == FILES
    assert [path for path in written if b"sesame" in bytes(path) + path.read_bytes()] == []
    assert "sesame" not in str(refusal.value)


def test_second_export_reuses_the_cached_packages(
    gather: Callable[[], Path], mirror: Mirror, tmp_path: Path
) -> None:
    gather()
    for path in mirror.folder.glob("*.deb"):
        path.unlink()

    assert {path.name for path in gather().glob("*.deb")} == FILES


def test_spoilt_package_is_fetched_again(gather: Callable[[], Path], tmp_path: Path) -> None:
    """The damaged file keeps its name and size, so only its digest reveals the change."""
    (path,) = archives(gather, tmp_path).glob("bibliotheque*.deb")
    good = path.read_bytes()
    path.write_bytes(good[:-1] + bytes([good[-1] ^ 1]))

    assert (gather() / path.name).read_bytes() == good


def test_replaced_package_is_refused(gather: Callable[[], Path], mirror: Mirror) -> None:
    """The package on the mirror differs from the one in the signed index."""
    mirror.add("bibliotheque", "1.0", content="mal")
    reason = r"index signé.*\n.*bibliotheque_1\.0_all\.deb +(Hash Sum mismatch|File has unexp)"

    with pytest.raises(CitadelleError, match=reason):
        gather()


def test_other_signature_is_refused(
    gather: Callable[[], Path], mirror: Mirror, untrusted_signer: Signer
) -> None:
    """An attacker who can write the index chooses what root installs."""
    mirror.signer = untrusted_signer
    mirror.publish()

    with pytest.raises(CitadelleError, match=r"The repository '.*InRelease' is not signed"):
        gather()


def test_superseded_package_leaves_the_cache_and_the_export(
    gather: Callable[[], Path], mirror: Mirror, tmp_path: Path
) -> None:
    kept = archives(gather, tmp_path)
    (mirror.folder / "bibliotheque_1.0_all.deb").unlink()
    mirror.add("bibliotheque", "1.1")
    mirror.publish()

    assert {path.name for path in gather().glob("bib*")} == {"bibliotheque_1.1_all.deb"}
    assert [path.name for path in kept.glob("bib*")] == ["bibliotheque_1.1_all.deb"]
