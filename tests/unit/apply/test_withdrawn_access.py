"""Test which accounts join the group that an absent node refuses."""

import json
from unittest.mock import Mock

import pytest

from citadelle.apply.degraded import withdrawn_access
from citadelle.apply.state import access_rules
from citadelle.observe import absence

EVERYWHERE = "hostssl all marie all scram-sha-256 # citadelle_refuses_par_"
GRANT = 'GRANT citadelle_refuses_par_pg2 TO "marie";'


@pytest.fixture
def cluster(certified_cluster):
    yield absence.excluding(certified_cluster, ["pg2"])
    certified_cluster.home.former_rules.unlink(missing_ok=True)


@pytest.fixture
def primary(monkeypatch):
    """A primary that has ``accounts``, and keeps the other statements in ``received``."""
    server = Mock(accounts={}, received="")

    def run_sql(_topology, _node, sql):
        if sql == withdrawn_access.ACCOUNTS:
            return json.dumps(server.accounts)
        if "pg_auth_members" in sql:
            return "[]"
        server.received += sql
        return ""

    monkeypatch.setattr(withdrawn_access, "run_sql", run_sql)
    return server


def test_account_created_meanwhile_is_refused(cluster, primary):
    """The absent node may have wider rules for a dropped account of the same name."""
    primary.accounts["paul"] = []
    with withdrawn_access.changing_accounts(cluster, "pg1"):
        primary.accounts["marie"] = []

    assert GRANT in primary.received
    assert "paul" not in primary.received


def test_restriction_outlives_a_start_that_found_no_primary(cluster, primary, monkeypatch):
    primary.accounts["marie"] = []
    monkeypatch.setattr(access_rules, "delivered", Mock(side_effect=[EVERYWHERE, ""]))
    withdrawn_access.remember_rules(cluster)
    withdrawn_access.remember_rules(cluster)

    withdrawn_access.refuse_remembered(cluster, "pg1")

    assert GRANT in primary.received
    assert not cluster.home.former_rules.exists()


def test_restriction_outlives_a_run_that_failed_on_a_node(
    certified_cluster, cluster, primary, monkeypatch
):
    """No node was absent during the first run, and the others have had the new rules since."""
    primary.accounts["marie"] = []
    monkeypatch.setattr(access_rules, "delivered", Mock(side_effect=[EVERYWHERE, ""]))
    withdrawn_access.remember_rules(certified_cluster, ["pg_hba.conf"])

    withdrawn_access.remember_rules(cluster)
    withdrawn_access.refuse_remembered(cluster, "pg1")

    assert GRANT in primary.received
