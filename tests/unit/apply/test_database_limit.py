"""Test that a first start with too many databases is refused, and a restart is not."""

from types import SimpleNamespace

import pytest

from citadelle.apply.checks import plan_checks
from citadelle.base.errors import CitadelleError
from citadelle.machines import preflight
from citadelle.model.validation import catalog_rules
from tests.unit import factory

STOPPED = SimpleNamespace(online=False, observed=SimpleNamespace(unstartable=(), declarations=()))


def test_only_a_cluster_without_data_is_refused(monkeypatch):
    """A cluster that already has that many databases must be able to start again."""
    cluster, nodes = factory.cluster(databases="databases: {labo: {}}"), {"pg1"}
    monkeypatch.setattr(catalog_rules, "MAX_DATABASES", 1)
    monkeypatch.setattr(preflight, "nodes_with_data", lambda _: nodes)
    plan_checks.check_declared(cluster, STOPPED)

    nodes.clear()
    with pytest.raises(CitadelleError, match="2 bases sont déclarées, pour 1"):
        plan_checks.check_declared(cluster, STOPPED)
