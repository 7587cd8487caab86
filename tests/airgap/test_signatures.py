"""Test that a package or an index is accepted only if a key pinned in depots.yml signed it."""

from __future__ import annotations

import base64
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.files import digest
from citadelle.clients import engine
from tests.airgap._rpms import Signer, Spec, Workshop
from tests.airgap.conftest import Flip, Upstream

APP = Spec("app", "2.0", content="contenu" * 1000)
# A public key of OpenPGP's version 6, which GnuPG does not read, in its shortest form.
TOO_NEW = base64.b64encode(b"\xc6\x06\x06\x00\x00\x00\x00\x1b").decode()


@pytest.fixture
def place(upstream: Upstream) -> Path:
    """A repository with one signed package."""
    return upstream.add("base", APP)


def drop_signature(rpm: Path, upstream: Upstream, _stranger: Signer, _flip: Flip) -> None:
    """Serve the package as it was before its signature."""
    shutil.copyfile(upstream.forge.build(APP), rpm)


def sign_otherwise(rpm: Path, upstream: Upstream, stranger: Signer, _flip: Flip) -> None:
    """Serve it signed by a key that nobody has pinned."""
    shutil.copyfile(upstream.forge.build(APP, stranger), rpm)


def sign_weakly(rpm: Path, upstream: Upstream, _stranger: Signer, _flip: Flip) -> None:
    """Serve it signed on its SHA-1: another package with the same one can be made."""
    shutil.copyfile(upstream.forge.build(APP), rpm)
    upstream.signer.sign(rpm, "sha1")


def change_payload(rpm: Path, _upstream: Upstream, _stranger: Signer, flip: Flip) -> None:
    """Change a file inside the package."""
    flip(rpm, -20)


def change_header(rpm: Path, _upstream: Upstream, _stranger: Signer, flip: Flip) -> None:
    """Change what the package says of itself: a script would be there."""
    flip(rpm, rpm.read_bytes().rindex(b"share/app"))


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        (drop_signature, "signature: NOTFOUND"),
        (sign_otherwise, "NOKEY"),
        (sign_weakly, "RSA/SHA1 Signature, .* NOTTRUSTED"),
        (change_payload, "Payload SHA256 .*digest: BAD"),
        (change_header, "Signature, .* BAD"),
    ],
)
def test_unproven_package_is_refused(
    upstream: Upstream,
    place: Path,
    stranger: Signer,
    flip: Flip,
    change: Callable[[Path, Upstream, Signer, Flip], None],
    reason: str,
) -> None:
    """A mirror that rewrites its index makes digests match, not signatures; nothing stays."""
    change(place / APP.file, upstream, stranger, flip)
    upstream.forge.workshop.index(place)

    with pytest.raises(CitadelleError, match=f"{APP.file} .*refusé et effacé : .*{reason}"):
        upstream.download()
    assert not list(upstream.request().repository.rglob("*.rpm"))


def test_silent_verifier_vouches_for_nothing(image: str) -> None:
    """`rpmkeys` may be killed before it has said anything."""
    silent = r"printf '#!/bin/sh\nexit 137\n' > /tmp/rpmkeys; chmod +x /tmp/rpmkeys"
    ask = "import fetch; print(fetch.unsigned('/app.rpm', 'key'))"
    script = f'{silent}; cd /usr/local/lib/citadelle; PATH=/tmp:$PATH python3 -c "{ask}"'
    said = engine.cli.docker(
        "run", "--rm", "--network=none", "--entrypoint=sh", image, "-c", script
    )

    assert said.strip() == "rpmkeys a rendu le code 137"


def test_older_version_under_a_new_name_is_refused(upstream: Upstream, place: Path) -> None:
    """Signed, but vulnerable: a mirror that lies on the version is found out."""
    genuine = place / APP.file
    older = upstream.forge.build(Spec("app", "1.0"), upstream.signer)
    facts = {f'package="{genuine.stat().st_size}"': f'package="{older.stat().st_size}"'}
    facts[digest(genuine, "sha256")] = digest(older, "sha256")
    upstream.forge.workshop.rewrite(place, facts)
    shutil.copyfile(older, genuine)

    with pytest.raises(CitadelleError, match=r"il contient en fait app-1\.0-1\.noarch"):
        upstream.download()


def test_unsigned_repository_when_told_so(upstream: Upstream) -> None:
    """A company's own repository over file://, with gpgcheck: false."""
    upstream.add("base", APP, signed=False)
    upstream.depots["base"]["gpgcheck"] = False

    assert "gpgcheck=0" in next(upstream.download().glob("*.repo")).read_text()


def test_other_pinned_key_does_not_count(upstream: Upstream, stranger: Signer) -> None:
    """EPEL's key does not vouch for PostgreSQL: a key is bound to its repositories."""
    upstream.add("base", APP)
    upstream.add("other", Spec("other"))
    (upstream.folder / "autre.asc").write_text(stranger.public)
    upstream.top["cles"] = {
        "k": {"source": "cle.asc", "empreintes": [upstream.signer.fingerprint]},
        "autre": {"source": "autre.asc", "empreintes": [stranger.fingerprint]},
    }
    upstream.depots["base"]["cle"] = "autre"

    with pytest.raises(CitadelleError, match="NOKEY"):
        upstream.download()


def test_key_with_another_fingerprint_is_refused(upstream: Upstream, stranger: Signer) -> None:
    """The key's address was taken over: what is there is not what was pinned."""
    upstream.add("base", APP)
    (upstream.folder / "cle.asc").write_text(stranger.public)

    expected = f"empreinte attendue {upstream.signer.fingerprint}, trouvée {stranger.fingerprint}"
    with pytest.raises(CitadelleError, match=expected):
        upstream.resolve()


def test_pinned_key_alone_is_taken_from_a_file(upstream: Upstream, stranger: Signer) -> None:
    """Another one beside it is not delivered; one too new for GnuPG is not in its way."""
    upstream.add("base", APP)
    new = f"-----BEGIN PGP PUBLIC KEY BLOCK-----\n\n{TOO_NEW}\n-----END PGP PUBLIC KEY BLOCK-----\n"
    (upstream.folder / "cle.asc").write_text(stranger.public + new + upstream.signer.public)
    delivered = upstream.download() / "cles" / "RPM-GPG-KEY-k"

    said = upstream.forge.workshop.run("gpg", "--with-colons", "--show-keys", delivered)
    assert [line.split(":")[9] for line in said.splitlines() if line.startswith("fpr")] == [
        upstream.signer.fingerprint
    ]


def test_key_that_signed_itself_weakly(upstream: Upstream, workshop: Workshop) -> None:
    """Its pinned fingerprint vouches for it, not its SHA-1 signature of itself (EPEL 8)."""
    upstream.signer = Signer(workshop, "ancien", "--cert-digest-algo=sha1")
    (upstream.folder / "cle.asc").write_text(upstream.signer.public)
    upstream.add("base", APP)

    assert list(upstream.download().rglob("*.rpm"))


def sign_index(index: Path, upstream: Upstream, _stranger: Signer) -> None:
    """Sign the index as PGDG does."""
    upstream.signer.detach(index)


def tamper(index: Path, upstream: Upstream, stranger: Signer) -> None:
    """Change the index after its signature."""
    sign_index(index, upstream, stranger)
    index.write_text(index.read_text() + "\n")


def sign_as_another(index: Path, _upstream: Upstream, stranger: Signer) -> None:
    """Sign the index with a key that nobody has pinned."""
    stranger.detach(index)


def leave(_index: Path, _upstream: Upstream, _stranger: Signer) -> None:
    """Leave the index without signature."""


def test_signed_index(upstream: Upstream, place: Path, stranger: Signer) -> None:
    """The index of PGDG proves where it comes from."""
    sign_index(place / "repodata" / "repomd.xml", upstream, stranger)
    upstream.depots["base"]["repo_gpgcheck"] = True

    assert upstream.names() == ["app-2.0.noarch"]


def test_key_of_another_day_does_not_count(
    upstream: Upstream, place: Path, stranger: Signer
) -> None:
    """Once it is no longer pinned, an index that it signs is refused."""
    publisher, upstream.signer = upstream.signer, stranger
    upstream.depots["base"]["repo_gpgcheck"] = True
    upstream.top["cles"] = {"k": {"source": "tout.asc", "empreintes": [stranger.fingerprint]}}
    (upstream.folder / "tout.asc").write_text(stranger.public + publisher.public)
    stranger.detach(place / "repodata" / "repomd.xml")
    upstream.resolve()
    upstream.add("base", Spec("app", "3.0"))
    stranger.detach(place / "repodata" / "repomd.xml")
    upstream.top["cles"] = {"k": {"source": "tout.asc", "empreintes": [publisher.fingerprint]}}

    with pytest.raises(CitadelleError, match="index non prouvé"):
        upstream.resolve()


@pytest.mark.parametrize("change", [tamper, sign_as_another, leave])
def test_unproven_index_is_refused(
    upstream: Upstream,
    place: Path,
    stranger: Signer,
    change: Callable[[Path, Upstream, Signer], None],
) -> None:
    """A mirror cannot hide an update where the index is signed."""
    change(place / "repodata" / "repomd.xml", upstream, stranger)
    upstream.depots["base"]["repo_gpgcheck"] = True

    with pytest.raises(CitadelleError, match="index non prouvé"):
        upstream.resolve()
