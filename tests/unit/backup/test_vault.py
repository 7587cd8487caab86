"""Test that the vault returns what was stored, and nothing but a cluster's own files."""

from __future__ import annotations

import io
import os
import shlex
import shutil
import stat
import subprocess
import tarfile
import unicodedata
from pathlib import Path

import pyrage
import pytest

from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home

PHRASE = "quatre mots pris au hasard"


@pytest.fixture
def fake_encryption(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the passphrase encryption, which deliberately takes a second."""
    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda data, key: f"{key}.".encode() + data)

    def decrypt(data: bytes, phrase: str) -> bytes:
        if not data.startswith(f"{phrase}.".encode()):
            raise pyrage.DecryptError
        return data.removeprefix(f"{phrase}.".encode())

    monkeypatch.setattr(pyrage.passphrase, "decrypt", decrypt)


# This authority signed the certificates of the site's own servers.
SITE_CA = "autorite-de-la-maison.crt"


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """Return a home with placeholder files, since the vault does not parse them."""
    found = Home(tmp_path / "ici")
    server = found.pki / "server"
    for path in (found.env_file, found.path / SITE_CA, server / "ca.key", server / "ca.crt"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"de {path.name}")
    (found.pki / "server" / "pg_service.conf").write_text("refait par « invoke certs »")
    return found


def exported_vault(home: Home) -> Path:
    """Return a vault of the home."""
    target = home.path.with_name("coffre.age")
    vault.export(home, PHRASE, target)
    return target


@pytest.fixture
def usual_umask():
    """Use a umask of 022, since a stricter one would make every file private."""
    before = os.umask(0o022)
    yield
    os.umask(before)


@pytest.mark.lengthy
@pytest.mark.usefixtures("usual_umask")
def test_gives_back_what_was_put_in(home: Home, tmp_path: Path) -> None:
    """This uses real encryption, and checks that private files are restored as private."""
    source, there = exported_vault(home), Home(tmp_path / "là")

    assert b"de ca.key" not in source.read_bytes()
    assert stat.S_IMODE(source.stat().st_mode) == 0o600
    written = vault.restore(there, PHRASE, source)

    assert written == [".env", SITE_CA, "build/pki/server/ca.crt", "build/pki/server/ca.key"]
    modes = {name: stat.S_IMODE((there.path / name).stat().st_mode) for name in written}
    assert modes == dict(zip(written, (0o600, 0o644, 0o644, 0o600), strict=True))
    assert (there.pki / "server" / "ca.key").read_text() == "de ca.key"


@pytest.mark.usefixtures("fake_encryption")
def test_keeps_the_key_of_the_package_mirror(home: Home, tmp_path: Path) -> None:
    """No image can be built without that key. Other armored files are left out."""
    for name in ("pgdg-2027.asc", "signature.asc"):
        (home.path / name).write_text(name)
    there = Home(tmp_path / "là")
    vault.restore(there, PHRASE, exported_vault(home))

    assert [path.read_text() for path in there.path.glob("*.asc")] == ["pgdg-2027.asc"]


@pytest.mark.skipif(shutil.which("age") is None, reason="age n'est pas installé (apt install age)")
@pytest.mark.ci
def test_vault_opens_with_age_alone(home: Home, tmp_path: Path) -> None:
    """A vault must open without Citadelle. age reads the passphrase from a terminal."""
    source, target = str(exported_vault(home)), str(tmp_path / "coffre.tar")
    line = f"age --decrypt {shlex.quote(source)} > {shlex.quote(target)}"
    argv = ["script", "--quiet", "--return", "--command", line, "/dev/null"]
    subprocess.run(argv, input=f"{PHRASE}\n".encode(), capture_output=True, check=True)

    with tarfile.open(tmp_path / "coffre.tar") as archive:
        assert ".env" in archive.getnames()


@pytest.mark.usefixtures("fake_encryption")
class TestRefused:
    """A refused export or import writes nothing."""

    def test_short_passphrase(self, home: Home, tmp_path: Path) -> None:
        """A short passphrase could be found by brute force."""
        with pytest.raises(CitadelleError, match="16 caractères"):
            vault.export(home, "secret", tmp_path / "coffre.age")
        assert not (tmp_path / "coffre.age").exists()

    def test_wrong_passphrase(self, home: Home, tmp_path: Path) -> None:
        """A wrong passphrase cannot be distinguished from a damaged file."""
        with pytest.raises(CitadelleError, match="phrase de passe fausse"):
            vault.restore(Home(tmp_path / "là"), "une autre phrase de passe", exported_vault(home))
        assert not (tmp_path / "là").exists()

    def test_import_over_different_files(self, home: Home) -> None:
        """The secrets of an existing cluster are never replaced."""
        source = exported_vault(home)
        home.env_file.write_text("d'un autre cluster")

        with pytest.raises(CitadelleError, match=r"\.env.*rien n'a été écrit"):
            vault.restore(home, PHRASE, source)
        assert home.env_file.read_text() == "d'un autre cluster"

    @pytest.mark.parametrize(
        "name", ["../.bashrc", "/etc/passwd", "tasks.py", "build/pki/../../x.key", "build/pki/a/b"]
    )
    def test_vault_with_unexpected_paths(self, tmp_path: Path, name: str) -> None:
        """The author of a vault must not be able to write to arbitrary paths."""
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w") as archive:
            archive.addfile(tarfile.TarInfo(name))
        source = tmp_path / "coffre.age"
        source.write_bytes(f"{PHRASE}.".encode() + buffer.getvalue())

        with pytest.raises(CitadelleError, match="n'est pas un coffre"):
            vault.restore(Home(tmp_path / "là"), PHRASE, source)
        assert not (tmp_path / "là").exists()

    def test_file_that_is_not_an_archive(self, tmp_path: Path) -> None:
        """The file decrypts, but is not a vault."""
        source = tmp_path / "coffre.age"
        source.write_bytes(f"{PHRASE}.".encode() + b"une lettre")

        with pytest.raises(CitadelleError, match="n'est pas un coffre"):
            vault.restore(Home(tmp_path / "là"), PHRASE, source)


@pytest.mark.usefixtures("fake_encryption")
def test_advice_names_what_the_last_vault_lacks(home: Home) -> None:
    """The vault is first absent, then complete, then out of date."""
    assert "Aucun coffre" in str(vault.advice(home))
    exported_vault(home)
    assert vault.advice(home) is None
    (home.pki / "server" / "ca.key").write_text("renouvelée")
    assert "build/pki/server/ca.key" in str(vault.advice(home))


@pytest.mark.usefixtures("fake_encryption")
def test_interrupted_import_goes_on(home: Home) -> None:
    """Existing files are accepted if they are identical to those in the vault."""
    source = exported_vault(home)
    home.env_file.unlink()

    assert vault.restore(home, PHRASE, source) == [".env"]


TYPED = "un été à Créteil, en quatre mots"
FROM_FILES = [
    *(f"{TYPED}\r", f"{TYPED} \r", f"\ufeff{TYPED}", f"\ufeff{TYPED}\r"),
    unicodedata.normalize("NFD", TYPED),
]


@pytest.mark.usefixtures("fake_encryption")
@pytest.mark.parametrize("read", FROM_FILES)
def test_new_vault_has_the_passphrase_as_it_is_typed(home: Home, read: str) -> None:
    """`age --decrypt` tries no other spelling."""
    vault.export(home, read, target := home.path.with_name("coffre.age"))

    assert pyrage.passphrase.decrypt(target.read_bytes(), TYPED)


@pytest.mark.usefixtures("fake_encryption")
@pytest.mark.parametrize("read", FROM_FILES)
def test_typed_passphrase_opens_the_vault_of_an_earlier_release(home: Home, read: str) -> None:
    target = exported_vault(home)
    archive = pyrage.passphrase.decrypt(target.read_bytes(), PHRASE)
    target.write_bytes(pyrage.passphrase.encrypt(archive, read))

    assert ".env" in vault.restore(Home(home.path.with_name("ailleurs")), TYPED, target)
