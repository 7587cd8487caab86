"""A house's collector of logs while the wire is watched: Debian's rsyslog, set up as we advise.

It listens on the machine's own address of the network that leads out: to the cluster, a machine
like any other.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.clients.confined import Confined, Tmpfs, Volume, labels
from citadelle.deploy import images
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import TOOLS, UID, Role

LOG = "/var/log/citadelle"
CONFIGURATION = "/etc/citadelle/collector.conf"
# A line is sent within a second; after a failure, its keeper tries again every five seconds.
RECEIVED_SECONDS = 60.0


@contextlib.contextmanager
def listening(cluster: Cluster) -> Iterator[None]:
    """Receive what the nodes send, for as long as the body runs."""
    files = Volume(f"{cluster.name}_conf-{TOOLS}", "/etc/citadelle", read_only=True)
    house = Confined(
        images.name(cluster.topology, TOOLS),
        network="host",
        name=_name(cluster),
        labels=labels(cluster),
        mounts=[files, Tmpfs(LOG, UID[Role.TOOLS])],
    )
    house.spawn("rsyslogd", "-n", "-i", "NONE", "-f", CONFIGURATION)
    try:
        yield
    finally:
        engine.containers.remove(_name(cluster))


def received(cluster: Cluster) -> str:
    """Return all that has arrived so far."""
    return engine.execute(_name(cluster), "find", LOG, "-name", "*.json", "-exec", "cat", "{}", "+")


def wait(cluster: Cluster, words: str) -> None:
    """Wait until a line with these words is there; CitadelleError when it does not come."""

    def missing() -> str | None:
        return None if words in received(cluster) else "pas reçu"

    wait_until(missing, "Journal chez le collecteur", RECEIVED_SECONDS, "Voir « invoke logs ».")


def _name(cluster: Cluster) -> str:
    return cluster.topology.container("collecteur")
