"""Fixtures for a busy cluster: the ledger's writes and the mixed workload run around a fault."""

import pytest

from citadelle.lab.faults import run
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.load import mixed_databases
from citadelle.lab.report import chaos_report
from citadelle.model.cluster import Cluster
from tests.arena import raised


@pytest.fixture(scope="session")
def arena():
    """Start one cluster for the session."""
    with raised("busy") as arena:
        yield arena


@pytest.fixture(scope="module")
def mixed(arena):
    """Add the workload's databases; ``.env`` is read again, as a module may have changed it."""
    with mixed_databases.provisioned(Cluster.load(arena.home)) as found:
        yield found


@pytest.fixture(scope="module")
def under_load(mixed):
    """Play a fault under the mixed workload; ``failures()`` of its outcome is the verdict."""

    def play(fault):
        outcome = run.once(
            fault, FaultContext(mixed.cluster), run.instruments(mixed.cluster, mixed)
        )
        chaos_report.show([outcome])
        return outcome

    return play
