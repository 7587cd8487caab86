"""Stand in for a site's log collector during a capture, with Debian's rsyslog."""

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
COLLECTOR_CONFIGURATION = "/etc/citadelle/collector.conf"
# A log line is sent within a second; after a failure, the log shipper retries every five seconds.
RECEIVED_SECONDS = 60.0


@contextlib.contextmanager
def log_collector(cluster: Cluster) -> Iterator[None]:
    """Run the log collector for the duration of the ``with`` block."""
    files = Volume(f"{cluster.name}_conf-{TOOLS}", "/etc/citadelle", read_only=True)
    rsyslog = Confined(
        images.name(cluster.topology, TOOLS),
        network="host",
        name=_collector_container(cluster),
        labels=labels(cluster),
        mounts=[files, Tmpfs(LOG, UID[Role.TOOLS])],
    )
    rsyslog.spawn("rsyslogd", "-n", "-i", "NONE", "-f", COLLECTOR_CONFIGURATION)
    try:
        yield
    finally:
        engine.containers.remove(_collector_container(cluster))


def received_logs(cluster: Cluster) -> str:
    """Return the log lines received so far."""
    return engine.execute(
        _collector_container(cluster), "find", LOG, "-name", "*.json", "-exec", "cat", "{}", "+"
    )


def wait_for_log(cluster: Cluster, text: str) -> None:
    """Wait until the collector has received this text; raise CitadelleError on timeout."""

    def missing() -> str | None:
        return None if text in received_logs(cluster) else "pas reçu"

    wait_until(missing, "Journal chez le collecteur", RECEIVED_SECONDS, "Voir « invoke logs ».")


def _collector_container(cluster: Cluster) -> str:
    return cluster.topology.container("collecteur")
