"""Test that the audit detects damage to the operator's certificates."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from citadelle.audit.controls import certificates
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from tests.unit import factory
from tests.unit.pki_home import copy, copy_pair


def failing(home: Home, **variables: str) -> set[str]:
    """Return the controls that fail on a home."""
    cluster = factory.cluster(home, **variables)
    return {c.identifier for c in certificates.CONTROLS if not c.check(cluster).ok}


@pytest.fixture
def home(certified_cluster: Cluster, tmp_path: Path) -> Home:
    """Return a copy of a valid home, which the test may damage."""
    shutil.copytree(certified_cluster.home.path, tmp_path / "home")
    return Home(tmp_path / "home")


def test_good_home_passes(certified_cluster: Cluster) -> None:
    assert failing(certified_cluster.home) == set()


@pytest.mark.parametrize(
    ("spoil", "control"),
    [
        (lambda home: copy_pair(home, "rest/operator", "rest/pg1"), "CE-01"),
        (lambda home: (home.pki / "server" / "pg1.key").chmod(0o644), "CE-04"),
        (lambda home: (home.pki / "server").chmod(0o755), "CE-04"),
        (lambda home: copy_pair(home, "rest/ca", "tunnel/ca"), "CE-05"),
        (lambda home: copy(home, "rest/pg1.crt", "tunnel/pg1.crt"), "CE-06"),
        (lambda home: copy_pair(home, "rest/operator", "dcs-client/operator"), "CE-07"),
    ],
)
def test_spoiled_home_is_seen(home: Home, spoil: Callable[[Home], None], control: str) -> None:
    spoil(home)
    assert control in failing(home)


def test_longer_validity_than_asked_is_seen(certified_cluster: Cluster) -> None:
    """CERT_DAYS was lowered, but the certificates were not renewed."""
    assert failing(certified_cluster.home, CERT_DAYS="10", CERT_RENEW_DAYS="3") == {"CE-03"}
