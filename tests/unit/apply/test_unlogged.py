"""Test that each planned change of primary is refused while an UNLOGGED table has rows."""

from types import SimpleNamespace

import pytest

from citadelle.apply import executor, rounds
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.plan.actions import Action, Kind
from citadelle.apply.plan.planner import Plan
from citadelle.apply.procedures import rotation, update
from citadelle.apply.state import unlogged
from citadelle.base.errors import CitadelleError
from citadelle.clients import etcd, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.faults import command
from tests.unit.factory import CLUSTER


@pytest.fixture(autouse=True)
def primary(monkeypatch):
    """Make pg1 the primary, with room on its disk."""
    monkeypatch.setattr(Patroni, "__init__", lambda *_: None)
    monkeypatch.setattr(Patroni, "leader", lambda _: "pg1")
    monkeypatch.setattr(etcd, "read_keys", lambda _: etcd.Keys())


@pytest.fixture
def filled(monkeypatch):
    """Give the primary an UNLOGGED table with rows."""
    monkeypatch.setattr(unlogged, "at_risk", lambda *_: "public.cache (base app)")


def refused():
    return pytest.raises(CitadelleError, match="--discard-unlogged")


def plan_of(kind):
    observed = SimpleNamespace(health=SimpleNamespace(leader="pg1"))
    return Plan([Action(kind, "pg1", "demandé", effect="rien")], None, observed)


@pytest.mark.usefixtures("filled")
@pytest.mark.parametrize("kind", [Kind.SWITCHOVER, Kind.REPLACE_ALL])
def test_plan_that_changes_the_primary_is_refused_before_its_first_round(monkeypatch, kind):
    monkeypatch.setattr(executor, "_begin", lambda *_, **__: plan_of(kind))
    monkeypatch.setattr(executor, "_in_maintenance", lambda *_: False)
    monkeypatch.setattr(executor, "_keep_substitute_standby", lambda *_: None)
    monkeypatch.setattr(executor, "_needs_other_routes", lambda _: False)
    monkeypatch.setattr(executor.ldap_check, "settings_changed", lambda _: False)
    monkeypatch.setattr(rounds, "carry_out", lambda *_: pytest.fail("A round was carried out."))

    with refused():
        executor.run(OperationContext(CLUSTER), approve=lambda _: None)

    executor.check_unlogged(OperationContext(CLUSTER, discard_unlogged=True), plan_of(kind))


@pytest.mark.usefixtures("filled")
@pytest.mark.parametrize("kind", [Kind.RELOAD, Kind.REPLACE, Kind.RESTART_PRIMARY])
def test_plan_that_keeps_the_primary_is_not_refused(kind):
    executor.check_unlogged(OperationContext(CLUSTER), plan_of(kind))


@pytest.mark.usefixtures("filled")
def test_update_is_refused_before_it_builds(monkeypatch):
    monkeypatch.setattr(update, "_running", lambda _: ["pg1"])
    monkeypatch.setattr(executor, "prepare", lambda _: None)
    monkeypatch.setattr(executor, "require_rolling", lambda _: None)
    monkeypatch.setattr(update.image_build, "renew", lambda *_: pytest.fail("Images were built."))

    with refused():
        update.run(OperationContext(CLUSTER), update.AvailableUpdates({}, True, False))


def test_primary_that_cannot_be_read_is_not_taken_for_empty(monkeypatch):
    def fail(*_, **__):
        raise CitadelleError("FATAL:  sorry, too many clients already")

    monkeypatch.setattr(postgres, "run_sql", fail)

    with pytest.raises(CitadelleError, match="too many clients"):
        unlogged.check(CLUSTER, "pg1", accepted=False)


@pytest.mark.usefixtures("filled")
def test_failover_of_a_full_primary_is_not_held_up(monkeypatch):
    monkeypatch.setattr(unlogged.disks, "is_data_full", lambda *_: True)

    unlogged.check(CLUSTER, "pg1", accepted=False)


@pytest.mark.usefixtures("filled")
def test_only_faults_that_may_replace_the_primary_are_refused():
    harmless = command.select_faults("site-distant-perdu,pgbouncer-tue", everything=False)
    command.check_unlogged(CLUSTER, harmless, accepted=False)

    for name in ("noeud-prefere-perdu", "centre-prefere-perdu", "bascule-planifiee"):
        faults = command.select_faults(name, everything=False)
        with refused():
            command.check_unlogged(CLUSTER, faults, accepted=False)


def test_only_authorities_that_postgresql_trusts_restart_it():
    assert rotation.restarts_postgresql(["admin", "tunnel"])
    assert not rotation.restarts_postgresql(["admin", "dcs-peer", "syslog"])
