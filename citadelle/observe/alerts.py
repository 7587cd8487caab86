"""Send a test alert, manage Alertmanager's silences, and export the alerts as Nagios checks."""

from __future__ import annotations

import json
from datetime import datetime
from zoneinfo import ZoneInfo

import yaml

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine
from citadelle.clients.prometheus import Prometheus
from citadelle.deploy import render
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import Role
from citadelle.observe.operations.maintenance_state import nodes_of

# This maps Alertmanager's name for each notification channel to its French name.
CHANNELS = {"email": "courriel", "webhook": "webhook"}
# Alertmanager groups alerts for 5 s and is scraped every 5 s; an unresponsive server takes longer.
SENT_SECONDS = 60.0
# `machines.resume` expires the silences that have this author.
MAINTENANCE = "machines.drain"


def send_test(cluster: Cluster) -> dict[str, bool]:
    """Send a test alert, and return for each channel whether its server accepted it.

    Raises:
        CitadelleError: when .env configures no recipient, or nothing was sent in time.
    """
    s = cluster.settings
    addresses = {"email": s.alert_mail_address, "webhook": s.alert_webhook_address}
    channels = [channel for channel, address in addresses.items() if address]
    require_monitoring(cluster)
    if not channels:
        raise CitadelleError(
            "Personne ne reçoit les alertes : ALERT_MAIL_ADDRESS et ALERT_WEBHOOK_ADDRESS sont "
            "vides dans .env (docs/supervision.md)."
        )
    prometheus = Prometheus(cluster)
    before, failed = _counts(prometheus, "requests"), _counts(prometheus, "requests_failed")
    # The name must be new: a repeated alert would only be sent as a reminder, hours later.
    name = f"Essai de {datetime.now(ZoneInfo(s.time_zone)):%H:%M:%S}"
    words = "Essai, à la demande de l'exploitant"
    notes = (f"--annotation=resume={words}.", "--annotation=action=rien.")
    _amtool(cluster, "alert", "add", *notes, f"alertname={name}", "gravite=attention")

    def waiting() -> str | None:
        now = _counts(prometheus, "requests")
        return (
            ", ".join(CHANNELS[channel] for channel in channels if now[channel] <= before[channel])
            or None
        )

    wait_until(waiting, "Envoi", SENT_SECONDS, "« invoke logs --node watch1-alerts » dit pourquoi.")
    now = _counts(prometheus, "requests_failed")
    return {CHANNELS[channel]: now[channel] <= failed[channel] for channel in channels}


def silence(cluster: Cluster, alert: str, hours: int, why: str) -> None:
    """Silence an alert's notifications for some hours; the monitoring page still shows it."""
    require_monitoring(cluster)
    known = names(cluster)
    if alert not in known:
        raise CitadelleError(f"Alerte inconnue : {alert} (connues : {', '.join(known)}).")
    if hours < 1:
        raise CitadelleError("Au moins une heure de silence.")
    duration = (f"--duration={hours}h", f"--comment={why}", "--author=exploitant")
    _amtool(cluster, "silence", "add", *duration, f"alertname={alert}")


def silence_machine(cluster: Cluster, machine: str, minutes: int) -> None:
    """Replace the silence on a machine's alerts by a new one; zero minutes only ends it."""
    topology = cluster.topology
    nodes = nodes_of(topology, machine)
    if not topology.watch or topology.watch[0] in nodes:
        return
    known = json.loads(_amtool(cluster, "--output=json", "silence", "query")) or []
    if old := [one["id"] for one in known if one["createdBy"] == MAINTENANCE]:
        _amtool(cluster, "silence", "expire", *old)
    elsewhere = {topology.datacenter(node) for node in topology.nodes if node not in nodes}
    sites = {*map(topology.datacenter, nodes)} - elsewhere
    matchers = [f'instance=~"{"|".join(nodes)}"', *(f'datacentre="{site}"' for site in sites)]
    why = (
        f"--duration={minutes}m",
        f"--comment=maintenance de {machine}",
        f"--author={MAINTENANCE}",
    )
    for matcher in matchers if minutes and nodes else ():
        _amtool(cluster, "silence", "add", *why, matcher)


def nagios_config(cluster: Cluster) -> str:
    """Return a Nagios configuration with one service for each alert."""
    require_monitoring(cluster)
    point = cluster.topology.endpoint("watch", cluster.topology.watch[0])
    return render.template(
        "clients/nagios.cfg.j2", s=cluster.settings, point=point, names=names(cluster)
    )


def names(cluster: Cluster) -> list[str]:
    """Return the name of every alert in the cluster's Prometheus rules."""
    monitor = next(c for c in cluster.topology.containers if c.role is Role.WATCH)
    rules = yaml.safe_load(render.files(cluster.topology, monitor, "")["alertes.yml"])
    return [rule["alert"] for group in rules["groups"] for rule in group["rules"]]


def require_monitoring(cluster: Cluster) -> None:
    """Raise CitadelleError if the cluster has no monitoring node."""
    if not cluster.topology.watch:
        raise CitadelleError(
            "Pas de supervision : ajoutez watch1 à machines.yml, puis « invoke up »."
        )


def _counts(prometheus: Prometheus, what: str) -> dict[str, float]:
    """Return each channel's count of attempts, or of failures, since Alertmanager started."""
    rows = prometheus.query(f"alertmanager_notification_{what}_total")
    return {
        channel: sum(r["value"] for r in rows if r["integration"] == channel)
        for channel in CHANNELS
    }


def _amtool(cluster: Cluster, *argv: str) -> str:
    """Run amtool in Prometheus's container, whose certificate Alertmanager accepts."""
    node = cluster.topology.container(cluster.topology.watch[0])
    url = f"--alertmanager.url=https://localhost:{cluster.settings.alerts_port}"
    return engine.execute(
        node, "amtool", url, "--http.config.file=/etc/citadelle/amtool.yml", *argv
    )
