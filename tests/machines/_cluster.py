"""What the tests of a cluster on several machines share."""

from __future__ import annotations

from citadelle.base.progress import wait_until
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.observe import status
from tests import operator

# Named deadlines, in seconds, for two cores that play four machines: images to build and to send.
UP_SECONDS = 600
BACK_SECONDS = 120
# Before a fault.
STEADY_SECONDS = 4
# The fourth machine: it has the images from the start.
RESERVE = "  srv4: {{ssh: srv4, address: 198.18.0.14, datacenter: dc1, nodes: {}}}\n"


def invoke(cluster: Cluster, *task: str, code: int = 0) -> str:
    """Run an operator's command that may take long; return what it says."""
    done = operator.invoke(cluster.home, *task, seconds=UP_SECONDS)
    print(done.stdout, done.stderr)
    assert done.returncode == code, done.stderr
    return done.stdout + done.stderr


def problems(cluster: Cluster) -> str | None:
    """Return what keeps the cluster from being healthy, if anything does."""
    return "; ".join(status.observe(cluster).problems()) or None


def primary(cluster: Cluster, name: str) -> None:
    """Wait until the cluster is healthy, and make this node its primary."""
    wait_until(lambda: problems(cluster), "Un cluster sain", BACK_SECONDS)
    if Patroni(cluster).leader() != name:
        invoke(cluster, "switchover", "--to", name)


def described(cluster: Cluster, text: str) -> Cluster:
    """Return the cluster after a change of machines.yml."""
    cluster.home.machines.write_text(text)
    return Cluster.load(cluster.home)
