"""Alerts on their way to people: a trial that shows who gets them, and silence for a while."""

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

# By the name that Alertmanager has for each way out.
WAYS = {"email": "courriel", "webhook": "webhook"}
# It gathers for five seconds and is asked every five; a server that does not answer takes time.
SENT_SECONDS = 60.0
# The author of the silences that `machines.resume` ends.
MAINTENANCE = "machines.drain"


def trial(cluster: Cluster) -> dict[str, bool]:
    """Send an alert to everybody; tell of each way whether its server took it.

    Raises:
        CitadelleError: when .env names nobody, or nothing left in time.
    """
    s = cluster.settings
    addresses = {"email": s.alert_mail_address, "webhook": s.alert_webhook_address}
    ways = [way for way, address in addresses.items() if address]
    require(cluster)
    if not ways:
        raise CitadelleError(
            "Personne ne reçoit les alertes : ALERT_MAIL_ADDRESS et ALERT_WEBHOOK_ADDRESS sont "
            "vides dans .env (docs/supervision.md)."
        )
    prometheus = Prometheus(cluster)
    before, failed = _counts(prometheus, "requests"), _counts(prometheus, "requests_failed")
    # A name of its own: the same one again would only be a reminder, hours later.
    name = f"Essai de {datetime.now(ZoneInfo(s.time_zone)):%H:%M:%S}"
    words = "Essai, à la demande de l'exploitant"
    notes = (f"--annotation=resume={words}.", "--annotation=action=rien.")
    _amtool(cluster, "alert", "add", *notes, f"alertname={name}", "gravite=attention")

    def waiting() -> str | None:
        now = _counts(prometheus, "requests")
        return ", ".join(WAYS[way] for way in ways if now[way] <= before[way]) or None

    wait_until(waiting, "Envoi", SENT_SECONDS, "« invoke logs --node watch1-alerts » dit pourquoi.")
    now = _counts(prometheus, "requests_failed")
    return {WAYS[way]: now[way] <= failed[way] for way in ways}


def silence(cluster: Cluster, alert: str, hours: int, why: str) -> None:
    """Send nothing of an alert for some hours; the page still shows it."""
    require(cluster)
    known = names(cluster)
    if alert not in known:
        raise CitadelleError(f"Alerte inconnue : {alert} (connues : {', '.join(known)}).")
    if hours < 1:
        raise CitadelleError("Au moins une heure de silence.")
    duration = (f"--duration={hours}h", f"--comment={why}", "--author=exploitant")
    _amtool(cluster, "silence", "add", *duration, f"alertname={alert}")


def silence_machine(cluster: Cluster, machine: str, minutes: int) -> None:
    """Replace the silence of a machine's alerts by one of some minutes, or by none."""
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


def checks(cluster: Cluster) -> str:
    """Return a configuration of Nagios with a service for each alert."""
    require(cluster)
    point = cluster.topology.endpoint("watch", cluster.topology.watch[0])
    return render.template(
        "clients/nagios.cfg.j2", s=cluster.settings, point=point, names=names(cluster)
    )


def names(cluster: Cluster) -> list[str]:
    """Return every alert of the cluster, as its rules have them."""
    watcher = next(c for c in cluster.topology.containers if c.role is Role.WATCH)
    rules = yaml.safe_load(render.files(cluster.topology, watcher, "")["alertes.yml"])
    return [rule["alert"] for group in rules["groups"] for rule in group["rules"]]


def require(cluster: Cluster) -> None:
    """Raise CitadelleError when nobody watches the cluster."""
    if not cluster.topology.watch:
        raise CitadelleError(
            "Pas de supervision : ajoutez watch1 à machines.yml, puis « invoke up »."
        )


def _counts(prometheus: Prometheus, what: str) -> dict[str, float]:
    """Return how often each way was tried, or was in vain, since Alertmanager started."""
    rows = prometheus.query(f"alertmanager_notification_{what}_total")
    return {way: sum(r["value"] for r in rows if r["integration"] == way) for way in WAYS}


def _amtool(cluster: Cluster, *argv: str) -> str:
    """Run Alertmanager's own tool where Prometheus is, by whose certificate it is let in."""
    node = cluster.topology.container(cluster.topology.watch[0])
    url = f"--alertmanager.url=https://localhost:{cluster.settings.alerts_port}"
    return engine.execute(
        node, "amtool", url, "--http.config.file=/etc/citadelle/amtool.yml", *argv
    )
