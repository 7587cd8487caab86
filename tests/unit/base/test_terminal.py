"""Test the output on terminals that are not in UTF-8."""

import json
import os
import subprocess
import sys

import pytest

PROGRAM = """
import tasks
from citadelle.base.progress import console
from citadelle.commands import shared
console.print("\\u2714 c\\u0153ur \\u2192 \\xe9t\\xe9 \\u75c5")
shared.write_json("c\\u0153ur \\u75c5")
"""


@pytest.mark.parametrize(
    ("encoding", "expected"), [("iso-8859-15", "+ cœur > été ?"), ("ascii", "+ coeur > ete ?")]
)
def test_missing_characters_are_replaced_and_json_stays_exact(encoding, expected):
    variables = os.environ | {"PYTHONIOENCODING": encoding}
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], env=variables)

    text, data = output.decode(encoding).splitlines()
    assert (text, json.loads(data)) == (expected, "cœur 病")
