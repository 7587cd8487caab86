"""Stand in for a site's log collector, mail relay and alert webhook during a capture.

The collector is Debian's rsyslog with the recommended configuration. All three listen on the
host's address in the ``out`` network, so the cluster sees them as an external machine, and their
certificates come from the same authority.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined, Tmpfs, Volume, labels
from citadelle.deploy import images
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import TOOLS, UID, Role

ALERT_SERVERS_SCRIPT = Path(__file__).with_name("_servers.py")
# The alert servers bind ports below 1024 and read files that belong to another user.
ALERT_SERVERS_CAPABILITIES = ("NET_BIND_SERVICE", "DAC_READ_SEARCH")

LOG = "/var/log/citadelle"
COLLECTOR_CONFIGURATION = "/etc/citadelle/collector.conf"
# A log line is sent within a second; after a failure, the log shipper retries every five seconds.
RECEIVED_SECONDS = 60.0


def alert_variables(address: str) -> dict[str, str]:
    """Return the .env variables that send alerts to the servers at this address."""
    name = env.defaults()["SYSLOG_NAME"]
    return {
        "ALERT_MAIL_ADDRESS": address,
        # The default port uses implicit TLS.
        "ALERT_MAIL_PORT": env.defaults()["ALERT_MAIL_PORT"],
        "ALERT_MAIL_NAME": name,
        "ALERT_MAIL_USER": "citadelle",
        "ALERT_MAIL_PASSWORD": env.generate_secret(),
        "ALERT_MAIL_FROM": "citadelle@hopital.invalid",
        "ALERT_MAIL_TO": "astreinte@hopital.invalid,dba@hopital.invalid",
        "ALERT_WEBHOOK_ADDRESS": address,
        "ALERT_WEBHOOK_NAME": name,
        "ALERT_WEBHOOK_PATH": "/astreinte",
        "ALERT_WEBHOOK_TOKEN": env.generate_secret(),
    }


@contextlib.contextmanager
def alert_servers(cluster: Cluster) -> Iterator[None]:
    """Run the mail relay and the webhook for the duration of the ``with`` block."""
    s = cluster.settings
    files = Volume(f"{cluster.name}_conf-{TOOLS}", "/etc/citadelle", read_only=True)
    image = images.name(cluster.topology, TOOLS)
    servers = Confined(
        image,
        "host",
        0,
        ALERT_SERVERS_CAPABILITIES,
        name=_alerts_container(cluster),
        labels=labels(cluster),
        mounts=[files],
    )
    ports = (str(s.alert_mail_port), str(s.alert_webhook_port))
    servers.spawn(
        "/usr/bin/python3", "-uc", ALERT_SERVERS_SCRIPT.read_text(), s.alert_mail_address, *ports
    )
    try:
        yield
    finally:
        engine.containers.remove(_alerts_container(cluster))


def received_alerts(cluster: Cluster) -> str:
    """Return the alerts received so far, with the accounts that sent them."""
    return engine.logs(_alerts_container(cluster))


def _alerts_container(cluster: Cluster) -> str:
    return cluster.topology.container("astreinte")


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
