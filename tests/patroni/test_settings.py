"""Test that PostgreSQL's protective settings are pinned on every node, out of etcd's reach."""

from __future__ import annotations

import pytest

from citadelle.audit.control import Control
from citadelle.audit.controls.parameters import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from tests.probes import postgres
from tests.target import PG, TOPOLOGY

# The audit's controls, which run first in this module, do not check these settings.
PINNED = {
    # Applications expect the usual default of other installations.
    "default_text_search_config": "pg_catalog.english",
    # The second is an abstract socket for the backup agent, visible only inside the pod.
    "unix_socket_directories": "/run/postgresql,@citadelle",
    "archive_mode": "always",
    "archive_command": "test -e standby.signal -a ! -e /usr/local/lib/citadelle/backup/keep-wal || "
    "/usr/local/lib/citadelle/backup/pgbackrest-push {s.backup_min_free_mb} {s.backup_queue_mb} %p",
    "jit_provider": "llvmjit",
    "wal_log_hints": "on",
    # With the default, a silent peer would block commits for a minute.
    "wal_sender_timeout": "10000",
    "wal_receiver_timeout": "10000",
    "log_min_messages": "warning",
    "pgaudit.role": "citadelle_audit",
}
if not TOPOLOGY.backup:
    # PostgreSQL shows this word for the command while archive_mode is off.
    PINNED |= {"archive_mode": "off", "archive_command": "(disabled)"}
TUNABLE = ("default_text_search_config",)
DEFAULT = pytest.mark.disposable(reason="A site may choose another value.")


@pytest.fixture(scope="module")
def audited(cluster: Cluster) -> Cluster:
    """The running cluster, with an empty cache of the audit's inspections."""
    return fresh(cluster)


@pytest.mark.parametrize("control", CONTROLS, ids=lambda control: control.identifier)
def test_audit_control_passes(audited: Cluster, control: Control) -> None:
    found = control.check(audited)
    assert found.ok, found.seen


@pytest.fixture(scope="module")
def values(topology: Topology) -> dict[str, dict[str, str]]:
    """Every setting of every node, in its own unit."""
    sql = "SELECT name || '|' || setting FROM pg_settings;"
    return {
        node: dict(row.split("|", 1) for row in postgres.rows(topology, node, sql) if "|" in row)
        for node in PG
    }


@pytest.mark.parametrize("node", PG)
@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=DEFAULT if name in TUNABLE else ()) for name in PINNED]
)
def test_setting(
    topology: Topology, values: dict[str, dict[str, str]], node: str, name: str
) -> None:
    assert values[node][name] == PINNED[name].format(s=topology.settings)
