"""Test that `invoke doctor` reads a running cluster and reports what an application left behind."""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterator
from contextlib import ExitStack

import psycopg
import pytest

from citadelle.clients import connect
from citadelle.databases import drift as catalog_drift
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Repair
from citadelle.observe import drift
from tests.operator import invoke
from tests.probes import application

SCHEMA = f"throwaway_{uuid.uuid4().hex[:8]}"
NEGLECT = f"""
CREATE SCHEMA {SCHEMA};
CREATE TABLE {SCHEMA}.visit (id serial, n int);
SELECT setval('{SCHEMA}.visit_id_seq', 2000000000);
INSERT INTO {SCHEMA}.visit (n) VALUES (1), (1)"""  # noqa: S608  # a name of ours
NARROW = f"""
CREATE SCHEMA {SCHEMA};
CREATE TABLE {SCHEMA}.patient (id bigserial PRIMARY KEY);
CREATE TABLE {SCHEMA}.visit (patient int REFERENCES {SCHEMA}.patient);
CREATE SEQUENCE {SCHEMA}.counter;
CREATE TABLE {SCHEMA}.bill (id int DEFAULT nextval('{SCHEMA}.counter'));
SELECT setval('{SCHEMA}.patient_id_seq', 2147000000), setval('{SCHEMA}.counter', 2147000000)
"""
COPIED = f"""
CREATE SCHEMA {SCHEMA};
CREATE TABLE {SCHEMA}.visit (id serial PRIMARY KEY);
INSERT INTO {SCHEMA}.visit VALUES (1), (2);
SELECT pg_stat_force_next_flush()"""  # noqa: S608  # a name of ours


@pytest.fixture
def neglected(cluster: Cluster) -> Iterator[None]:
    """A serial column that is nearly exhausted, and an invalid index left by a failed build."""
    with connect.connection(cluster, application.service(cluster)) as connection:
        connection.execute(NEGLECT)
        try:
            with pytest.raises(psycopg.errors.UniqueViolation):
                connection.execute(f"CREATE UNIQUE INDEX CONCURRENTLY twice ON {SCHEMA}.visit (n)")
            yield
        finally:
            connection.execute(f"DROP SCHEMA {SCHEMA} CASCADE")


@pytest.mark.usefixtures("neglected")
@pytest.mark.ci
def test_names_a_nearly_exhausted_sequence_and_an_invalid_index(cluster: Cluster) -> None:
    done = invoke(cluster.home, "doctor")

    assert done.returncode == 0, done.stderr
    said = " ".join(done.stdout.split())
    base = f"Base {cluster.settings.app_database}"
    assert f"{base}, séquence {SCHEMA}.visit_id_seq : 93 %" in said
    assert "pas examinée (" not in said
    assert f"REINDEX INDEX CONCURRENTLY {SCHEMA}.twice" in said


@pytest.mark.ci
def test_names_narrow_columns(cluster: Cluster) -> None:
    """One int refers to a bigint key, and another is fed by a sequence that it does not own."""
    with connect.connection(cluster, application.service(cluster)) as connection:
        connection.execute(NARROW)
        try:
            said = " ".join(invoke(cluster.home, "doctor").stdout.split())
        finally:
            connection.execute(f"DROP SCHEMA {SCHEMA} CASCADE")

    assert f"{SCHEMA}.visit.patient" in said
    assert f"{SCHEMA}.bill.id" in said


@pytest.mark.ci
@pytest.mark.disposable(reason="It fills the application's pool.")
def test_names_idle_transactions_that_fill_a_pool(cluster: Cluster) -> None:
    """The transactions are reported although they are only a few seconds old."""
    if cluster.settings.transaction_pooling == "non":
        pytest.skip("TRANSACTION_POOLING=non : PGBOUNCER_POOL_SIZE ne borne aucune entrée")
    [pooler, *_] = (one for one in cluster.topology.endpoints if one.service == "pooled")
    way = connect.parameters(cluster, "pooled") | {"host": pooler.host, "port": pooler.port}
    with ExitStack() as stack:
        for _ in range(cluster.settings.pgbouncer_pool_size + 1):
            client = psycopg.connect(**way, application_name="oubli")
            stack.callback(client.close)
            client.pgconn.send_query(b"BEGIN; SELECT 1")
        said = " ".join(invoke(cluster.home, "doctor").stdout.split())

    assert "(idle in transaction)" in said
    assert "application oubli" in said
    assert "PGBOUNCER_POOL_SIZE" not in said


@pytest.mark.ci
def test_names_a_sequence_behind_its_table(cluster: Cluster) -> None:
    with connect.connection(cluster, application.service(cluster)) as connection:
        connection.execute(COPIED)
        try:
            said = " ".join(invoke(cluster.home, "doctor").stdout.split())
        finally:
            connection.execute(f"DROP SCHEMA {SCHEMA} CASCADE")

    assert f"la séquence {SCHEMA}.visit_id_seq va donner 1," in said


@pytest.mark.ci
def test_lists_the_queries_of_every_node(cluster: Cluster) -> None:
    with connect.connection(cluster, application.service(cluster)) as connection:
        connection.execute("SELECT pg_sleep(0.1)")
    done = invoke(cluster.home, "doctor", "--queries", "--json")

    assert done.returncode == 0, done.stderr
    found = json.loads(done.stdout)
    assert {*found["since"]} == {*cluster.pg}
    assert found["queries"][0]["seconds"] >= 0.1


@pytest.mark.ci
def test_lists_the_disk_of_every_node(cluster: Cluster) -> None:
    """A table that has no statistics yet makes the exit code 1."""
    if not cluster.topology.watch:
        pytest.skip("sans supervision, aucun disque n'est mesuré")
    found = json.loads(invoke(cluster.home, "doctor", "--space", "--json").stdout)

    assert {row["node"] for row in found["disks"]} >= {*cluster.pg, *cluster.topology.backup}
    assert [text for text in found["missing"] if "statistiques" not in text] == []


def test_cluster_has_no_drift_of_its_own(cluster: Cluster, leader: str) -> None:
    """Drift detection must expect exactly what `up` gave the roles, proxies and poolers."""
    found = catalog_drift.read(cluster.topology, leader)
    assert [str(one) for one in found if one.repair is Repair.UP] == []
    seen = drift.runtime(cluster.topology)
    assert (seen.drift, seen.silent) == ([], {})
