"""Test that a slow destination gets the whole output of a container."""

import pytest

from tests.probes import slow_reader
from tests.target import PG


@pytest.mark.ci
@pytest.mark.disposable(reason="It starts dozens of processes beside PostgreSQL.")
def test_slow_reader_gets_every_byte(cluster):
    assert slow_reader.missing_bytes(cluster, PG[0]) == []
