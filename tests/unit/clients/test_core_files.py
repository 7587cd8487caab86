"""Test that neither a one-off container nor a command can write a core file."""

import resource
import subprocess
import sys

import pytest

from citadelle.base.workspace import ROOT
from citadelle.clients.oneoff.confined import Confined

COMMAND = """
import resource, sys
resource.setrlimit(resource.RLIMIT_CORE, (int(sys.argv[1]),) * 2)
import tasks
print(resource.getrlimit(resource.RLIMIT_CORE)[0])
"""


@pytest.mark.parametrize("open_files", [0, 4096])
def test_one_off_container_has_the_limit_that_also_stops_a_piped_core(open_files):
    assert "--ulimit=core=1" in Confined("pod", open_files=open_files)._options()


@pytest.mark.parametrize(("inherited", "expected"), [(2**30, 1), (0, 0)])
def test_command_lowers_its_own_limit(inherited, expected):
    """It holds decrypted secrets, and must also start where the hard limit is zero."""
    hard = resource.getrlimit(resource.RLIMIT_CORE)[1]
    if 0 <= hard < inherited:
        pytest.skip("This account cannot raise its limit.")

    argv = [sys.executable, "-c", COMMAND, str(inherited)]

    assert int(subprocess.check_output(argv, cwd=ROOT)) == expected
