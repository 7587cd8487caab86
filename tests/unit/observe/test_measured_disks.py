"""Test the warnings about the disks that only Prometheus measures."""

from unittest.mock import Mock

from citadelle.base.errors import CitadelleError
from citadelle.clients.prometheus import Prometheus
from citadelle.observe import disks


def test_monitoring_that_runs_without_answering_draws_a_warning(certified_cluster, monkeypatch):
    monkeypatch.setattr(Prometheus, "query", Mock(side_effect=CitadelleError("watch1 répond 503")))

    (warning,) = disks.measured_warnings(certified_cluster, ["watch1"])

    assert "n'a pas pu être vérifiée : watch1" in warning


def test_stopped_monitoring_draws_none(certified_cluster):
    """`status` already reports its container."""
    assert disks.measured_warnings(certified_cluster, []) == []
