"""Test the loading of the shell programs that are kept beside their modules."""

import subprocess

import pytest

from citadelle.base import shell


@pytest.mark.parametrize("value", ["two words", "l'été", "$HOME `id` *", "a\nb", 3])
def test_value_reaches_the_script_unchanged(tmp_path, value):
    (tmp_path / "print.sh").write_text('printf %s "$name"\n')

    script = shell.load(str(tmp_path / "module.py"), "print.sh", name=value)

    assert subprocess.check_output(["sh", "-c", script]).decode() == str(value)
