"""Send a test alert, manage Alertmanager's silences, and export the alerts as Nagios checks."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple
from zoneinfo import ZoneInfo

import yaml

from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.prometheus import Prometheus
from citadelle.deploy import render
from citadelle.deploy.context import HEARTBEAT
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import Role
from citadelle.observe.operations.maintenance_state import nodes_of

# This maps Alertmanager's name for each notification channel to its French name.
CHANNELS = {"email": "courriel", "webhook": "webhook"}
# Alertmanager groups alerts for 5 s and is scraped every 5 s. The second of two waits 15 s more,
# and an unresponsive server takes longer.
SENT_SECONDS = 75.0
# A Prometheus that has just started takes a few seconds more to find its targets.
SCRAPE_SECONDS = 45.0
# `machines.resume` expires the silences that have this author.
MAINTENANCE = "machines.drain"
# config/watch/envoi.yml.j2 gives this name to the webhook's receiver; a mailbox's is its address.
WEBHOOK_RECEIVER = "maison"
# This is Alertmanager's name for a channel, and the name of a receiver.
Receiver = tuple[str, str]


@dataclass(frozen=True)
class Delivery:
    """Whether the server of one recipient accepted the test alert from one monitoring node."""

    node: str
    # This is the channel's French name.
    channel: str
    # This is a mailbox, or empty for the webhook.
    recipient: str
    accepted: bool


def send_test(cluster: Cluster) -> list[Delivery]:
    """Send a test alert from each monitoring node, since each has its own path to the servers.

    Raises:
        CitadelleError: when .env configures no recipient, or nothing was sent in time.
    """
    s = cluster.settings
    require_monitoring(cluster)
    receivers = []
    if s.alert_mail_address:
        receivers += [("email", address) for address in dict.fromkeys(s.alert_mail_to)]
    if s.alert_webhook_address:
        receivers.append(("webhook", WEBHOOK_RECEIVER))
    if not receivers:
        raise CitadelleError(
            "Personne ne reçoit les alertes : ALERT_MAIL_ADDRESS et ALERT_WEBHOOK_ADDRESS sont "
            "vides dans .env (docs/supervision.md)."
        )
    nodes = cluster.topology.present(cluster.topology.watch) or cluster.topology.watch
    return [delivery for node in nodes for delivery in _send_from(cluster, node, receivers)]


def _send_from(cluster: Cluster, node: str, receivers: list[Receiver]) -> list[Delivery]:
    prometheus = Prometheus(cluster, node=node)
    advice = f"« invoke logs --node {node}-alerts » dit pourquoi."
    _wait_next_scrape(prometheus, advice)
    before = _attempts(prometheus)
    # The name must be new: a repeated alert would only be sent as a reminder, hours later.
    name = f"Essai de {datetime.now(ZoneInfo(cluster.settings.time_zone)):%H:%M:%S}"
    if cluster.topology.watch_peers(node):
        name += f" par {node}"
    words = "Essai, à la demande de l'exploitant"
    notes = (f"--annotation=resume={words}.", "--annotation=action=rien.")
    _amtool(cluster, [node], "alert", "add", *notes, f"alertname={name}", "gravite=attention")

    def waiting() -> str | None:
        tried = _attempts(prometheus).tried
        untried = [one for one in receivers if tried[one] <= before.tried[one]]
        return ", ".join(dict.fromkeys(CHANNELS[channel] for channel, _ in untried)) or None

    wait_until(waiting, "Envoi", SENT_SECONDS, advice)
    after = _attempts(prometheus)
    return [
        Delivery(
            node,
            CHANNELS[channel],
            receiver if channel == "email" else "",
            accepted=after.failed[channel, receiver] <= before.failed[channel, receiver],
        )
        for channel, receiver in receivers
    ]


def silence(cluster: Cluster, alert: str, hours: int, why: str) -> None:
    """Silence an alert's notifications for some hours; the monitoring page still shows it."""
    require_monitoring(cluster)
    known = names(cluster)
    if alert not in known:
        raise CitadelleError(f"Alerte inconnue : {alert} (connues : {', '.join(known)}).")
    if hours < 1:
        raise CitadelleError("Au moins une heure de silence.")
    duration = (f"--duration={hours}h", f"--comment={why}", "--author=exploitant")
    _amtool(cluster, cluster.topology.watch, "silence", "add", *duration, f"alertname={alert}")


def silence_machine(cluster: Cluster, machine: str, minutes: int) -> None:
    """Replace the silence on a machine's alerts by a new one; zero minutes only ends it."""
    topology = cluster.topology
    nodes = nodes_of(topology, machine)
    monitors = [node for node in topology.watch if node not in nodes]
    if not monitors:
        return
    known = json.loads(_amtool(cluster, monitors, "--output=json", "silence", "query")) or []
    if old := [one["id"] for one in known if one["createdBy"] == MAINTENANCE]:
        _amtool(cluster, monitors, "silence", "expire", *old)
    elsewhere = {topology.datacenter(node) for node in topology.nodes if node not in nodes}
    sites = {*map(topology.datacenter, nodes)} - elsewhere
    matchers = [f'instance=~"{"|".join(nodes)}"', *(f'datacentre="{site}"' for site in sites)]
    why = (
        f"--duration={minutes}m",
        f"--comment=maintenance de {machine}",
        f"--author={MAINTENANCE}",
    )
    for matcher in matchers if minutes and nodes else ():
        _amtool(cluster, monitors, "silence", "add", *why, matcher)


def nagios_config(cluster: Cluster) -> str:
    """Return a Nagios configuration with one service for each alert."""
    require_monitoring(cluster)
    point = cluster.topology.endpoint("watch", cluster.topology.watch[0])
    return render.template(
        "clients/nagios.cfg.j2", s=cluster.settings, point=point, names=names(cluster)
    )


def names(cluster: Cluster) -> list[str]:
    """Return the name of every alert in the cluster's Prometheus rules, except the heartbeat."""
    monitor = next(c for c in cluster.topology.containers if c.role is Role.WATCH)
    rules = yaml.safe_load(render.files(cluster.topology, monitor, "")["alertes.yml"])
    alerts = [rule.get("alert") for group in rules["groups"] for rule in group["rules"]]
    return [name for name in alerts if name and name != HEARTBEAT]


def require_monitoring(cluster: Cluster) -> None:
    """Raise CitadelleError if the cluster has no monitoring node."""
    if not cluster.topology.watch:
        raise CitadelleError(
            "Pas de supervision : ajoutez watch1 à machines.yml, puis « invoke up »."
        )


class Attempts(NamedTuple):
    """The counts of an Alertmanager since it started."""

    tried: Counter[Receiver]
    failed: Counter[Receiver]


def _wait_next_scrape(prometheus: Prometheus, advice: str) -> None:
    """Wait for new counts: after `up`, the last ones may be those of a replaced Alertmanager."""
    prometheus.wait_ready()
    (now,) = prometheus.query("vector(time())")
    scraped = f'timestamp(alertmanager_build_info{{instance="{prometheus.node}"}}) > {now["value"]}'
    wait_until(
        lambda: None if prometheus.query(scraped) else "ne répond pas",
        f"{prometheus.node}-alerts",
        SCRAPE_SECONDS,
        advice,
    )


def _attempts(prometheus: Prometheus) -> Attempts:
    attempts = Attempts(Counter(), Counter())
    names = "alertmanager_notification_requests(_failed)?_total"
    selector = f'{{__name__=~"{names}", instance="{prometheus.node}", receiver_name!=""}}'
    for row in prometheus.query(selector):
        counts = attempts.failed if "failed" in row["__name__"] else attempts.tried
        counts[row["integration"], row["receiver_name"]] += int(row["value"])
    return attempts


def _amtool(cluster: Cluster, nodes: Sequence[str], *argv: str) -> str:
    """Run amtool on the first of these nodes that answers; the other one learns of silences.

    It runs in Prometheus's container, whose certificate Alertmanager accepts.
    """
    url = f"--alertmanager.url=https://localhost:{cluster.settings.alerts_port}"
    command = ("amtool", url, "--http.config.file=/etc/citadelle/amtool.yml", *argv)
    first, *others = cluster.topology.present(nodes) or nodes
    try:
        return engine.execute(cluster.topology.container(first), *command)
    except CitadelleError:
        if not others:
            raise
        return _amtool(cluster, others, *argv)
