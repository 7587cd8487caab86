"""Test the script that lists the backup keys which .env must keep."""

import subprocess
from hashlib import sha256

import pytest

from citadelle.backup import keys

EXPIRED, FORMER, CURRENT, NEXT = "main", "main-20260101", "main-20260601", "main-20261201"


@pytest.mark.parametrize(
    ("existing", "expected"),
    [([FORMER, CURRENT, NEXT], [FORMER, CURRENT]), ([], [EXPIRED, FORMER, CURRENT])],
    ids=["mounted", "unmounted"],
)
def test_keys_up_to_the_current_one_are_listed(tmp_path, existing, expected):
    """Without the repository's disk, no stanza is known to have expired."""
    (tmp_path / "pgbackrest.conf").write_text(f"repo1-path=/repository/{CURRENT}\n")
    for name in (EXPIRED, FORMER, CURRENT, NEXT):
        (tmp_path / f"pgbackrest-{name}.conf").write_text(f"repo1-cipher-pass=key of {name}\n")
    for name in existing:
        (tmp_path / "backup" / name).mkdir(parents=True)
        (tmp_path / "backup" / name / "backup.info").touch()
    script = keys.IN_USE.replace("cd /conf || exit", "").replace(" /backup", " backup")
    argv = ["sh", "-c", script.replace('"/backup', '"backup')]

    lines = subprocess.check_output(argv, cwd=tmp_path, text=True).splitlines()

    assert [line.split()[:2] for line in lines] == [
        [name, sha256(f"key of {name}\n".encode()).hexdigest()] for name in expected
    ]
