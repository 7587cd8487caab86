"""Test that a takeover's record is dropped only on evidence, since it prevents two primaries."""

from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.observe import operations
from citadelle.observe.operations import Step
from citadelle.observe.operations.dr_state import Takeover
from tests.unit import factory

FOLLOWS = {"role": "replica", "replication_state": "streaming"}


@pytest.mark.parametrize(
    ("policy", "silent", "promoted", "leader", "expected"),
    [
        pytest.param("always", {}, FOLLOWS, "pg1", "dropped", id="failed back"),
        pytest.param("always", {}, {"role": "primary"}, "pg1", "refused", id="two primaries"),
        pytest.param("no", {}, {}, None, "refused", id="fenced, remote site stopped"),
        pytest.param(None, {"srv3": "muet"}, {}, None, "refused", id="silent machine"),
        pytest.param("always", {}, {}, "pg1", "asked", id="lost site alone"),
        pytest.param(None, {}, {}, None, "asked", id="total loss"),
    ],
)
def test_verdict_on_a_takeover(
    tmp_path, monkeypatch, *, policy, silent, promoted, leader, expected
):
    cluster = factory.cluster(Home(tmp_path))
    Takeover("pg3", "dc1", "2026-11-28", 2, "", finished="2026-11-28").save(cluster.home)
    nodes = cluster.topology.nodes if policy else ()
    found = dict.fromkeys(nodes, SimpleNamespace(restart_policy=policy))
    monkeypatch.setattr(containers, "observe", lambda _: (found, silent))
    monkeypatch.setattr(Patroni, "__init__", lambda *_: None)
    monkeypatch.setattr(Patroni, "state", lambda *_: promoted)
    monkeypatch.setattr(Patroni, "leader", lambda _: leader)

    assert bool(operations.unconfirmed(cluster)) is (expected == "asked")
    if expected == "dropped":
        operations.check(cluster, Step.START)
    else:
        with pytest.raises(CitadelleError, match=r"dr\.failback"):
            operations.check(cluster, Step.START)
    assert cluster.home.takeover.exists() is (expected != "dropped")
