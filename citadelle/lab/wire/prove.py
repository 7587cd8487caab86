"""`invoke prove.wire`: bring a cluster up under capture, play the scenario, judge every byte."""

from __future__ import annotations

import secrets
import shutil
from pathlib import Path

from citadelle.apply import bootstrap
from citadelle.audit.controls import versions
from citadelle.audit.reads import fresh
from citadelle.base import pages
from citadelle.base.progress import Steps, console
from citadelle.lab import sandbox
from citadelle.lab.wire import alert_receivers, collector, report, witness
from citadelle.lab.wire.canaries import SHORTEST
from citadelle.lab.wire.capture import capturing
from citadelle.lab.wire.scenario import TABLE, Scenario
from citadelle.lab.wire.verdict import Result, analyse
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS, Settings
from citadelle.model.topology.networks import subnets

PURPOSE = "wire"


def on_a_cluster_apart(reports: Path) -> Result:
    """Do it on a cluster made for it and removed afterwards; the user's is not touched."""
    cluster = prepare(PURPOSE)
    console.print(f"Cluster à part : « {cluster.name} ».")
    try:
        return run(cluster, reports)
    finally:
        sandbox.remove(cluster.home)


def prepare(purpose: str, **variables: str) -> Cluster:
    """Prepare a cluster apart that has somebody to send logs and alerts to, on this machine."""
    subnet = sandbox.free_subnet()
    house = str(subnets(subnet)["out"][1])
    place = {"SUBNET": str(subnet), "SYSLOG_ADDRESS": house, **alert_receivers.variables(house)}
    audited = {"TRACE_READS": TABLE, "TRACE_WRITES": TABLE}
    return sandbox.prepare(purpose, **place | audited | variables)


def run(cluster: Cluster, reports: Path) -> Result:
    """Watch a cluster that does not run yet, from its first packet on; leave it running.

    Raises:
        CitadelleError: when the scenario or a capture does not go through: nothing is proven.
    """
    pages.forget(reports, report.STEM)
    bootstrap.create(cluster)
    canary = f"CANARI-{secrets.token_hex(12)}"
    scenario = Scenario(cluster, canary, known(cluster.settings, canary))
    directory = cluster.home.build / "wire"
    steps = Steps()
    try:
        with (
            capturing(cluster, directory, canary.encode()) as captures,
            collector.listening(cluster),
            alert_receivers.listening(cluster),
        ):
            with steps.step("Cluster monté depuis rien"):
                bootstrap.up(cluster)
            scenario.run(steps)
            with steps.step("Journal reçu par le collecteur"):
                collector.wait(cluster, canary)
            with steps.step("Témoin en clair sur chaque réseau"):
                witness.speak(cluster, canary.encode())
        with steps.step("Analyse de chaque flux"):
            result = analyse(
                cluster.topology, captures, scenario.canaries, witness.port(cluster.topology)
            )
        reports.mkdir(parents=True, exist_ok=True)
        report.write(result, steps.durations, reports, versions.all_said(fresh(cluster)))
        return result
    finally:
        # Only ciphertext, if all is well; if not, what should not be kept.
        shutil.rmtree(directory, ignore_errors=True)


def known(settings: Settings, canary: str) -> dict[str, bytes]:
    """Return what must never be readable, by the name under which a report may show it.

    A user's name shorter than SHORTEST is left out: ciphertext would hold it by chance. A secret
    never is: one that is too short makes Needles refuse.
    """
    found = {"donnée et texte SQL": canary.encode()}
    for name, secret in settings.secrets().items():
        found[name] = secret.reveal().encode()
    for name, field in FIELDS.items():
        if field.metadata["kind"] == "user":
            value = getattr(settings, field.name).encode()
            found |= {name: value} if len(value) >= SHORTEST else {}
    return found
