"""Test how docs/exemples/reprise.py retries a transaction whose connection was lost."""

from __future__ import annotations

import importlib.util
import uuid
from collections.abc import Iterator
from functools import partial
from types import ModuleType
from typing import Any

import psycopg
import pytest

from citadelle.base.workspace import ROOT
from citadelle.clients import connect
from citadelle.model.cluster import Cluster
from tests.probes import application

pytestmark = pytest.mark.essential

TABLE = f"throwaway_{uuid.uuid4().hex}"
END = "SELECT pg_terminate_backend(pg_backend_pid())"


@pytest.fixture(scope="module")
def example() -> ModuleType:
    """The example, imported as a module."""
    spec = importlib.util.spec_from_file_location("reprise", ROOT / "docs/exemples/reprise.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


@pytest.fixture
def bills(cluster: Cluster) -> Iterator[psycopg.Connection[Any]]:
    """A connection, and a test table whose unique column prevents duplicates."""
    with connect.connection(cluster, application.service(cluster)) as connection:
        connection.execute(f"CREATE TABLE {TABLE} (operation int UNIQUE)")
        yield connection
        connection.execute(f"DROP TABLE {TABLE}")


@pytest.mark.parametrize("committed", [False, True])
@pytest.mark.parametrize("pooled", [False, True])
def test_lost_transaction_counts_once(
    cluster: Cluster,
    example: ModuleType,
    bills: psycopg.Connection[Any],
    *,
    pooled: bool,
    committed: bool,
) -> None:
    """The connection is lost either before the commit or just after it."""
    tries = []

    def bill(connection: psycopg.Connection[Any]) -> int:
        tries.append(1)
        connection.execute(f"INSERT INTO {TABLE} VALUES (1) ON CONFLICT DO NOTHING")  # noqa: S608  # a name of ours
        if len(tries) == 1:
            if committed:
                connection.commit()
            connection.execute(END)
        return len(tries)

    service = "pooled" if pooled else application.service(cluster)
    enter = partial(psycopg.connect, **connect.parameters(cluster, service))
    assert example.replay(enter, bill) == 2  # the first attempt is lost
    assert bills.execute(f"SELECT count(*) FROM {TABLE}").fetchone() == (1,)  # noqa: S608  # a name of ours


def test_error_of_the_work_itself_is_raised(cluster: Cluster, example: ModuleType) -> None:
    """Retrying a syntax error would not help."""
    enter = partial(psycopg.connect, **connect.parameters(cluster, application.service(cluster)))
    with pytest.raises(psycopg.errors.SyntaxError):
        example.replay(enter, lambda connection: connection.execute("SELEC 1"))
