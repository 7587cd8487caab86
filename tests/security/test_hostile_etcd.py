"""Test that the pods do not obey hostile values written to Patroni's keys in etcd."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest

from citadelle.audit.controls.parameters import COMMANDS
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from tests.laboratory import PG
from tests.probes import etcd, logs, postgres

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

EVIL = "touch /tmp/evil"
# With stock Patroni 4.1.5, each of these would run the command or replicate from another host.
HOSTILE: dict[str, Any] = {
    "standby_cluster": {"host": "evil", "restore_command": EVIL, "create_replica_methods": [EVIL]},
    "postgresql": {"parameters": {"zz.a = '1'\narchive_cleanup_command": EVIL}},
}


@pytest.fixture
def attacked(copy: Cluster) -> Iterator[Cluster]:
    """The copy after each pod has read a hostile /config. The teardown restores the real one."""
    honest, since = etcd.value(copy, "config"), datetime.now(UTC)
    etcd.write(copy, "config", honest | HOSTILE)
    try:
        for node in PG:
            logs.wait(copy.topology, (node,), since, "/config dépasse ce que partage patroni.yml")
        yield copy
    finally:
        etcd.write(copy, "config", honest)


def test_cluster_keeps_a_primary_and_its_own_commands(attacked: Cluster) -> None:
    patroni = Patroni(attacked)
    assert patroni.leader() is not None
    for node in PG:
        for name in ("restore_command", "archive_cleanup_command"):
            assert postgres.rows(attacked.topology, node, f"SHOW {name};") == [COMMANDS[name]]
