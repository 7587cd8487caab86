"""A dedicated cluster with docs/exemples/databases.yml, and the installed applications."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace

import pytest

from citadelle.base.workspace import ROOT
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests.applications import _image, _server
from tests.applications._applications import ALL, Application, Login
from tests.applications._operator import succeed
from tests.arena import raised


@pytest.fixture(scope="session")
def arena() -> Iterator[Cluster]:
    """A cluster that is started first, and then given the example databases.yml."""
    sandbox.home("applications").databases.unlink(missing_ok=True)
    with raised("applications", PG_EXTENSIONS="postgis-3") as cluster:
        shutil.copy(ROOT / "docs" / "exemples" / "databases.yml", cluster.home.databases)
        succeed(cluster, "up")
        yield Cluster.load(cluster.home)


@pytest.fixture(scope="session")
def installed(arena: Cluster) -> Iterator[dict[str, Future[Application]]]:
    """A future for each application, whose result raises if the installation failed."""
    image, ca = _image.ensure(arena.settings), arena.home.pki / "server" / "ca.crt"
    logins = {one: Login.read(succeed(arena, "db.password", one.name)) for one in ALL}
    with _server.running(f"{arena.name}-applications", image, ca) as server:

        def install(kind: type[Application]) -> Application:
            application = kind(server)
            # The plain database name selects the pool mode that databases.yml declares.
            application.install(replace(logins[kind], database=kind.name))
            return application

        with ThreadPoolExecutor(len(ALL)) as pool:
            found = {kind.name: pool.submit(install, kind) for kind in ALL}
        yield found
