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
# This is a minimal OpenPGP version 6 public key, which GnuPG cannot read.
TOO_NEW = base64.b64encode(b"\xc6\x06\x06\x00\x00\x00\x00\x1b").decode()


@pytest.fixture
def place(upstream: Upstream) -> Path:
    """A repository with one signed package."""
    return upstream.add("base", APP)


def drop_signature(rpm: Path, upstream: Upstream, _stranger: Signer, _flip: Flip) -> None:
    """Replace the package with an unsigned one."""
    shutil.copyfile(upstream.forge.build(APP), rpm)


def sign_otherwise(rpm: Path, upstream: Upstream, untrusted_signer: Signer, _flip: Flip) -> None:
    """Replace the package with one signed by a key that is not pinned."""
    shutil.copyfile(upstream.forge.build(APP, untrusted_signer), rpm)


def sign_weakly(rpm: Path, upstream: Upstream, _stranger: Signer, _flip: Flip) -> None:
    """Sign the package with SHA-1, for which an attacker can build a collision."""
    shutil.copyfile(upstream.forge.build(APP), rpm)
    upstream.signer.sign(rpm, "sha1")


def change_payload(rpm: Path, _upstream: Upstream, _stranger: Signer, flip: Flip) -> None:
    """Change a file inside the package."""
    flip(rpm, -20)


def change_header(rpm: Path, _upstream: Upstream, _stranger: Signer, flip: Flip) -> None:
    """Change the package's header, which is where installation scripts are stored."""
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
    untrusted_signer: Signer,
    flip: Flip,
    change: Callable[[Path, Upstream, Signer, Flip], None],
    reason: str,
) -> None:
    """A hostile mirror can make the digests of its index match, but cannot forge signatures."""
    change(place / APP.file, upstream, untrusted_signer, flip)
    upstream.forge.workshop.index(place)

    with pytest.raises(CitadelleError, match=f"{APP.file} .*refusé et effacé : .*{reason}"):
        upstream.download()
    assert not list(upstream.request().repository.rglob("*.rpm"))


def test_rpmkeys_failure_without_output_is_a_refusal(image: str) -> None:
    """`rpmkeys` may be killed before it prints anything."""
    silent = r"printf '#!/bin/sh\nexit 137\n' > /tmp/rpmkeys; chmod +x /tmp/rpmkeys"
    ask = "import fetch; print(fetch.unsigned('/app.rpm', 'key'))"
    script = f'{silent}; cd /usr/local/lib/citadelle; PATH=/tmp:$PATH python3 -c "{ask}"'
    said = engine.cli.docker(
        "run", "--rm", "--network=none", "--entrypoint=sh", image, "-c", script
    )

    assert said.strip() == "rpmkeys a rendu le code 137"


def test_older_version_under_a_new_name_is_refused(upstream: Upstream, place: Path) -> None:
    """A mirror could serve a vulnerable older version, whose signature is valid."""
    genuine = place / APP.file
    older = upstream.forge.build(Spec("app", "1.0"), upstream.signer)
    facts = {f'package="{genuine.stat().st_size}"': f'package="{older.stat().st_size}"'}
    facts[digest(genuine, "sha256")] = digest(older, "sha256")
    upstream.forge.workshop.rewrite(place, facts)
    shutil.copyfile(older, genuine)

    with pytest.raises(CitadelleError, match=r"il contient en fait app-1\.0-1\.noarch"):
        upstream.download()


def test_unsigned_repository_is_accepted_with_gpgcheck_false(upstream: Upstream) -> None:
    """A company's internal repository may be unsigned."""
    upstream.add("base", APP, signed=False)
    upstream.depots["base"]["gpgcheck"] = False

    assert "gpgcheck=0" in next(upstream.download().glob("*.repo")).read_text()


def test_other_pinned_key_does_not_count(upstream: Upstream, untrusted_signer: Signer) -> None:
    """Each key is bound to its repositories, so EPEL's key cannot sign a PGDG package."""
    upstream.add("base", APP)
    upstream.add("other", Spec("other"))
    (upstream.folder / "autre.asc").write_text(untrusted_signer.public)
    upstream.top["cles"] = {
        "k": {"source": "cle.asc", "empreintes": [upstream.signer.fingerprint]},
        "autre": {"source": "autre.asc", "empreintes": [untrusted_signer.fingerprint]},
    }
    upstream.depots["base"]["cle"] = "autre"

    with pytest.raises(CitadelleError, match="NOKEY"):
        upstream.download()


def test_key_with_another_fingerprint_is_refused(
    upstream: Upstream, untrusted_signer: Signer
) -> None:
    """An attacker who controls the key's URL can serve another key."""
    upstream.add("base", APP)
    (upstream.folder / "cle.asc").write_text(untrusted_signer.public)

    expected = (
        f"empreinte attendue {upstream.signer.fingerprint}, trouvée {untrusted_signer.fingerprint}"
    )
    with pytest.raises(CitadelleError, match=expected):
        upstream.resolve()


def test_pinned_key_alone_is_taken_from_a_file(
    upstream: Upstream, untrusted_signer: Signer
) -> None:
    """The file also holds an unpinned key and a key too recent for GnuPG to read."""
    upstream.add("base", APP)
    new = f"-----BEGIN PGP PUBLIC KEY BLOCK-----\n\n{TOO_NEW}\n-----END PGP PUBLIC KEY BLOCK-----\n"
    (upstream.folder / "cle.asc").write_text(untrusted_signer.public + new + upstream.signer.public)
    delivered = upstream.download() / "cles" / "RPM-GPG-KEY-k"

    said = upstream.forge.workshop.run("gpg", "--with-colons", "--show-keys", delivered)
    assert [line.split(":")[9] for line in said.splitlines() if line.startswith("fpr")] == [
        upstream.signer.fingerprint
    ]


def test_pinned_key_with_a_sha1_self_signature_is_accepted(
    upstream: Upstream, workshop: Workshop
) -> None:
    """EPEL 8 has such a key. Trust comes from the pinned fingerprint."""
    upstream.signer = Signer(workshop, "ancien", "--cert-digest-algo=sha1")
    (upstream.folder / "cle.asc").write_text(upstream.signer.public)
    upstream.add("base", APP)

    assert list(upstream.download().rglob("*.rpm"))


def sign_index(index: Path, upstream: Upstream, _stranger: Signer) -> None:
    """Sign the index as PGDG does."""
    upstream.signer.detach(index)


def tamper(index: Path, upstream: Upstream, untrusted_signer: Signer) -> None:
    """Change the index after its signature."""
    sign_index(index, upstream, untrusted_signer)
    index.write_text(index.read_text() + "\n")


def sign_as_another(index: Path, _upstream: Upstream, untrusted_signer: Signer) -> None:
    """Sign the index with a key that nobody has pinned."""
    untrusted_signer.detach(index)


def leave(_index: Path, _upstream: Upstream, _stranger: Signer) -> None:
    """Leave the index without signature."""


def test_signed_index_is_accepted(
    upstream: Upstream, place: Path, untrusted_signer: Signer
) -> None:
    sign_index(place / "repodata" / "repomd.xml", upstream, untrusted_signer)
    upstream.depots["base"]["repo_gpgcheck"] = True

    assert upstream.names() == ["app-2.0.noarch"]


def test_index_signed_by_a_formerly_pinned_key_is_refused(
    upstream: Upstream, place: Path, untrusted_signer: Signer
) -> None:
    publisher, upstream.signer = upstream.signer, untrusted_signer
    upstream.depots["base"]["repo_gpgcheck"] = True
    upstream.top["cles"] = {
        "k": {"source": "tout.asc", "empreintes": [untrusted_signer.fingerprint]}
    }
    (upstream.folder / "tout.asc").write_text(untrusted_signer.public + publisher.public)
    untrusted_signer.detach(place / "repodata" / "repomd.xml")
    upstream.resolve()
    upstream.add("base", Spec("app", "3.0"))
    untrusted_signer.detach(place / "repodata" / "repomd.xml")
    upstream.top["cles"] = {"k": {"source": "tout.asc", "empreintes": [publisher.fingerprint]}}

    with pytest.raises(CitadelleError, match="index non prouvé"):
        upstream.resolve()


@pytest.mark.parametrize("change", [tamper, sign_as_another, leave])
def test_unproven_index_is_refused(
    upstream: Upstream,
    place: Path,
    untrusted_signer: Signer,
    change: Callable[[Path, Upstream, Signer], None],
) -> None:
    """A mirror could otherwise edit the index to hide an update."""
    change(place / "repodata" / "repomd.xml", upstream, untrusted_signer)
    upstream.depots["base"]["repo_gpgcheck"] = True

    with pytest.raises(CitadelleError, match="index non prouvé"):
        upstream.resolve()
