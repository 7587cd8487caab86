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

# A table whose every use is traced, as .env says before the application has made it.
PATIENTS = "public.patients"


@pytest.fixture(scope="session")
def watched() -> Iterator[tuple[Cluster, Result]]:
    """Bring the copy up and judge its wire, for the first test that needs it and all after it."""
    audited = f"{TABLE},{PATIENTS}"
    # A flood reaches the first bound within seconds, a silent session the second in two minutes:
    # the queries of test_greed.py may be silent for one.
    small = {"LOG_MAX_MB": "200", "HAPROXY_IDLE_MINUTES": "2"}
    cluster = prove.prepare("security", TRACE_READS=audited, TRACE_WRITES=audited, **small)
    try:
        yield cluster, prove.run(cluster, REPORTS)
    finally:
        sandbox.remove(cluster.home)


@pytest.fixture(scope="session")
def copy(watched: tuple[Cluster, Result]) -> Cluster:
    """A cluster of its own."""
    return watched[0]


@pytest.fixture(scope="session")
def wire(watched: tuple[Cluster, Result]) -> Result:
    """What was seen on the copy's networks from the first packet on."""
    return watched[1]


@pytest.fixture(scope="module")
def audited(cluster: Cluster) -> Cluster:
    """The running cluster as the audit sees it, each question put once for all of a module."""
    return fresh(cluster)
