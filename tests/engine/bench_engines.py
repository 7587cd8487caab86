"""Benchmark Podman against Docker, in turn, on one server each.

It prints ratios and asserts no timing: pytest -s tests/engine/bench_engines.py
"""

import json
from statistics import median
from timeit import repeat

from tests.engine import _bundles
from tests.engine._bundles import TARGET, invoke
from tests.machines._server import DOCKER_DAEMON

FAILOVERS, LOOKS = 3, 7


def measured(server):
    """Return the median seconds of `status`, and of the write gap when the primary is killed."""
    invoke(server, "certs", "up")
    status = f"cd {TARGET}; .venv/bin/python -m citadelle.commands status"
    looks = repeat(lambda: server.sh(status), number=1, repeat=LOOKS)
    killing = ("chaos.run", "--fault=pod-tue", f"--runs={FAILOVERS}", "--yes")
    print(server.run(f"{TARGET}/bootstrap", "invoke", *killing).stdout)  # may miss a target
    (fault,) = json.loads(server.sh(f"cat {TARGET}/reports/chaos.json"))["faults"]
    assert (fault["runs"], fault["lost"], fault["phantom"], fault["dual"]) == (FAILOVERS, 0, 0, 0)
    return {"status": median(looks), "failover": fault["gap"]}


def test_ratios(sender, bundle):
    """Both engines run on the same system, with the same bundle."""
    with _bundles.server(sender, bundle, DOCKER_DAEMON) as server:
        podman = measured(server)
    with _bundles.server(sender, bundle) as server:
        docker = measured(server)
    for name, seconds in podman.items():
        ratio = seconds / docker[name]
        print(f"{name}: Podman {seconds:.2f} s, Docker {docker[name]:.2f} s, ratio {ratio:.2f}")
