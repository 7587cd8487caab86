"""Test that a site can run the drills and the benchmark on its own servers."""

import json
import re

import pytest

from citadelle.base.workspace import SITE
from tests.machines._cluster import ensure_primary, invoke, problems


def dated_report(said):
    """Return the dated report that a command names."""
    (stem,) = re.findall(r"reports/\S+-\d{8}T\d{6}Z", said)
    return json.loads((SITE / f"{stem}.json").read_text())


@pytest.mark.parametrize("task", ["drill.node", "drill.remote", "drill.site"])
def test_drill_needs_confirmation_and_the_cluster_survives_it(cluster, task):
    invoke(cluster, task, stdin="non\n", code=2)

    assert dated_report(invoke(cluster, task, stdin=f"{cluster.name}\n"))["survived"]
    assert problems(cluster) is None


def test_bench(cluster):
    """The benchmark runs on the primary's server, which here is not the tools' usual one."""
    ensure_primary(cluster, "pg2")
    invoke(cluster, "bench", stdin="non\n", code=2)

    said = invoke(cluster, "bench", "--yes", "--clients=4", "--seconds=1", "--rounds=1")

    assert dated_report(said)["pooler"]
