"""Test that `psql service=citadelle` connects with the file that `invoke certs` writes."""

from __future__ import annotations

from pathlib import Path

import psycopg
import pytest

from citadelle.base import files
from citadelle.deploy import operator_files
from citadelle.model.cluster import Cluster
from tests.probes import application

pytestmark = pytest.mark.essential


@pytest.mark.parametrize(
    ("suffix", "replica"), [("", False), ("-direct", False), ("-lecture", True), ("-pool", False)]
)
def test_service_connects(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path, suffix: str, *, replica: bool
) -> None:
    """The file gives the hosts, the database and TLS, for the primary, a replica and the pooler."""
    written = tmp_path / "pg_service.conf"  # the site's own file must not be replaced
    monkeypatch.setattr(files, "replace", lambda _path, text, _mode: written.write_bytes(text))
    operator_files.write_pg_service(cluster)
    monkeypatch.setenv("PGSERVICEFILE", str(written))
    target = f"service={cluster.name}{suffix}"
    with psycopg.connect(target, **application.monitoring(cluster)) as connection:
        assert connection.execute("SELECT pg_is_in_recovery()").fetchone() == (replica,)
