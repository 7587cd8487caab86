"""Test how the ``.env`` file is read, and when it is refused without being read."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.model.env import env_file, env_lines
from tests.unit.env_files import write_env


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """Return a valid ``.env`` that the test may modify."""
    return write_env(tmp_path)


def refusal(path: Path) -> str:
    """Return the message with which the file is refused."""
    with pytest.raises(CitadelleError) as error:
        env_file.load(path)
    return str(error.value)


def append(path: Path, line: str) -> int:
    """Add a line and return its number."""
    path.write_text(f"{path.read_text()}{line}\n")
    return len(path.read_text().splitlines())


def test_valid_file_is_read(path: Path) -> None:
    """Comments and blank lines are ignored."""
    append(path, "\n# remarque")

    assert env_file.load(path).bind_address == "127.0.0.1"


def test_absent_file_says_what_to_do(tmp_path: Path) -> None:
    assert refusal(tmp_path / ".env") == ".env absent : lancez « invoke env » pour le créer."


def test_duplicate_line_is_refused(path: Path) -> None:
    """The last one would win silently."""
    line = append(path, "PG_PORT=5433")

    assert refusal(path) == f".env : ligne {line} : PG_PORT est défini deux fois"


@pytest.mark.parametrize("text", ["PG_PORT", "= 5432", "'", "PG_PORT 5432"])
def test_unreadable_line_is_refused(path: Path, text: str) -> None:
    """The error gives only the line's number, because its text may hold a secret."""
    line = append(path, text)

    assert refusal(path) == f".env : ligne {line} illisible (attendu : NOM=valeur)"


def test_value_is_not_interpolated(path: Path) -> None:
    """``$`` has no special meaning in .env."""
    path.write_text(path.read_text().replace("DEBIAN_MIRROR=", "DEBIAN_MIRROR=a${PG_PORT}"))

    assert env_file.load(path).debian_mirror == "a${PG_PORT}"


@pytest.mark.parametrize("mode", [0o640, 0o620, 0o604, 0o602, 0o644, 0o777])
def test_file_open_to_others_is_refused(path: Path, mode: int) -> None:
    """The file holds every secret of the cluster."""
    path.chmod(mode)

    assert refusal(path) == (
        f".env est ouvert à d'autres comptes (mode {mode:04o}) : "
        f"lancez « chmod 600 {shlex.quote(str(path))} »."
    )


@pytest.mark.parametrize("mode", [0o600, 0o400])
def test_private_file_is_read(path: Path, mode: int) -> None:
    """The owner may also make the file read-only."""
    path.chmod(mode)

    assert env_file.load(path).cluster_name == "citadelle"


def test_file_that_is_not_text(tmp_path: Path) -> None:
    """An accented password that is not in UTF-8 is refused, as its encoding would be a guess."""
    path = tmp_path / ".env"
    path.write_bytes(b"ALERT_MAIL_PASSWORD=d\xe9j\xe0-vu-ici\n")
    path.chmod(0o600)
    with pytest.raises(CitadelleError, match="UTF-8"):
        env_file.load(path)


@pytest.mark.parametrize("name", ["ALERT_MAIL_USER", "LDAP_BIND_DN", "ALERT_MAIL_PASSWORD"])
@pytest.mark.parametrize("quote", ["", "'", '"'])
@pytest.mark.parametrize("value", [r"CHU\relais", r"CHU\nagios\test\admin\backup\ftp\vm"])
def test_backslash_of_a_windows_account_is_kept(name: str, quote: str, value: str) -> None:
    found = env_lines.parse_lines(f"{name}={quote}{value}{quote}  # le relais\n")

    assert found.values == {name: value}


def test_doubled_backslash_between_quotes_is_one() -> None:
    found = env_lines.parse_lines(r'ALERT_MAIL_USER="CHU\\relais"')

    assert found.values == {"ALERT_MAIL_USER": r"CHU\relais"}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("#" * env_file.LARGEST_BYTES, "dépasse 256 Kio"),
        ("A=a" + " " * 1001 + "b", r"ligne \d+ : plus de 1000 espaces"),
        ("mot\n" * 80, "… et 30 de plus"),
    ],
    ids=["size", "blanks", "problems"],
)
def test_file_beyond_a_limit_is_refused(path: Path, text: str, said: str) -> None:
    path.write_text(path.read_text() + text)

    with pytest.raises(CitadelleError, match=said):
        env_file.load(path)
