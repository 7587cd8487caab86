"""Test importing a database from another PostgreSQL, whichever machine hosts the primary."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.current._former import DATABASE, PASSWORD, PORT, running
from tests.machines._cluster import ensure_primary, invoke
from tests.machines._laboratory import Laboratory
from tests.operator import change_env

pytestmark = pytest.mark.slow


@pytest.fixture
def open_source_port(lab: Laboratory, cluster: Cluster) -> Iterator[None]:
    """Open the source server's port in the firewall of its machine, as docs/migration.md says."""
    host = lab.hosts[Cluster.load(cluster.home).topology.machine("former").name]
    host.sh(f"firewall-cmd --add-port={PORT}/tcp")
    yield
    host.sh(f"firewall-cmd --remove-port={PORT}/tcp")


@pytest.mark.usefixtures("open_source_port")
def test_import_continues_after_a_switchover_to_another_machine(cluster: Cluster) -> None:
    cluster = Cluster.load(cluster.home)  # an earlier test may have replaced a machine
    ensure_primary(cluster, "pg1")
    base = cluster.settings.app_database
    with running(cluster) as former:
        former.sql("CREATE TABLE venue (n int PRIMARY KEY); INSERT INTO venue VALUES (1);")
        former.prepare()
        _lead(cluster, former.address)
        with connect.connection(cluster, "rw") as connection:
            connection.execute(former.schema())
        invoke(cluster, "db.import", base, "--source", DATABASE, stdin=f"{PASSWORD}\n")

        ensure_primary(cluster, "pg2")
        former.sql("INSERT INTO venue VALUES (2);")
        invoke(cluster, "db.import", base, "--finish")

        with connect.connection(cluster, "rw") as connection:
            assert connection.execute("SELECT count(*) FROM public.venue").fetchone() == (2,)
    _lead(cluster, "")


def _lead(cluster: Cluster, address: str) -> None:
    change_env(cluster.home, IMPORT_ADDRESS=address, IMPORT_PORT=str(PORT))
    invoke(cluster, "up")
