"""Fixtures shared by all cluster tests, built on the topology of the cluster under test.

Unit tests use none of this. ``CITADELLE_HOME`` names the cluster (see citadelle/base/workspace.py).
"""

from __future__ import annotations

import functools
import os
import time
from collections.abc import Generator

import pluggy
import pytest
import testinfra
from testinfra.host import Host

from citadelle.base import environment
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import DISPOSABLE_VARIABLE, Home
from citadelle.base.workspace import home as current_home
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file
from citadelle.model.parsing import passwords
from citadelle.model.topology import Topology


@functools.cache
def _secrets() -> dict[str, str]:
    """Map each secret of the cluster to its variable's name, or return {} without a ``.env``."""
    try:
        found = env_file.load(current_home().env_file).secrets()
    except CitadelleError:
        return {}
    return {
        form: name for name, one in found.items() for form in passwords.escaped_forms(one.reveal())
    }


def pytest_configure() -> None:
    """Keep the shell's PGHOSTADDR or PGSERVICE from leading a test to another server."""
    environment.prepare()


def pytest_itemcollected(item: pytest.Item) -> None:
    """Keep the tests marked ``disposable``, and their fixtures, off the operator's cluster."""
    if item.get_closest_marker("disposable") and os.environ.get(DISPOSABLE_VARIABLE) != "1":
        reason = "demande un cluster jetable, que « nox -s verify -- ÉTAPE » démarre"
        item.add_marker(pytest.mark.skip(reason=reason))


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
def cluster(home: Home) -> Cluster:
    """The cluster under test. The session stops with a message if it is not running."""
    try:
        found = Cluster.load(home)
        containers.require_running(found)
    except CitadelleError as error:
        pytest.exit(str(error), returncode=2)
    return found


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


class Containers:
    """Testinfra hosts, by the name that the topology gives a container."""

    def __init__(self, topology: Topology) -> None:
        self.topology = topology

    def __call__(self, name: str, account: int | None = None) -> Host:
        """Return the container ``name`` (``etcd1``, ``pg1-gw``, ...) as a testinfra host.

        Commands run as the image's default account, unless another is given.
        """
        who = "" if account is None else f"{account}@"
        return testinfra.get_host(f"docker://{who}{self.topology.container(name)}")


@pytest.fixture(scope="session")
def container(topology: Topology) -> Containers:
    """Give access to the inside of each container."""
    return Containers(topology)
