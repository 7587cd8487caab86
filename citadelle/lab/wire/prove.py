"""Start a cluster under packet capture, run the scenario, and analyse every captured byte."""

from __future__ import annotations

import secrets
import shutil
from pathlib import Path

from citadelle.apply import startup
from citadelle.audit.inspection import versions
from citadelle.audit.reads import fresh
from citadelle.base import pages
from citadelle.base.progress import Steps, console
from citadelle.lab import sandbox
from citadelle.lab.report import wire_report
from citadelle.lab.wire import receivers, scenario
from citadelle.lab.wire.analysis import Result, analyse
from citadelle.lab.wire.canaries import SHORTEST
from citadelle.lab.wire.capture import capturing
from citadelle.lab.wire.scenario import TABLE, Scenario
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS, Settings
from citadelle.model.topology import split_subnet

PURPOSE = "wire"


def run_in_sandbox(reports: Path) -> Result:
    """Run the proof on a temporary cluster, without touching the operator's cluster."""
    cluster = prepare(PURPOSE)
    console.print(f"Cluster à part : « {cluster.name} ».")
    try:
        return run(cluster, reports)
    finally:
        sandbox.remove(cluster.home)


def prepare(purpose: str, **variables: str) -> Cluster:
    """Prepare a sandbox cluster that sends its logs and alerts to receivers on this host."""
    subnet = sandbox.free_subnet()
    host_address = str(split_subnet(subnet)["out"][1])
    addresses = {
        "SUBNET": str(subnet),
        "SYSLOG_ADDRESS": host_address,
        **receivers.alert_variables(host_address),
    }
    audited = {"TRACE_READS": TABLE, "TRACE_WRITES": TABLE}
    return sandbox.prepare(purpose, **addresses | audited | variables)


def run(cluster: Cluster, reports: Path) -> Result:
    """Start a stopped cluster and capture it from its first packet; leave it running.

    Raises:
        CitadelleError: the scenario or a capture failed, so nothing is proven.
    """
    pages.forget(reports, wire_report.STEM)
    startup.create(cluster)
    canary = f"CANARI-{secrets.token_hex(12)}"
    traffic = Scenario(cluster, canary, canary_values(cluster.settings, canary))
    directory = cluster.home.build / "wire"
    steps = Steps()
    try:
        with (
            capturing(cluster, directory, canary.encode()) as captures,
            receivers.log_collector(cluster),
            receivers.alert_servers(cluster),
        ):
            with steps.step("Cluster monté depuis rien"):
                sandbox.start(cluster)
            traffic.run(steps)
            with steps.step("Journal reçu par le collecteur"):
                receivers.wait_for_log(cluster, canary)
            with steps.step("Témoin en clair sur chaque réseau"):
                scenario.send_witness(cluster, canary.encode())
        with steps.step("Analyse de chaque flux"):
            result = analyse(
                cluster.topology,
                captures,
                traffic.canaries,
                scenario.witness_port(cluster.topology),
            )
        reports.mkdir(parents=True, exist_ok=True)
        wire_report.write(result, steps.durations, reports, versions.all_reported(fresh(cluster)))
        return result
    finally:
        # The captures hold only ciphertext if the proof passes, and may hold secrets if it fails.
        shutil.rmtree(directory, ignore_errors=True)


def canary_values(settings: Settings, canary: str) -> dict[str, bytes]:
    """Return the values that must never be readable, keyed by the label shown in reports.

    A user name shorter than SHORTEST is left out, because ciphertext could contain it by chance.
    A secret is never left out: if one is too short, ``Canaries`` raises an error.
    """
    found = {"donnée et texte SQL": canary.encode()}
    for name, secret in settings.secrets().items():
        found[name] = secret.reveal().encode()
    for name, field in FIELDS.items():
        if field.metadata["kind"] == "user":
            value = getattr(settings, field.name).encode()
            found |= {name: value} if len(value) >= SHORTEST else {}
    return found
