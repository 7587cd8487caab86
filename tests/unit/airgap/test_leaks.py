"""Test that a secret planted anywhere in a bundle is found and named."""

from __future__ import annotations

import base64
import gzip
import io
import tarfile
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from citadelle.airgap import export, minisign
from citadelle.airgap.minisign import Signer
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import secret_scan
from tests.unit import factory, pki_home

TOPOLOGY = factory.topology()
NAME, SECRET = next(iter(TOPOLOGY.settings.secrets().items()))
VALUE = SECRET.reveal().encode()


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Home:
    """Return a home that holds a cluster's private keys."""
    return pki_home.issue(tmp_path_factory.mktemp("home"))


@pytest.fixture(scope="module")
def signer(tmp_path_factory: pytest.TempPathFactory) -> Signer:
    """Return the operator's signing key."""
    return minisign.load_or_create(tmp_path_factory.mktemp("key") / "citadelle.key")[0]


@pytest.fixture
def bundle(tmp_path: Path) -> Path:
    """Return a bundle that holds no secret."""
    (tmp_path / "images").mkdir()
    (tmp_path / "MANIFEST.json").write_text("{}")
    (tmp_path / "images" / "images.tar").write_bytes(tarred(b"rien"))
    return tmp_path


@pytest.fixture
def search(home: Home, signer: Signer, bundle: Path) -> Callable[[], secret_scan.Result]:
    """Search the bundle as an export does."""
    needles = export.secret_patterns(factory.cluster(home), signer)
    return lambda: export.require_no_secret(bundle, needles)


def tarred(content: bytes, name: str = "etc/conf") -> bytes:
    """Return a tar file with one member."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        info = tarfile.TarInfo(name)
        info.size = len(content)
        archive.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def pem(signer: Signer) -> bytes:
    """Return the signer's private key in PEM format."""
    return signer.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def test_clean_bundle_passes(search: Callable[[], secret_scan.Result]) -> None:
    assert search().places == 2


@pytest.mark.parametrize(
    ("name", "planted"),
    [
        pytest.param("conf", VALUE, id="plain"),
        pytest.param("conf", base64.b64encode(b"user:" + VALUE), id="base64"),
        pytest.param("layers/1.tar", tarred(VALUE), id="layer"),
        pytest.param("layers/1.tar", gzip.compress(tarred(VALUE)), id="compressed-layer"),
        pytest.param("layers/1.tar", tarred(gzip.compress(VALUE)), id="compressed-in-layer"),
    ],
)
def test_secret_is_found(
    bundle: Path, search: Callable[[], secret_scan.Result], name: str, planted: bytes
) -> None:
    (bundle / "images" / "autre.tar").write_bytes(tarred(planted, name))

    with pytest.raises(CitadelleError, match=f"Rien n'est livré : {NAME} trouvé dans images/autre"):
        search()


def test_error_does_not_show_the_secret(
    bundle: Path, search: Callable[[], secret_scan.Result]
) -> None:
    """The error must not leak the secret that it reports."""
    (bundle / "fuite.txt").write_bytes(VALUE)

    with pytest.raises(CitadelleError) as caught:
        search()
    assert VALUE.decode() not in str(caught.value)


@pytest.mark.parametrize("written", [pem, lambda signer: signer.secret.hex().encode()])
def test_signing_key_is_found(
    bundle: Path,
    signer: Signer,
    search: Callable[[], secret_scan.Result],
    written: Callable[[Signer], bytes],
) -> None:
    """Anyone who obtained this key could sign another bundle."""
    (bundle / "fuite.txt").write_bytes(written(signer))

    with pytest.raises(CitadelleError, match="clé de signature trouvé"):
        search()


def test_cluster_s_key_is_found(
    bundle: Path, home: Home, search: Callable[[], secret_scan.Result]
) -> None:
    (bundle / "ca.key").write_bytes((home.pki / "server" / "ca.key").read_bytes())

    with pytest.raises(CitadelleError, match=r"clé server/ca trouvé dans ca\.key"):
        search()


def test_anyone_s_key_is_found(
    bundle: Path, signer: Signer, search: Callable[[], secret_scan.Result]
) -> None:
    """A private key is reported even if it does not belong to this cluster."""
    stranger = pem(minisign.load_or_create(bundle / "cle")[0])
    (bundle / "cle").unlink()
    (bundle / "cle.pub").unlink()
    (bundle / "fuite.txt").write_bytes(stranger)

    with pytest.raises(CitadelleError, match=r"clé privée trouvée dans fuite\.txt"):
        search()


@pytest.mark.parametrize("cut", range(0, 96, 8))
def test_key_across_two_blocks_is_found(signer: Signer, cut: int) -> None:
    """Files are read in pieces, which may end anywhere."""
    content = b"x" * 200 + pem(signer)
    found: list[str] = []
    pieces = [content[: 200 + cut], content[200 + cut :]]
    list(export._scan_for_key("ici", pieces, found))

    assert found == ["ici"]


GNUTLS = "usr/lib/x86_64-linux-gnu/libgnutls.so.30"


def layer(name: str, content: bytes) -> bytes:
    """Return an archive of images with one file."""
    return tarred(tarred(content, name), "layers/1.tar")


def test_key_in_a_layer_is_found(
    bundle: Path, signer: Signer, search: Callable[[], secret_scan.Result]
) -> None:
    stranger = pem(minisign.load_or_create(bundle.parent / "cle" / "autre.key")[0])
    (bundle / "images" / "images.tar").write_bytes(layer("etc/ssl/private/x.key", stranger))

    with pytest.raises(CitadelleError, match=r"layers/1\.tar:etc/ssl/private/x\.key"):
        search()


def test_private_key_inside_gnutls_is_accepted(
    bundle: Path, signer: Signer, search: Callable[[], secret_scan.Result]
) -> None:
    """GnuTLS embeds its own test keys, which are public."""
    stranger = pem(minisign.load_or_create(bundle.parent / "cle" / "autre.key")[0])
    (bundle / "images" / "images.tar").write_bytes(layer(GNUTLS, stranger))

    assert search().places == 2


def test_secret_beside_a_public_key_is_found(
    bundle: Path, search: Callable[[], secret_scan.Result]
) -> None:
    """The exception for GnuTLS does not cover the cluster's own secrets."""
    (bundle / "images" / "images.tar").write_bytes(layer(GNUTLS, VALUE))

    with pytest.raises(CitadelleError, match=f"{NAME} trouvé dans images"):
        search()


def test_program_that_reads_keys_passes(
    bundle: Path, signer: Signer, search: Callable[[], secret_scan.Result]
) -> None:
    """Such a program contains the PEM header and footer, but no key."""
    first, _, last = pem(signer).splitlines()
    (bundle / "programme").write_bytes(b'"' + first + b'"\0"' + last + b'"')

    assert search().places == 3
