"""Test that the vault returns what was stored, and nothing but a cluster's own files."""

from __future__ import annotations

import io
import shutil
import stat
import subprocess
import tarfile
from pathlib import Path

import pyrage
import pytest

from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home

PHRASE = "quatre mots pris au hasard"


@pytest.fixture
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Spare the second that each real opening takes on purpose."""
    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda data, phrase: phrase.encode() + data)

    def decrypt(data: bytes, phrase: str) -> bytes:
        if not data.startswith(phrase.encode()):
            raise pyrage.DecryptError
        return data.removeprefix(phrase.encode())

    monkeypatch.setattr(pyrage.passphrase, "decrypt", decrypt)


# What signed the certificates of the site's own servers.
HOUSE = "autorite-de-la-maison.crt"


@pytest.fixture
def home(tmp_path: Path) -> Home:
    """A cluster's files; what a vault holds is not read."""
    found = Home(tmp_path / "ici")
    server = found.pki / "server"
    for path in (found.env_file, found.path / HOUSE, server / "ca.key", server / "ca.crt"):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"de {path.name}")
    (found.pki / "server" / "pg_service.conf").write_text("refait par « invoke certs »")
    return found


def filled(home: Home) -> Path:
    """Return a vault of the home."""
    target = home.path.with_name("coffre.age")
    vault.export(home, PHRASE, target)
    return target


@pytest.mark.lengthy
def test_gives_back_what_was_put_in(home: Home, tmp_path: Path) -> None:
    """Encrypted for real; private files private again, others readable."""
    source, there = filled(home), Home(tmp_path / "là")

    assert b"de ca.key" not in source.read_bytes()
    assert stat.S_IMODE(source.stat().st_mode) == 0o600
    written = vault.restore(there, PHRASE, source)

    assert written == [".env", HOUSE, "build/pki/server/ca.crt", "build/pki/server/ca.key"]
    modes = {name: stat.S_IMODE((there.path / name).stat().st_mode) for name in written}
    assert modes == dict(zip(written, (0o600, 0o644, 0o644, 0o600), strict=True))
    assert (there.pki / "server" / "ca.key").read_text() == "de ca.key"


@pytest.mark.usefixtures("quick")
def test_keeps_the_key_of_the_package_mirror(home: Home, tmp_path: Path) -> None:
    """No image could be built without it; another armored file is none of the cluster's."""
    for name in ("pgdg-2027.asc", "signature.asc"):
        (home.path / name).write_text(name)
    there = Home(tmp_path / "là")
    vault.restore(there, PHRASE, filled(home))

    assert [path.read_text() for path in there.path.glob("*.asc")] == ["pgdg-2027.asc"]


@pytest.mark.skipif(shutil.which("age") is None, reason="age n'est pas installé (apt install age)")
def test_age_opens_it(home: Home, tmp_path: Path) -> None:
    """Where this project is not; it asks a terminal for the passphrase."""
    line = f"age --decrypt {filled(home)} > {tmp_path / 'coffre.tar'}"
    argv = ["script", "--quiet", "--return", "--command", line, "/dev/null"]
    subprocess.run(argv, input=f"{PHRASE}\n".encode(), capture_output=True, check=True)

    with tarfile.open(tmp_path / "coffre.tar") as archive:
        assert ".env" in archive.getnames()


@pytest.mark.usefixtures("quick")
class TestRefused:
    """With nothing written."""

    def test_short_passphrase(self, home: Home, tmp_path: Path) -> None:
        """What is tried in an afternoon protects nothing."""
        with pytest.raises(CitadelleError, match="16 caractères"):
            vault.export(home, "secret", tmp_path / "coffre.age")
        assert not (tmp_path / "coffre.age").exists()

    def test_wrong_passphrase(self, home: Home, tmp_path: Path) -> None:
        """The message does not tell it from a damaged file: nobody can."""
        with pytest.raises(CitadelleError, match="phrase de passe fausse"):
            vault.restore(Home(tmp_path / "là"), "une autre phrase de passe", filled(home))
        assert not (tmp_path / "là").exists()

    def test_other_files_there(self, home: Home) -> None:
        """The secrets of a living cluster are never replaced."""
        source = filled(home)
        home.env_file.write_text("d'un autre cluster")

        with pytest.raises(CitadelleError, match=r"\.env.*rien n'a été écrit"):
            vault.restore(home, PHRASE, source)
        assert home.env_file.read_text() == "d'un autre cluster"

    @pytest.mark.parametrize(
        "name", ["../.bashrc", "/etc/passwd", "tasks.py", "build/pki/../../x.key", "build/pki/a/b"]
    )
    def test_foreign_files(self, tmp_path: Path, name: str) -> None:
        """Whoever made the vault does not choose where it writes."""
        buffer = io.BytesIO()
        with tarfile.open(fileobj=buffer, mode="w") as archive:
            archive.addfile(tarfile.TarInfo(name))
        source = tmp_path / "coffre.age"
        source.write_bytes(PHRASE.encode() + buffer.getvalue())

        with pytest.raises(CitadelleError, match="n'est pas un coffre"):
            vault.restore(Home(tmp_path / "là"), PHRASE, source)
        assert not (tmp_path / "là").exists()

    def test_no_archive(self, tmp_path: Path) -> None:
        """Somebody's own age file."""
        source = tmp_path / "coffre.age"
        source.write_bytes(PHRASE.encode() + b"une lettre")

        with pytest.raises(CitadelleError, match="n'est pas un coffre"):
            vault.restore(Home(tmp_path / "là"), PHRASE, source)


@pytest.mark.usefixtures("quick")
def test_says_what_the_last_one_lacks(home: Home) -> None:
    """None yet, one that holds everything, one that is out of date."""
    assert "Aucun coffre" in str(vault.advice(home))
    filled(home)
    assert vault.advice(home) is None
    (home.pki / "server" / "ca.key").write_text("renouvelée")
    assert "build/pki/server/ca.key" in str(vault.advice(home))


@pytest.mark.usefixtures("quick")
def test_interrupted_import_goes_on(home: Home) -> None:
    """What is there already, as the vault has it, is no obstacle."""
    source = filled(home)
    home.env_file.unlink()

    assert vault.restore(home, PHRASE, source) == [".env"]
