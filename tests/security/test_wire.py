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
    """No stream outside the table, nothing in clear, no canary, no packet that leaves."""
    assert wire.problems == ()


@pytest.mark.parametrize("flow", OBSERVED_FLOWS, ids=_label)
def test_flow_is_exercised_and_encrypted(wire: Result, flow: Flow) -> None:
    """The scenario spoke over every row of the table, and no stream of it is at fault."""
    (row,) = [row for row in wire.rows if row.flow == flow]

    assert row.exercised
    assert row.faulty == 0


def test_tls_is_1_3_everywhere(wire: Result) -> None:
    """No component needs an exception."""
    assert set(wire.sessions) == {"TLS 1.3"}


@pytest.mark.parametrize("network", NETWORKS)
def test_detector_sees_its_witness(wire: Result, network: str) -> None:
    """Positive control: a clear-text exchange on purpose is found with all its faults."""
    assert wire.witnessed[network] > 0


def test_every_stream_was_seen_whole(wire: Result) -> None:
    """The capture began before the cluster: nothing was open already."""
    assert [row.flow for row in wire.rows if row.late] == []


def test_reports_hold_no_secret(copy: Cluster) -> None:
    """The proof may be handed to an auditor."""
    secrets = [secret.reveal() for secret in copy.settings.secrets().values()]
    for name in ("wire.json", "wire.html"):
        text = (REPORTS / name).read_text(encoding="utf-8")
        assert sum(secret in text for secret in secrets) == 0
    assert json.loads((REPORTS / "wire.json").read_text())["proven"] is True
