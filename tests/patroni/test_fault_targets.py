"""Check that the faults find the processes of the current images by their command lines."""

import pytest

from citadelle.clients import engine
from citadelle.lab.faults import processes

pytestmark = pytest.mark.ci


@pytest.mark.parametrize(
    "pattern", [processes.PATRONI, processes.FAILOVER_AGENT], ids=["patroni", "failover-agent"]
)
def test_fault_finds_its_process_and_the_thaw_finds_it_again(topology, pattern):
    def found(expression):
        argv = ("sh", "-c", processes.EACH, "sh", expression, "1", "echo")
        return set(engine.execute(topology.container(topology.pg[0]), *argv).split())

    assert len(found(pattern)) == 1
    assert found(pattern) <= found(processes.PYTHON)
