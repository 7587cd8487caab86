"""Read the parts of the report. Each names the fields that it takes, so a new one stays out."""

from __future__ import annotations

import platform
import re
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

from citadelle.apply.plan import planner
from citadelle.apply.record import applied
from citadelle.base import log_file, release
from citadelle.base.errors import CitadelleError
from citadelle.base.redaction import HIDDEN, headline, own_words
from citadelle.clients import engine, etcd
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.commands.support import excerpts
from citadelle.deploy import containers
from citadelle.deploy.images import packages
from citadelle.model.cluster import Cluster
from citadelle.model.finding import Code
from citadelle.model.settings import FIELDS
from citadelle.model.topology.inventory import Machine
from citadelle.observe import doctor, doctor_facts, status
from citadelle.shared.etcd_keys import HEALTH, QUARANTINE

Reader = Callable[[], object]
# Most lines are about connections, and are left out.
LOG_LINES = 20_000
COMMAND_LOGS = 10
# These kinds of variables take no free text, unlike a mirror's URL or a pg_hba rule.
PLAIN_KINDS = {
    "cluster",
    "choice",
    "integer",
    "port",
    "address",
    "subnet",
    "interface",
    "names",
    "host",
    "database",
    "databases",
    "user",
    "locale",
    "packages",
    "libraries",
    "tables",
    "schedule",
    "drill",
    "span",
    "zone",
}
PLAIN_SETTING = re.compile(r"-?[\d.]+ ?(?:[kMGT]?B|[um]?s|min|h|d)?|on|off|true|false")


def readers(cluster: Cluster) -> dict[str, Reader]:
    """Return what reads each file of the archive; none depends on another's answer."""
    topology = cluster.topology
    found: dict[str, Reader] = {
        "versions/poste.json": _workstation,
        "configuration.json": partial(_configuration, cluster),
        "status.json": partial(_status, cluster),
        "doctor.json": partial(_findings, cluster),
        "plan.json": partial(_plan, cluster),
        "changements.json": partial(_history, cluster),
        "decisions.json": partial(_decisions, cluster),
        "commandes.log": partial(_command_logs, cluster),
    }
    if topology.watch:
        found["alertes.json"] = partial(_alerts, cluster)
    for machine in topology.machines:
        found[f"conteneurs/{machine.name}.json"] = partial(_containers, cluster, machine)
        found[f"versions/images-{machine.name}.json"] = partial(_packages, cluster, machine)
    for node in topology.pg:
        found[f"patroni/{node}.json"] = partial(_patroni, cluster, node)
    for name in topology.container_names:
        if not name.endswith(("-net", "-metrics")):
            found[f"journaux/{name}.log"] = partial(_log, cluster, name)
    return found


def _pick(row: Mapping[str, Any], names: str) -> dict[str, Any]:
    return {name: row[name] for name in names.split() if name in row}


def _workstation() -> object:
    return release.as_json() | {"python": platform.python_version(), "system": platform.platform()}


def _configuration(cluster: Cluster) -> object:
    """Return the three files as they were parsed, hence without their comments."""
    s, variables = cluster.settings, {}
    for name, field in FIELDS.items():
        value = getattr(s, field.name)
        is_plain = field.metadata["kind"].partition("/")[0] in PLAIN_KINDS
        variables[name] = value if is_plain or not value else HIDDEN
    database = "name owner encoding locale extensions pool_mode pool_size connection_limit slots"
    role = "name group groups databases networks connection_limit expires login ldap dba"
    return {
        "env": variables | {"PG_SETTINGS": _settings(s.pg_settings)},
        "nodes": [
            _pick(vars(node), "name machine datacenter rack priority disks")
            for node in cluster.topology.inventory.nodes
        ],
        "databases": [
            _pick(vars(one), database) | {"settings": _settings(one.settings)}
            for one in s.catalog.databases
        ],
        "roles": [
            _pick(vars(one), role) | {"settings": _settings(one.settings)}
            for one in s.catalog.roles
        ],
    }


def _settings(pairs: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Keep the numbers and booleans of PostgreSQL's own settings, whose names have no dot."""
    return {
        name: value if "." not in name and PLAIN_SETTING.fullmatch(value) else HIDDEN
        for name, value in pairs
    }


def _status(cluster: Cluster) -> object:
    seen = status.observe(cluster)
    whole, closed = seen.as_json(), seen.closed_databases
    names = "healthy leader members etcd succession last_failover backups silent_machines"
    return _pick(whole, names) | {
        "problems": [*map(own_words, whole["problems"])],
        "warnings": [*map(own_words, whole["warnings"])],
        "full_disks": [*map(str, seen.select(Code.FULL_DISK))],
        "closed_databases": {name: refusal.reason for name, refusal in closed.items()},
        "containers": seen.containers,
        "operations": [one.kind for one in status.operations_in_progress(cluster, seen)],
    }


def _findings(cluster: Cluster) -> object:
    """Return the rules that have advice, and some figures; the advice itself quotes SQL."""
    facts = doctor_facts.read(cluster, Patroni(cluster).require_leader())
    columns = "name base pid state seconds sessions age multixact_age active status bytes used most"
    found = {
        kind: [_pick(row, columns) for row in facts[kind]]
        for kind in ("connections", "transactions", "blockers", "prepared", "slots", "identifiers")
    }
    found["advice"] = [
        {"rule": rule.__name__, "urgency": advice.severity.urgency}
        for rule in doctor.RULES
        for advice in rule(facts)
    ]
    return found


def _plan(cluster: Cluster) -> object:
    plan = planner.make(cluster)
    return {
        "actions": [
            _pick(vars(one), "kind target containers files outage")
            | {"changes": [headline(change.name) for change in one.changes]}
            for one in plan.actions
        ],
        "drift": [_pick(vars(one), "kind name effect repair") for one in plan.observed.drift],
    }


def _history(cluster: Cluster) -> object:
    record = applied.read(cluster)
    return [
        {"when": entry["when"], "changes": [headline(one["name"]) for one in entry["changes"]]}
        for entry in (record.history if record else ())
    ]


def _command_logs(cluster: Cluster) -> str:
    logs = log_file.latest(cluster.home, COMMAND_LOGS)
    return "".join(f"=== {name}\n{text}\n" for name, text in logs.items())


def _decisions(cluster: Cluster) -> object:
    keys = etcd.read_keys(cluster)
    health = "stalled disks checksum_failures repair"
    return _pick(keys.texts, "leader") | {
        "sync": keys.complete,
        "promotion": _pick(keys.json("promotion"), "time node cause"),
        "quarantine": [*keys.below(QUARANTINE)],
        "health": {node: _pick(keys.json(HEALTH + node), health) for node in cluster.pg},
    }


def _alerts(cluster: Cluster) -> object:
    labels = "alertname alertstate gravite instance node datacentre mountpoint"
    queries = {"now": "ALERTS", "last_day": 'last_over_time(ALERTS{alertstate="firing"}[1d])'}
    return {
        period: [_pick(row, labels) for row in Prometheus(cluster).query(query)]
        for period, query in queries.items()
    }


def _containers(cluster: Cluster, machine: Machine) -> object:
    names = "image status health started finished exit_code oom_killed"
    found = containers.inspected(cluster, machine)
    return {
        "engine": str(engine.system.info(machine)),
        "containers": {name: _pick(vars(one), names) for name, one in found.items()},
    }


def _packages(cluster: Cluster, machine: Machine) -> object:
    found = containers.inspected(cluster, machine)
    nodes = (found[node] for node in cluster.topology.nodes if node in found)
    images = {one.image_id: one.image for one in nodes}
    return {
        images[image]: {package.name: package.version for package in held}
        for image, held in packages.installed_in(images).items()
    }


def _patroni(cluster: Cluster, node: str) -> object:
    if not (state := Patroni(cluster).state(node)):
        raise CitadelleError(f"{node} ne répond pas.")
    names = "state role server_version postmaster_start_time timeline xlog pause dcs_last_seen"
    return _pick(state, names)


def _log(cluster: Cluster, name: str) -> str:
    """Ask the engine, which has the log of a container even if it is stopped or frozen."""
    return excerpts.log(engine.logs(cluster.topology.container(name), lines=LOG_LINES))
