"""What a cluster in use does not keep yet: strict expected failures (docs/charge.md)."""

from dataclasses import replace

import psycopg
import pytest

from citadelle.clients import postgres
from citadelle.operate import backups, lifecycle, status
from citadelle.prove.chaos import run
from citadelle.prove.chaos.catalogue import named
from citadelle.prove.mixed import clients
from citadelle.prove.mixed.databases import BATCHES
from tests.busy._operations import felt, operation, succeed

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def known(reason):
    """Only the test's own assertion is expected to fail."""
    return pytest.mark.xfail(raises=AssertionError, reason=reason)


def insert(mixed, megabytes):
    """Load so much in one statement."""
    with psycopg.connect(**mixed.parameters(BATCHES, "rw"), autocommit=True) as connection:
        connection.execute("CREATE TABLE IF NOT EXISTS large (LIKE staging)")
        connection.execute(clients.BURST.replace("staging", "large"), [megabytes * 1000])


@pytest.fixture(autouse=True)
def repaired(mixed):
    """Copy again any replica that a test leaves stuck."""
    yield
    cluster = mixed.cluster
    for member in status.health(cluster).members:
        if member.role != "leader" and member.state != "streaming":
            succeed(
                cluster, "patronictl", "--arguments", f"reinit --force {cluster.name} {member.name}"
            )
    lifecycle.wait_settled(cluster)


@known("HAProxy coupe les sessions d'un réplica en retard ; sinon, conflit avec le rejeu")
def test_report_finishes(under_load):
    """Without any fault."""
    outcome = under_load(operation("rien", lambda _: None, hold_seconds=clients.REPORT_SECONDS))
    report = felt(outcome, "report")

    assert (report.errors, report.completed > 0) == ({}, True)


@known("le WAL dont l'ancien primaire a besoin après pg_rewind est déjà recyclé")
def test_old_primary_rejoins_after_a_bulk_load(mixed, under_load):
    """Its last checkpoint is far behind, and the new primary completes its own meanwhile."""
    (kill,) = named("pod-tue")

    def strike(field):
        topology, standby = field.cluster.topology, field.standby
        postgres.checkpoint(topology, field.primary)
        insert(mixed, 400)
        backups.flush(field.cluster)
        kill.inject(field)
        run.let_pass(30, "Ancien primaire absent")
        postgres.checkpoint(topology, standby)

    assert under_load(replace(kill, inject=strike)).failures() == []


@known("l'archivage, en série, abandonne le WAL au-delà de BACKUP_QUEUE_MB")
def test_large_insert_leaves_no_gap(mixed, under_load):
    """The repository is healthy all along."""
    assert under_load(operation("insert", lambda _: insert(mixed, 3200))).failures() == []
