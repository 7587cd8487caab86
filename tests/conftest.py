"""Fixtures shared by all cluster tests, built on the topology of the cluster under test.

Unit tests use none of this. ``CITADELLE_HOME`` names the cluster (see citadelle/base/workspace.py).
"""

from __future__ import annotations

import functools
import os
import time
from collections.abc import Generator, Iterator
from unittest import mock

import pluggy
import pytest

from citadelle.base import environment
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import DISPOSABLE_VARIABLE, Home
from citadelle.base.workspace import home as current_home
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab.verify import own_cluster
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file, migration
from citadelle.model.parsing import passwords
from citadelle.model.topology import Topology
from tests.probes.containers import Containers

LEFT_TO_A_SANDBOX = pytest.StashKey[int]()


@functools.cache
def _secrets() -> dict[str, str]:
    """Map each secret of the cluster to its variable's name, or return {} without a ``.env``."""
    try:
        values = migration.read(current_home()).values
        found = env_file.parse(env_file.with_defaults(values)).secrets()
    except CitadelleError:
        return {}
    return {
        form: name for name, one in found.items() for form in passwords.escaped_forms(one.reveal())
    }


def pytest_configure() -> None:
    """Keep the shell's PGHOSTADDR or PGSERVICE from leading a test to another server."""
    environment.prepare()


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep the tests marked ``disposable``, and their fixtures, off the operator's cluster.

    Those marked ``own_cluster`` run before their stage's cluster starts, because two clusters on
    two cores are slow enough to fail over.
    """
    items.sort(key=lambda item: not item.get_closest_marker("own_cluster"))
    if os.environ.get(DISPOSABLE_VARIABLE) != "1":
        marked = [item for item in items if item.get_closest_marker("disposable")]
        items[:] = [item for item in items if not item.get_closest_marker("disposable")]
        config.hook.pytest_deselected(items=marked)
        config.stash[LEFT_TO_A_SANDBOX] = len(marked)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Count those tests apart from the skipped ones, which do not apply to the cluster."""
    if count := terminalreporter.config.stash.get(LEFT_TO_A_SANDBOX, 0):
        terminalreporter.write_line(
            f"Tests qui demandent un cluster jetable : {count}. « nox -s verify -- ÉTAPE » en "
            "démarre un, et les y joue."
        )


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport() -> Generator[None, pluggy.Result[pytest.TestReport], None]:
    """Keep secrets out of what a failure shows, on the screen and in reports."""
    report = (yield).get_result()
    if not report.failed or report.longrepr is None:
        return
    shown = masked = str(report.longrepr)
    for value, name in _secrets().items():
        masked = masked.replace(value, f"[{name}]")
    if masked != shown:
        report.longrepr = masked


@pytest.fixture(scope="session")
def home() -> Home:
    """The files of the cluster under test."""
    return current_home()


@pytest.fixture(scope="session")
def cluster(home: Home) -> Iterator[Cluster]:
    """The cluster under test. The session stops with the cause if it is not sound."""
    try:
        found = own_cluster.load_sound(home)
    except CitadelleError as error:
        pytest.exit(str(error), returncode=2)
    with own_cluster.secrets_opened(home) as variables, mock.patch.dict(os.environ, variables):
        yield found


@pytest.fixture(scope="session")
def topology(cluster: Cluster) -> Topology:
    """The machines and networks of the cluster under test."""
    return cluster.topology


@pytest.fixture
def leader(cluster: Cluster) -> str:
    """The name of the primary at this moment."""
    name = Patroni(cluster).leader()
    assert name is not None
    return name


@pytest.fixture(scope="session")
def needs_forgotten(cluster: Cluster) -> Generator[None, None, None]:
    """Keep the session state that tests make on purpose out of `doctor` and the live page."""
    start = time.monotonic()
    yield
    for node in cluster.pg:
        order = f"SET citadelle.forget_needs = {time.monotonic() - start + 2:.0f};"
        postgres.run_sql(cluster.topology, node, order)


@pytest.fixture(scope="session")
def container(topology: Topology) -> Containers:
    """Give access to the inside of each container."""
    return Containers(topology)
