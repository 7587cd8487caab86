"""Test the warnings about the disks that only Prometheus measures."""

from unittest.mock import Mock

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients.prometheus import Prometheus
from citadelle.model.finding import Code, Severity
from citadelle.observe import measured_disks


def test_monitoring_that_runs_without_answering_draws_a_warning(certified_cluster, monkeypatch):
    monkeypatch.setattr(Prometheus, "query", Mock(side_effect=CitadelleError("watch1 répond 503")))

    (warning,) = measured_disks.findings(certified_cluster, ["watch1"])

    assert "n'a pas pu être vérifiée : watch1" in warning.text


def test_stopped_monitoring_draws_none(certified_cluster):
    """`status` already reports its container."""
    assert measured_disks.findings(certified_cluster, []) == []


@pytest.mark.parametrize(
    ("node", "free", "days", "expected"),
    [
        ("backup1", 11, 61, []),
        ("backup1", 11, 40, [(Code.FILLING_DISK, Severity.NOTICE)]),
        ("pg1", 11, 9.5, [(Code.FILLING_DISK, Severity.WARNING)]),
        ("backup1", 9, 61, [(Code.DISK_SPACE, Severity.WARNING)]),
        ("etcd3", 0, 61, [(Code.DISK_SPACE, Severity.WARNING)]),
        # Its own monitor reports it.
        ("pg1", 9, 61, []),
    ],
)
def test_disk_is_judged_on_its_free_space_and_its_forecast(
    certified_cluster, monkeypatch, node, free, days, expected
):
    labels = {"instance": node, "job": "machine", "mountpoint": "/data"}
    values = zip(measured_disks.SERIES, (100, free, 1, days), strict=True)
    samples = [labels | {"__name__": name, "value": value} for name, value in values]
    monkeypatch.setattr(Prometheus, "query", lambda *_: samples)

    found = measured_disks.findings(certified_cluster, ["watch1"])

    assert [(one.code, one.severity) for one in found] == expected
