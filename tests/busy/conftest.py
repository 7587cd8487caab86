"""A cluster in use: the ledger's writes and the mixed workload around any fault or operation."""

import pytest

from citadelle.lab.faults import report, run
from citadelle.lab.faults.fault import FaultContext
from citadelle.lab.load import mixed_databases
from citadelle.model.cluster import Cluster
from tests.arena import raised


@pytest.fixture(scope="session")
def arena():
    """One for the session."""
    with raised("busy") as arena:
        yield arena


@pytest.fixture(scope="module")
def mixed(arena):
    """The same with the workload's databases; an earlier module may have changed ``.env``."""
    with mixed_databases.provisioned(Cluster.load(arena.home)) as found:
        yield found


@pytest.fixture(scope="module")
def under_load(mixed):
    """Play a fault under the mixed workload; ``failures()`` of its outcome is the verdict."""

    def play(fault):
        outcome = run.once(
            fault, FaultContext(mixed.cluster), run.instruments(mixed.cluster, mixed)
        )
        report.show([outcome])
        return outcome

    return play
