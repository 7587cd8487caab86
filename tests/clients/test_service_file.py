"""Test that `psql service=citadelle` connects with the file that `invoke certs` writes."""

from __future__ import annotations

import psycopg
import pytest

from citadelle.deploy import operator_files
from citadelle.model.cluster import Cluster

pytestmark = pytest.mark.essential


@pytest.mark.parametrize(("suffix", "replica"), [("", False), ("-lecture", True), ("-pool", False)])
def test_service_connects(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, suffix: str, *, replica: bool
) -> None:
    """The file gives everything but the password, for the primary, a replica and the pooler."""
    monkeypatch.setenv("PGSERVICEFILE", str(operator_files.write_pg_service(cluster)))
    target = f"service={cluster.name}{suffix}"
    with psycopg.connect(target, password=cluster.settings.app_password.reveal()) as connection:
        assert connection.execute("SELECT pg_is_in_recovery()").fetchone() == (replica,)
