"""Test that the traffic between components is encrypted from the cluster's first packet on.

The capture, the scenario and the verdict are those of `invoke prove.wire` (citadelle/lab/wire).
"""

from __future__ import annotations

import json

import pytest

from citadelle.base.pages import REPORTS
from citadelle.lab.wire.analysis import OBSERVED_FLOWS, Result
from citadelle.model.cluster import Cluster
from citadelle.model.network.flows import Flow
from citadelle.model.topology import NETWORKS

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]


def _label(flow: Flow) -> str:
    return f"{flow.source}-{flow.target}-{flow.port}"


def test_wire_shows_nothing_wrong(wire: Result) -> None:
    """The capture has no unlisted stream, clear text, canary or packet to the outside."""
    assert wire.problems == ()


@pytest.mark.parametrize("flow", OBSERVED_FLOWS, ids=_label)
def test_flow_is_exercised_and_encrypted(wire: Result, flow: Flow) -> None:
    """The scenario must use every flow of the table, or an unencrypted one could go unseen."""
    (row,) = [row for row in wire.rows if row.flow == flow]

    assert row.exercised
    assert row.faulty == 0


def test_tls_is_1_3_everywhere(wire: Result) -> None:
    assert set(wire.sessions) == {"TLS 1.3"}


@pytest.mark.parametrize("network", NETWORKS)
def test_detector_sees_its_witness(wire: Result, network: str) -> None:
    """This is the positive control: a deliberate clear-text exchange must be detected."""
    assert wire.witnessed[network] > 0


def test_every_stream_was_seen_whole(wire: Result) -> None:
    """The capture starts before the cluster, so no connection can already be open."""
    assert [row.flow for row in wire.rows if row.late] == []


def test_reports_hold_no_secret(copy: Cluster) -> None:
    """The reports may be given to an auditor."""
    secrets = [secret.reveal() for secret in copy.settings.secrets().values()]
    for name in ("wire.json", "wire.html"):
        text = (REPORTS / name).read_text(encoding="utf-8")
        assert sum(secret in text for secret in secrets) == 0
    assert json.loads((REPORTS / "wire.json").read_text())["proven"] is True
