"""A pytest plugin that gives the unit tests an empty folder in place of the operator's.

A checkout is also the folder of its operator's cluster. The package finds that folder when it is
imported, which tests/conftest.py does first, so a fixture would come too late.
"""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

import pytest

UNIT_TESTS = Path(__file__).resolve().parent / "unit"
# These variables of the operator's shell lead to a cluster's folder, or to the key of its secrets.
OPERATOR_VARIABLES = ("CITADELLE_HOME", "CITADELLE_IDENTITY", "CITADELLE_IDENTITY_COMMAND")


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Move the site if only unit tests are asked for. Their subprocesses inherit it."""
    arguments = early_config.known_args_namespace.file_or_dir or ["."]
    paths = [Path(argument.partition("::")[0]).resolve() for argument in arguments]
    tests = [path for path in paths if path.is_relative_to(UNIT_TESTS.parent)]
    if not tests or not all(path.is_relative_to(UNIT_TESTS) for path in tests):
        return
    site = tempfile.TemporaryDirectory(prefix="citadelle-site-")
    early_config.add_cleanup(site.cleanup)
    os.environ["CITADELLE_TEST_SITE"] = str(Path(site.name).resolve())
    for name in OPERATOR_VARIABLES:
        os.environ.pop(name, None)
