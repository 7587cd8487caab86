"""Test that the PostgreSQL primary stays in place when etcd elects another leader."""

import pytest

from citadelle.clients import connect
from citadelle.clients.etcd import Etcd, wait_quorum
from citadelle.lab.faults import containers
from citadelle.lab.faults.fault import FaultContext
from tests.resilience._scene import until

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]
# The test repeats, because an election's length and its timing in Patroni's loop are random.
ELECTIONS = 10


def test_session_outlives_every_election(scene):
    """A primary that gave up on etcd would end the session, even if it were promoted again."""
    cluster = scene.cluster
    patience = cluster.settings.patroni_loop_wait + cluster.settings.patroni_retry_timeout

    with connect.connection(cluster, "rw") as session:
        for _ in range(ELECTIONS):
            field = FaultContext(cluster)
            containers.kill(field, field.etcd_leader)
            try:
                session.execute("SELECT pg_sleep(%s)", [patience])
            finally:
                containers.revive(field)
            wait_quorum(cluster)
            until(lambda: all(one.healthy for one in Etcd(cluster).members()), "etcd")
