"""Test that Prometheus scrapes every node, requires the password and allows no change."""

from __future__ import annotations

import httpx
import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients.prometheus import Prometheus
from citadelle.deploy.context import JOBS
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import kind_of
from tests.target import NODES, needs_watch

pytestmark = [pytest.mark.essential, needs_watch]

# This allows two rounds of the least frequent scrape.
ROUNDS_SECONDS = 130
SOURCES = {(job, node) for node in NODES for job, *_ in JOBS.get(kind_of(node), ())}
# The page and the alerts depend on these metrics.
MEASURES = (
    "patroni_primary",
    "etcd_server_has_leader",
    "haproxy_backend_active_servers",
    "pgbouncer_pools_client_maxwait_seconds",
    "pgbouncer_databases_paused",
    "pgbouncer_config_max_user_connections >= 1e6",
    'haproxy_process_idle_time_percent{job="haproxy"}',
    'haproxy_process_idle_time_percent{job="passerelle"}',
    "citadelle_database_lock_waits",
    "citadelle_import_stalled",
    "citadelle_import_errors",
    "pg_database_size_bytes",
    "pg_stat_database_xact_commit",
    'pg_replication_slots_pg_wal_lsn_diff{database=""}',
    "pg_replication_slot_safe_wal_size_bytes",
    "pg_replication_slot_wal_status",
    "pg_stat_archiver_failed_count",
    "pg_database_wraparound_age_datfrozenxid_seconds",
    "pg_database_wraparound_age_datminmxid_seconds",
    "citadelle_commits_blocked",
    "citadelle_failover_last_timestamp_seconds",
    'node_filesystem_avail_bytes{job="machine"}',
    'node_filesystem_avail_bytes{job="depot"}',
    "citadelle_backup_last_timestamp_seconds",
    "citadelle_backup_overdue_seconds",
    "citadelle_repository_created_timestamp_seconds",
    "citadelle_archive_lsn_bytes",
    "citadelle_repository_damaged",
    "node_textfile_mtime_seconds",
    "citadelle_certificate_end_timestamp_seconds",
)


def test_every_source_answers(prometheus: Prometheus) -> None:
    def silent() -> str | None:
        up = {(row["job"], row["instance"]) for row in prometheus.query("up == 1")}
        return ", ".join(f"{job} de {node}" for job, node in sorted(SOURCES - up)) or None

    wait_until(silent, "Toutes les sources", ROUNDS_SECONDS)


@pytest.mark.parametrize("measure", MEASURES)
def test_measure_is_there(prometheus: Prometheus, measure: str) -> None:
    """A metric that an exporter renamed would silence an alert for ever."""
    wait_until(lambda: None if prometheus.query(measure) else "absente", measure, ROUNDS_SECONDS)


def test_wrong_password_sees_nothing(cluster: Cluster) -> None:
    """Both the page and the query API are refused."""
    stranger = Prometheus(cluster, "pas-le-bon-mot-de-passe")
    answers = {stranger.ask(path).status_code for path in ("/user/", "/api/v1/query?query=up")}

    assert answers == {httpx.codes.UNAUTHORIZED}


@pytest.mark.parametrize(
    "path",
    ["/-/reload", "/-/quit", "/api/v1/admin/tsdb/delete_series?match[]=up", "/api/v1/write"],
)
def test_nothing_can_be_changed(prometheus: Prometheus, path: str) -> None:
    """The requests are refused even with the right password."""
    assert prometheus.ask(path, "POST").status_code >= httpx.codes.BAD_REQUEST
