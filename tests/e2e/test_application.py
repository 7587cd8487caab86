"""Test the example application, docs/exemples/application.py, run as a user would run it."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from typing import Any

import pytest

from citadelle.audit.controls import CONTROLS
from citadelle.base.workspace import ROOT
from citadelle.clients import connect, postgres
from citadelle.databases import extensions
from citadelle.model.catalog import Extension
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

pytestmark = pytest.mark.disposable(
    reason="They need a default cluster, and change its extensions."
)

MANY_ROWS = 100_000
PROGRAM_SECONDS = 120


@pytest.fixture(scope="module")
def seen(cluster: Cluster) -> dict[str, Any]:
    """The JSON that the example prints when it runs with only PATH in its environment."""
    argv = [
        sys.executable,
        str(ROOT / "docs/exemples/application.py"),
        "--home",
        str(cluster.home.path),
    ]
    done = subprocess.run(
        argv,
        env={"PATH": os.environ["PATH"]},
        capture_output=True,
        text=True,
        timeout=PROGRAM_SECONDS,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    printed: dict[str, Any] = json.loads(done.stdout)
    return printed


def test_loads_many_rows_by_copy(seen: dict[str, Any]) -> None:
    assert seen["lignes_chargees"] > MANY_ROWS


@pytest.mark.parametrize("path", ["5001", "pooler"])
def test_reads_every_row_back(seen: dict[str, Any], path: str) -> None:
    assert seen[f"lignes_relues_{path}"] == seen["lignes_chargees"]


def test_prepared_statements_survive_pooling(seen: dict[str, Any]) -> None:
    assert seen["noms_prepares"][1] == "LATIN SMALL LETTER E WITH ACUTE"


@pytest.mark.parametrize(
    "name",
    ["pg_trgm", "pgcrypto", "unaccent", "citext", "hstore", "btree_gin", "uuid-ossp"],
)
def test_application_creates_its_extensions(cluster: Cluster, name: str) -> None:
    """These are trusted extensions, which need no superuser."""
    with (
        connect.connection(cluster, "rw") as session,
        session.transaction(force_rollback=True),
    ):
        session.execute(f'CREATE EXTENSION "{name}"'.encode())


def test_application_uses_a_superuser_s_extension(cluster: Cluster, leader: str) -> None:
    """The extension is created as `invoke db.extension` does, and the audit must accept it."""
    database = cluster.settings.app_database
    owner = cluster.settings.app_user
    extensions.create(cluster.topology, leader, database, owner, [Extension("vector")])
    try:
        with connect.connection(cluster, "rw") as session:
            near = "SELECT '[1,2]'::vector <-> '[4,6]'"
            assert session.execute(near.encode()).fetchone() == (5.0,)
        (control,) = [control for control in CONTROLS if control.identifier == "PG-39"]
        assert control.check(cluster).ok
    finally:
        drop = "DROP EXTENSION IF EXISTS vector;"
        postgres.run_sql(cluster.topology, leader, drop, database=database)


def test_default_collation_is_french(cluster: Cluster) -> None:
    order = "SELECT array_agg(n ORDER BY n) FROM unnest(ARRAY['Zoé', 'emma', 'zèbre', 'Élodie']) n"
    with connect.connection(cluster, "pooled") as connection:
        assert connection.execute(order).fetchone() == (["Élodie", "emma", "zèbre", "Zoé"],)


@pytest.mark.parametrize("port", ["5000", "5001"])
def test_sees_its_own_address(seen: dict[str, Any], topology: Topology, port: str) -> None:
    """Here the client's address is the gateway of the `front` network."""
    assert seen[f"adresse_vue_{port}"] == str(topology.gateway_address("front"))
