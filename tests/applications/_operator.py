"""Run the operator's commands, which are the only way these tests change the cluster."""

from __future__ import annotations

from citadelle.model.cluster import Cluster
from tests.operator import invoke

COMMAND_SECONDS = 900


def succeed(cluster: Cluster, *task: str) -> str:
    """Run a task that must succeed, and return what it printed."""
    done = invoke(cluster.home, *task, seconds=COMMAND_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout
