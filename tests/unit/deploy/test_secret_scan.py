"""Test that the scan finds leaked secrets in any encoding, and reports nothing else."""

from __future__ import annotations

import base64
import gzip
import io
import tarfile
from collections.abc import Callable
from urllib.parse import quote

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.deploy import secret_scan
from citadelle.deploy.secret_scan import Hit
from citadelle.model.cluster import Cluster
from tests.unit.factory import CLUSTER

NAME = "APP_PASSWORD"
VALUE = CLUSTER.settings.secrets()[NAME].reveal().encode()
CANARIES = secret_scan.of_settings(CLUSTER.settings)
SECRETS = pytest.mark.parametrize("name", CLUSTER.settings.secrets())
# These are the encodings in which the scan must recognise a secret.
WRITTEN: dict[str, Callable[[bytes], bytes]] = {
    "raw": lambda secret: secret,
    "in a line": lambda secret: b"password=" + secret + b"\n",
    "base64": base64.b64encode,
    "base64 after one byte": lambda secret: base64.b64encode(b"u" + secret + b"\n"),
    "base64 after two bytes": lambda secret: base64.b64encode(b"u:" + secret),
    "basic authentication": lambda secret: base64.b64encode(b"patroni:" + secret),
    "base64 for URLs": lambda secret: base64.urlsafe_b64encode(b"??>" + secret + b"??>"),
    "URL": lambda secret: b"postgresql://u:" + quote(secret, safe="").encode() + b"@h",
    "binary": lambda secret: bytes(range(256)) + secret + b"\0\xff",
}
every_form = pytest.mark.parametrize("write", WRITTEN.values(), ids=WRITTEN)


def hits_in(content: bytes) -> tuple[Hit, ...]:
    """Return what the search finds in one place."""
    return secret_scan.search([("ici", [content])], CANARIES).hits


@every_form
@SECRETS
def test_planted_secret_is_found(write: Callable[[bytes], bytes], name: str) -> None:
    secret = CLUSTER.settings.secrets()[name].reveal().encode()
    assert hits_in(b"avant " + write(secret) + b" apres") == (Hit(name, "ici"),)


@pytest.mark.parametrize("odd", [b"a/b+c&d e%f=g?h", b"\xc3\xa9t\xc3\xa9 1234567890"])
@every_form
def test_secret_of_odd_letters_is_found(write: Callable[[bytes], bytes], odd: bytes) -> None:
    """A generated secret needs no URL encoding, but a typed one may."""
    needles = dict.fromkeys(secret_scan.forms(odd), "X")
    assert secret_scan.search([("ici", [write(odd)])], needles).hits == (Hit("X", "ici"),)


def test_nothing_is_found_where_nothing_is() -> None:
    """Neither noise nor the beginning of a secret is a match."""
    noise = bytes(range(256)) * 4096 + VALUE[:-1] + b"\n" + base64.b64encode(VALUE)[:12]
    assert hits_in(noise) == ()


def test_secret_across_two_blocks_is_found() -> None:
    """A block boundary can fall in the middle of a secret."""
    hits = secret_scan.search([("ici", [VALUE[:9], VALUE[9:]])], CANARIES).hits
    assert hits == (Hit(NAME, "ici"),)


def test_secret_split_across_two_files_is_not_a_hit() -> None:
    """The end of one file must not be joined to the beginning of the next."""
    assert secret_scan.search([("a", [VALUE[:9]]), ("b", [VALUE[9:]])], CANARIES).hits == ()


def test_places_are_told_apart() -> None:
    """An auditor must know where to look."""
    places = [("propre", [b"x" * 9999]), ("sale", [b"y", VALUE]), ("vide", [])]
    result = secret_scan.search(places, CANARIES)
    assert (result.hits, result.places, result.size) == (
        (Hit(NAME, "sale"),),
        3,
        10000 + len(VALUE),
    )


def test_hit_shows_the_variable_only() -> None:
    """Reports and test failures are read by others."""
    assert VALUE.decode() not in repr(hits_in(VALUE))


def test_search_that_misses_its_witness_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    """A grep that finds nothing must not pass for a clean cluster."""
    monkeypatch.setattr("citadelle.deploy.secret_scan.shutil.which", lambda _: "/bin/true")
    with pytest.raises(CitadelleError, match=r"témoin|grep s'est arrêté"):
        hits_in(VALUE * 99999)


def tar(members: dict[str, bytes]) -> bytes:
    """Return an archive of some files."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


LAYER = tar({"etc/passe": b"x" * 5000 + VALUE})
IMAGES = {
    "layer": {"0123/layer.tar": LAYER, "manifest.json": b"[]"},
    "gzip layer": {"blobs/sha256/0123": gzip.compress(LAYER), "index.json": b"{}"},
    "gzip layer in parts": {"blobs/sha256/0123": gzip.compress(b"x") + gzip.compress(LAYER)},
    "configuration": {"0123.json": b'{"Env": ["P=' + VALUE + b'"]}'},
}


def image_hits(members: dict[str, bytes]) -> tuple[Hit, ...]:
    """Return what is found in an image as `docker save` gives it."""
    return secret_scan.search(secret_scan.archive(io.BytesIO(tar(members))), CANARIES).hits


@pytest.mark.parametrize("members", IMAGES.values(), ids=IMAGES)
def test_secret_in_an_image_is_found(members: dict[str, bytes]) -> None:
    """The cases cover the engine's old layout and the OCI one, with and without compression."""
    place = next(iter(members))
    assert image_hits(members) == (Hit(NAME, f"image, {place}"),)


@pytest.mark.parametrize("content", [b"\x28\xb5\x2f\xfd....", gzip.compress(LAYER)[:-9]])
def test_unreadable_layer_is_not_clean(content: bytes) -> None:
    """A layer that cannot be searched is reported instead of being skipped."""
    with pytest.raises(CitadelleError, match="pas pu être examiné"):
        image_hits({"blobs/sha256/0123": content})


@pytest.mark.parametrize("spread", [b"\n", b"", b"\\n"], ids=["lines", "one line", "JSON"])
def test_authority_s_key_is_found(certified_cluster: Cluster, spread: bytes) -> None:
    """The key may be a file, a single line in a variable, or a JSON string."""
    lines = (certified_cluster.home.pki / "server" / "ca.key").read_bytes().splitlines()
    needles = secret_scan.of_keys(certified_cluster.home)
    hits = secret_scan.search([("ici", [spread.join(lines)])], needles).hits
    assert hits == (Hit("clé server/ca", "ici"),)


def test_certificates_are_no_keys(certified_cluster: Cluster) -> None:
    """Certificates are delivered everywhere, and contain the public half of a key."""
    content = [(p.name, [p.read_bytes()]) for p in certified_cluster.home.pki.glob("*/*.crt")]
    assert secret_scan.search(content, secret_scan.of_keys(certified_cluster.home)).hits == ()
