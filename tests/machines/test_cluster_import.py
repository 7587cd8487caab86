"""Test importing a database from another PostgreSQL, whichever machine hosts the primary."""

from __future__ import annotations

import pytest

from citadelle.clients import connect
from citadelle.databases.imports import Import
from citadelle.model.cluster import Cluster
from tests.current._former import DATABASE, PASSWORD, PORT, running
from tests.machines._cluster import invoke, primary
from tests.operator import change_env

# Of tests/current, on several machines.
pytestmark = [pytest.mark.slow, pytest.mark.variant]


def test_each_machine_leads_there(cluster: Cluster) -> None:
    """The former server is followed from one machine, then from another."""
    cluster = Cluster.load(cluster.home)  # an earlier test may have replaced a machine
    primary(cluster, "pg1")
    base = cluster.settings.app_database
    with running(cluster) as former:
        former.sql("CREATE TABLE venue (n int PRIMARY KEY); INSERT INTO venue VALUES (1);")
        former.prepare()
        _lead(cluster, former.address)
        with connect.connection(cluster, "rw") as connection:
            connection.execute(former.schema())
        Import(Cluster.load(cluster.home), "pg1", base).begin(DATABASE, PASSWORD)
        invoke(cluster, "db.import", base)

        primary(cluster, "pg2")
        former.sql("INSERT INTO venue VALUES (2);")
        invoke(cluster, "db.import", base, "--finish")

        with connect.connection(cluster, "rw") as connection:
            assert connection.execute("SELECT count(*) FROM public.venue").fetchone() == (2,)
    _lead(cluster, "")


def _lead(cluster: Cluster, address: str) -> None:
    change_env(cluster.home, IMPORT_ADDRESS=address, IMPORT_PORT=str(PORT))
    invoke(cluster, "up")
