"""Test that `invoke doctor` reads a running cluster and reports what an application left behind."""

from __future__ import annotations

from collections.abc import Iterator

import psycopg
import pytest

from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.operator import invoke

NEGLECT = """
CREATE SCHEMA doctor_test;
CREATE TABLE doctor_test.visit (id serial, n int);
SELECT setval('doctor_test.visit_id_seq', 2000000000);
INSERT INTO doctor_test.visit (n) VALUES (1), (1)"""


@pytest.fixture
def neglected(cluster: Cluster) -> Iterator[None]:
    """A serial column near its end, and an index whose making has failed."""
    with connect.connection(cluster, "rw") as connection:
        connection.execute(NEGLECT)
        try:
            with pytest.raises(psycopg.errors.UniqueViolation):
                connection.execute(
                    "CREATE UNIQUE INDEX CONCURRENTLY twice ON doctor_test.visit (n)"
                )
            yield
        finally:
            connection.execute("DROP SCHEMA doctor_test CASCADE")


@pytest.mark.usefixtures("neglected")
def test_names_what_was_left(cluster: Cluster) -> None:
    """Each with its remedy; nothing is changed, and it ends well."""
    done = invoke(cluster.home, "doctor")

    assert done.returncode == 0, done.stderr
    base = f"Base {cluster.settings.app_database}"
    assert f"{base}, séquence doctor_test.visit_id_seq : 93 %" in done.stdout
    assert "pas examinée (" not in done.stdout
    assert "REINDEX INDEX CONCURRENTLY doctor_test.twice" in done.stdout
