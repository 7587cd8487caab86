"""Test that minisign accepts a bundle's signature, and that the signing key must be private."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
from pathlib import Path

import pytest

from citadelle.airgap import minisign
from citadelle.airgap.minisign import Signer
from citadelle.base.errors import CitadelleError
from tests.unit import pki_home

CONTENT = b'{"format": 1}\n'
COMMENT = "citadelle 1.0.0 2026-11-28T00:00:00Z"
needs_minisign = pytest.mark.skipif(
    shutil.which("minisign") is None, reason="minisign n'est pas installé (apt install minisign)"
)


@pytest.fixture
def key(tmp_path: Path) -> Path:
    """Return the path at which the signing key is generated."""
    return tmp_path / "airgap" / "citadelle.key"


@pytest.fixture
def signer(key: Path) -> Signer:
    """Return the operator's signing key."""
    return minisign.load_or_create(key)[0]


def minisign_exit_code(folder: Path, signature: str, content: bytes, public: str) -> int:
    """Return the exit code of the real program on three files."""
    (folder / "m").write_bytes(content)
    (folder / "m.minisig").write_text(signature)
    (folder / "k.pub").write_text(public)
    argv = ["minisign", "-V", "-p", "k.pub", "-m", "m"]
    return subprocess.run(argv, cwd=folder, capture_output=True, check=False).returncode


@needs_minisign
def test_minisign_accepts_our_signature(signer: Signer, tmp_path: Path) -> None:
    """The recipient may verify the bundle with minisign instead of our script."""
    signature = signer.sign(CONTENT, COMMENT)

    assert minisign_exit_code(tmp_path, signature, CONTENT, signer.public_file()) == 0


@needs_minisign
@pytest.mark.parametrize("changed", ["content", "comment", "key"])
def test_minisign_refuses_a_changed_content_comment_or_key(
    signer: Signer, tmp_path: Path, changed: str
) -> None:
    signature = signer.sign(CONTENT, COMMENT)
    content, public = CONTENT, signer.public_file()
    if changed == "content":
        content = CONTENT.replace(b"1", b"2")
    elif changed == "comment":
        signature = signature.replace("1.0.0", "2.0.0")
    else:
        public = minisign.load_or_create(tmp_path / "other.key")[0].public_file()

    assert minisign_exit_code(tmp_path, signature, content, public) != 0


def test_key_is_drawn_once(key: Path) -> None:
    """The recipient relies on the same fingerprint for years."""
    first, drawn = minisign.load_or_create(key)
    second, again = minisign.load_or_create(key)

    assert (drawn, again, first.fingerprint) == (True, False, second.fingerprint)


def test_key_is_readable_only_by_its_owner(signer: Signer, key: Path) -> None:
    """Anyone who can read the key can sign as its owner."""
    assert key.stat().st_mode & 0o777 == 0o600


def test_key_that_others_read_is_refused(signer: Signer, key: Path) -> None:
    """Another account may already have signed with it."""
    key.chmod(0o640)

    with pytest.raises(CitadelleError, match="chmod 600"):
        minisign.load(key)


def test_key_of_another_kind_is_refused(tmp_path: Path) -> None:
    """A TLS key of the cluster must not be reused to sign bundles."""
    home = pki_home.issue(tmp_path)

    with pytest.raises(CitadelleError, match="d'une autre sorte"):
        minisign.load(home.pki / "server" / "ca.key")


def test_missing_key_is_told(tmp_path: Path) -> None:
    """A mistyped path must not generate a new key."""
    with pytest.raises(CitadelleError, match="illisible"):
        minisign.load(tmp_path / "absente.key")


def test_fingerprint_is_the_start_of_the_key_digest(signer: Signer) -> None:
    """The fingerprint is the start of the raw public key's SHA-256, in groups of four digits."""
    digits = hashlib.sha256(signer.public).hexdigest()[:32]

    assert signer.fingerprint.replace(" ", "") == digits
    assert [len(group) for group in signer.fingerprint.split(" ")] == [4] * 8
