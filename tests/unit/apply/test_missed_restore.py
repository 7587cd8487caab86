"""A node that missed a restore keeps its data aside, whatever state it was left in."""

import subprocess

import pytest

from citadelle.apply.degraded import missed_restore
from citadelle.shared.data_paths import DATA


@pytest.mark.parametrize(
    "folders",
    [
        {"pgdata": "own"},
        {"pgdata": "own", "avant-restauration": "given up"},
        {"restauration-en-cours": "own", "pgdata": "half restored"},
        {"restauration-en-cours": "own"},
    ],
)
def test_own_data_are_kept_even_if_it_runs_twice(tmp_path, folders):
    for name, content in folders.items():
        (tmp_path / name).mkdir()
        (tmp_path / name / "PG_VERSION").write_text(content)
    (tmp_path / "restauration-inachevee").touch()
    script = missed_restore.SET_ASIDE.replace(DATA, ".")

    for _ in range(2):
        subprocess.run(["sh", "-euc", script], cwd=tmp_path, check=True)
        assert [path.name for path in tmp_path.iterdir()] == ["avant-restauration"]
        assert (tmp_path / "avant-restauration/PG_VERSION").read_text() == "own"
        (tmp_path / "pgdata").mkdir()
