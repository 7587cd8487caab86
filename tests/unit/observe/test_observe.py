"""Test that `observe` turns what the components say into findings."""

import json
from dataclasses import replace
from unittest.mock import Mock

import pytest

from citadelle.clients import engine, etcd, postgres
from citadelle.clients.prometheus import Prometheus
from citadelle.model.finding import Code
from citadelle.observe import diagnosis, drift, probe, status
from citadelle.shared.etcd_keys import HEALTH
from tests.unit import factory
from tests.unit.observe.test_status import well


@pytest.fixture
def observe(certified_cluster, monkeypatch):
    """Return a function that observes a healthy cluster, given what pg2's monitor publishes."""
    for owner, name, answer in [
        (status.repository, "observe", None),
        (status.freshness, "dates", (None, None)),
        (status.workers, "stalled", []),
        (status.Routing, "refusals", {}),
        (drift, "runtime", drift.Runtime()),
        (diagnosis, "accounts", ({}, [])),
        (postgres, "replica_lag", {}),
        (probe, "closed_entries", []),
        (Prometheus, "query", []),
        (engine, "execute", ""),
    ]:
        monkeypatch.setattr(owner, name, Mock(return_value=answer))

    def run(health, topology=certified_cluster.topology):
        keys = etcd.Keys({"leader": "pg1", f"{HEALTH}pg2": json.dumps(health)})
        monkeypatch.setattr(etcd, "read_keys", lambda _: keys)
        cluster = replace(certified_cluster, topology=topology)
        return status.observe(cluster, replace(well(), topology=topology))

    return run


@pytest.mark.parametrize(
    ("health", "code", "is_healthy", "blocks"),
    [
        ({"disks": {"low": ["wal"]}}, Code.DISK_SPACE, True, False),
        ({"disks": {"full": ["data"]}}, Code.FULL_DISK, False, False),
        ({"checksum_failures": 2}, Code.DAMAGED, False, True),
    ],
)
def test_fact_gives_one_finding_with_its_remedy(observe, health, code, is_healthy, blocks):
    seen = observe(health)

    (finding,) = [one for one in seen.findings() if one.subject == "pg2"]
    assert (finding.code, bool(finding.remedy)) == (code, True)
    assert (seen.healthy, bool(seen.obstacles())) == (is_healthy, blocks)


def test_json_has_the_warnings_on_placement(observe):
    """Monitoring tools read the JSON rather than the table."""
    seen = observe({}, factory.topology(pgbouncer2={"datacenter": "dc1"}))

    (finding,) = seen.select(Code.PLACEMENT)
    assert str(finding) in seen.as_json()["warnings"]
