"""Who is on duty in a house, while the wire is watched: a mail relay, and a webhook.

They listen where the collector of logs does (:mod:`citadelle.lab.wire.collector`), and show a
certificate of the same authority.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path

from citadelle.clients import engine
from citadelle.clients.confined import Confined, Volume, labels
from citadelle.deploy import images
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import TOOLS

SCRIPT = Path(__file__).with_name("_servers.py")
# Below 1024, and the files of another account.
RIGHTS = ("NET_BIND_SERVICE", "DAC_READ_SEARCH")


def variables(address: str) -> dict[str, str]:
    """Return what .env says of them when they are at an address."""
    name = env.defaults()["SYSLOG_NAME"]
    return {
        "ALERT_MAIL_ADDRESS": address,
        # Where TLS begins with the first byte.
        "ALERT_MAIL_PORT": env.defaults()["ALERT_MAIL_PORT"],
        "ALERT_MAIL_NAME": name,
        "ALERT_MAIL_USER": "citadelle",
        "ALERT_MAIL_PASSWORD": env.draw(),
        "ALERT_MAIL_FROM": "citadelle@hopital.invalid",
        "ALERT_MAIL_TO": "astreinte@hopital.invalid,dba@hopital.invalid",
        "ALERT_WEBHOOK_ADDRESS": address,
        "ALERT_WEBHOOK_NAME": name,
        "ALERT_WEBHOOK_PATH": "/astreinte",
        "ALERT_WEBHOOK_TOKEN": env.draw(),
    }


@contextlib.contextmanager
def listening(cluster: Cluster) -> Iterator[None]:
    """Receive alerts for as long as the body runs."""
    s = cluster.settings
    files = Volume(f"{cluster.name}_conf-{TOOLS}", "/etc/citadelle", read_only=True)
    image = images.name(cluster.topology, TOOLS)
    house = Confined(
        image, "host", 0, RIGHTS, name=_name(cluster), labels=labels(cluster), mounts=[files]
    )
    ports = (str(s.alert_mail_port), str(s.alert_webhook_port))
    house.spawn("/usr/bin/python3", "-uc", SCRIPT.read_text(), s.alert_mail_address, *ports)
    try:
        yield
    finally:
        engine.containers.remove(_name(cluster))


def received(cluster: Cluster) -> str:
    """Return all that has arrived so far, and by whom it was sent."""
    return engine.logs(_name(cluster))


def _name(cluster: Cluster) -> str:
    return cluster.topology.container("astreinte")
