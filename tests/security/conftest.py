"""A copy of the cluster, with captured traffic, that these tests may flood, change and break."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from citadelle.audit.reads import fresh
from citadelle.base.pages import REPORTS
from citadelle.lab import sandbox
from citadelle.lab.wire import prove
from citadelle.lab.wire.analysis import Result
from citadelle.lab.wire.scenario import TABLE
from citadelle.model.cluster import Cluster

# .env asks for every use of this table to be audited, before the application has created it.
PATIENTS = "public.patients"


@pytest.fixture(scope="session")
def watched() -> Iterator[tuple[Cluster, Result]]:
    """Start the copy once for the session, and capture and check its traffic."""
    audited = f"{TABLE},{PATIENTS}"
    # These limits are small enough to reach in a test. The idle limit is two minutes because the
    # queries of test_greed.py may be silent for one.
    small = {"LOG_MAX_MB": "200", "HAPROXY_IDLE_MINUTES": "2"}
    cluster = prove.prepare("security", TRACE_READS=audited, TRACE_WRITES=audited, **small)
    try:
        yield cluster, prove.run(cluster, REPORTS)
    finally:
        sandbox.remove(cluster.home)


@pytest.fixture(scope="session")
def copy(watched: tuple[Cluster, Result]) -> Cluster:
    """The dedicated cluster that these tests may break."""
    return watched[0]


@pytest.fixture(scope="session")
def wire(watched: tuple[Cluster, Result]) -> Result:
    """The analysis of the copy's traffic, captured from its first packet."""
    return watched[1]


@pytest.fixture(scope="module")
def audited(cluster: Cluster) -> Cluster:
    """The running cluster, with the audit's inspections cached for one module."""
    return fresh(cluster)
