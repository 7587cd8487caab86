"""Test when a site that a takeover has fenced still counts as absent, once its nodes run again."""

from types import SimpleNamespace

import pytest

from citadelle.base.workspace import Home
from citadelle.clients.patroni import Patroni
from citadelle.observe import absence
from citadelle.observe.operations.dr_state import Takeover
from tests.unit import factory

SITE = {"etcd1", "etcd2", "pg1", "pg2", "haproxy1", "pgbouncer1"}


@pytest.mark.parametrize(
    ("is_silent", "primaries", "is_absent"),
    [
        pytest.param(True, ["pg3"], True, id="one machine is back"),
        pytest.param(True, [], True, id="one machine is back, and pg3 has stopped"),
        pytest.param(False, ["pg1", "pg3"], True, id="all are back behind a cut link"),
        pytest.param(False, ["pg3"], False, id="all are back and await the failback"),
        pytest.param(True, ["pg1"], False, id="the record is outdated"),
    ],
)
def test_lost_site_that_has_started_by_itself(
    tmp_path, monkeypatch, is_silent, primaries, is_absent
):
    cluster = factory.cluster(Home(tmp_path))
    topology = cluster.topology
    Takeover("pg3", "dc1", "2026-11-28", 2, "", finished="2026-11-28").save(cluster.home)
    found = dict.fromkeys(topology.nodes, SimpleNamespace(running=True, restart_policy="always"))
    silent = {topology.machine("pg2").name: "muette"} if is_silent else {}
    roles = {node: {"role": "primary"} for node in primaries}
    monkeypatch.setattr(Patroni, "__init__", lambda *_: None)
    monkeypatch.setattr(Patroni, "state", lambda _, node: roles.get(node, {}))

    assert absence._lost_nodes(cluster, found, silent) == (SITE if is_absent else set())
