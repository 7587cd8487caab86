"""Each check of the mixed workload fails when its guarantee is broken on purpose."""

import psycopg
import pytest

from citadelle.backup import backups
from citadelle.clients import engine, pgbackrest, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.load import cluster_checks, mixed_workload
from citadelle.lab.load.mixed_databases import BATCHES

pytestmark = pytest.mark.disruptive


def test_lost_commit_and_missing_segment(mixed):
    """An acknowledged commit is deleted, and a segment taken out of the repository."""
    cluster = mixed.cluster
    with mixed_workload.running(mixed) as running:
        bulk = next(client for client in running.clients if client.kind.name == "bulk")
        with psycopg.connect(**mixed.parameters(BATCHES, "rw")) as connection:
            connection.execute("DELETE FROM commits WHERE id = %s", [min(bulk.acknowledged.copy())])
        leader = Patroni(cluster).require_leader()
        segment = postgres.run_sql(cluster.topology, leader, backups.SWITCH).split()[-1]
        backups.flush(cluster)
        delete = ("find", "/var/lib/pgbackrest/archive", "-name", f"{segment}-*", "-delete")
        engine.execute(pgbackrest.jobs_container(cluster.topology), *delete)
    backups.take(cluster, "incr", lambda _: None)

    lost, gap = running.report.problems()
    assert lost == "Chargements en masse : commits acquittés perdus : 1"
    assert gap.startswith("trou dans l'archive du WAL")


def test_replica_that_replays_nothing(mixed, monkeypatch):
    """A paused replica is reported, although the primary still lists it as streaming."""
    cluster = mixed.cluster
    node = next(node for node in cluster.pg if cluster.topology.is_remote(node))
    engine.cli.docker("pause", cluster.topology.container(node))
    try:
        backups.flush(cluster)
        with monkeypatch.context() as impatient:
            impatient.setattr(cluster_checks, "STALLED_SECONDS", 2)
            (problem,) = cluster_checks.replication_problems(cluster)
    finally:
        engine.cli.docker("unpause", cluster.topology.container(node))

    assert f"dernier état : {node} " in problem
    assert cluster_checks.replication_problems(cluster) == []
