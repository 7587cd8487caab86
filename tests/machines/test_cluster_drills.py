"""Test that a site can run the drills and the benchmark on its own servers."""

import json
import re

import pytest

from citadelle.base.workspace import SITE
from tests.machines._cluster import invoke, primary, problems


def dated(said):
    """Return the dated report that a command names."""
    (stem,) = re.findall(r"reports/\S+-\d{8}T\d{6}Z", said)
    return json.loads((SITE / f"{stem}.json").read_text())


@pytest.mark.parametrize("task", ["drill.node", "drill.remote", "drill.site"])
def test_drill(cluster, task):
    """Only once it is confirmed."""
    invoke(cluster, task, stdin="non\n", code=2)

    assert dated(invoke(cluster, task, stdin=f"{cluster.name}\n"))["survived"]
    assert problems(cluster) is None


def test_bench(cluster):
    """From the primary's server, which is not where the tools usually run."""
    primary(cluster, "pg2")
    invoke(cluster, "bench", stdin="non\n", code=2)

    said = invoke(cluster, "bench", "--yes", "--clients=4", "--seconds=1", "--rounds=1")

    assert dated(said)["pooler"]
