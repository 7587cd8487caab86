"""Test that a plan says when it was made without the primary's catalog."""

from dataclasses import replace

import pytest

from citadelle.apply.checks import plan_checks
from citadelle.apply.record import applied
from citadelle.apply.state import observed
from citadelle.base.errors import CitadelleError
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.deploy import containers, delivery, disk_checks, placement
from tests.unit.apply._model import Model, wanted


def _no_answer(*_):
    raise CitadelleError("pg1 ne répond pas.")


@pytest.fixture
def health(certified_cluster, monkeypatch):
    """Return the status of a healthy cluster, and replace everything else that a plan reads."""
    status = Model(wanted(certified_cluster.home)).observe().health
    monkeypatch.setattr(containers, "states", lambda *_: status.containers)
    monkeypatch.setattr(delivery, "listing", lambda *_: {})
    monkeypatch.setattr(disk_checks, "pending", lambda *_: ())
    monkeypatch.setattr(placement, "misplaced", lambda *_: ())
    monkeypatch.setattr(observed, "server", lambda *_: None)
    monkeypatch.setattr(observed, "_images", lambda *_: ("", ()))
    monkeypatch.setattr(Patroni, "configuration", lambda *_: {})
    monkeypatch.setattr(applied, "read", lambda *_: None)
    monkeypatch.setattr(accounts, "pending", _no_answer)
    return status


def test_unread_catalog_draws_a_warning(certified_cluster, health):
    """Otherwise the plan would be empty, even if a declared database has vanished."""
    (warning,) = plan_checks.catalog_warnings(observed.observe(certified_cluster, health))

    assert "n'ont pas pu être vérifiés sur pg1" in warning


def test_catalog_that_was_read_draws_no_warning(certified_cluster, health, monkeypatch):
    monkeypatch.setattr(accounts, "pending", lambda *_: accounts.Pending())

    assert plan_checks.catalog_warnings(observed.observe(certified_cluster, health)) == []


def test_stopped_primary_is_left_to_the_problems_of_the_cluster(certified_cluster, health):
    members = [replace(member, state="stopped") for member in health.members]
    stopped = observed.observe(certified_cluster, replace(health, members=members))

    assert plan_checks.catalog_warnings(stopped) == []
