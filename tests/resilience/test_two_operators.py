"""Test that two folders of one cluster exclude each other on a single machine."""

import shutil
import signal

import pytest

from citadelle.base.workspace import Home
from tests.operator import invoke, started

pytestmark = pytest.mark.disruptive


@pytest.fixture
def colleague(scene, tmp_path):
    """Return a second folder of the same cluster."""
    other = Home(tmp_path)
    shutil.copy(scene.cluster.home.env_file, other.env_file)
    shutil.copy(scene.cluster.home.machines, other.machines)
    shutil.copytree(scene.cluster.home.pki, other.pki)
    return other


def test_second_operator_is_refused_until_the_first_is_killed(scene, colleague):
    user = scene.cluster.settings.app_user
    with started(scene.cluster.home, "roll") as first:
        first.until(" : redémarrage")
        first.process.send_signal(signal.SIGSTOP)
        for words in (["up"], ["db.password", user, "--second"]):
            refused = invoke(colleague, *words)
            assert refused.returncode == 2
            assert "« invoke roll »" in refused.stderr
            assert "Attendez sa fin" in refused.stderr

    done = invoke(colleague, "up")
    assert done.returncode == 0, done.stderr
