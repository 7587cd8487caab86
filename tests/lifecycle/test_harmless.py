"""Test that the stages that run on an operator's cluster pass there, and leave it as it was."""

from __future__ import annotations

import subprocess
import sys

import pytest

from citadelle.base.workspace import DISPOSABLE_VARIABLE, ROOT
from citadelle.lab import sandbox
from citadelle.lab.verify.selection import CI, LEVELS
from citadelle.lab.verify.stages import HARMLESS
from citadelle.model.cluster import Cluster
from tests import site_state
from tests.operator import environment

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

STAGE_SECONDS = 1200


@pytest.fixture(scope="module")
def site():
    """A running cluster with its own data, extensions and settings."""
    cluster = sandbox.prepare("harmless")
    try:
        sandbox.start(cluster)
        site_state.seed(cluster)
        yield Cluster.load(cluster.home)
    finally:
        sandbox.remove(cluster.home)


def test_snapshot_holds_the_rows_extensions_settings_and_files(site):
    """An incomplete snapshot would be the same after any stage."""
    lines = site_state.snapshot(site)
    wanted = (
        "COPY public.unicode ",
        "CREATE EXTENSION IF NOT EXISTS vector ",
        "SET lock_timeout TO '7s'",
        "SET work_mem TO '7MB'",
        "databases.yml ",
        "build/pki/server/ca.crt ",
    )

    assert [words for words in wanted if not any(words in line for line in lines)] == []


@pytest.mark.parametrize("stage", HARMLESS)
def test_stage_passes_and_leaves_the_site_as_it_was(site, stage):
    """The stage's own session runs, since a nested `verify` would replace the outer's reports."""
    argv = [sys.executable, "-m", "nox", "--session", stage, "--", "-m", LEVELS[CI][stage]]
    variables = environment(site.home) | {DISPOSABLE_VARIABLE: "", "PYTEST_ADDOPTS": ""}
    before = site_state.snapshot(site)

    with site_state.open_sessions(site) as sessions:
        done = subprocess.run(argv, cwd=ROOT, env=variables, timeout=STAGE_SECONDS, check=False)
        lost = site_state.lost(sessions)
    changed = site_state.differences(before, site_state.snapshot(site))

    assert not changed, "\n".join(changed)
    assert lost == {}
    assert done.returncode == 0
