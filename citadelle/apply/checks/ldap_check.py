"""Test the LDAP directory before its settings are applied, then again through the relay.

The tests only run when those settings change, so a directory that is down does not block `up`.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Mapping

from citadelle.apply.plan.planner import Plan
from citadelle.base.errors import CitadelleError
from citadelle.base.waiting import wait_until
from citadelle.clients import engine, ldap_probe
from citadelle.clients.ldap_probe import Call
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import delivery
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names, ldap_auth

NOBODY = 65534
# How long to wait for a relay that has just started.
RELAY_SECONDS = 30


def settings_changed(plan: Plan) -> bool:
    """Tell whether the plan delivers LDAP settings that no PostgreSQL node has yet."""
    topology, seen = plan.desired.topology, plan.observed
    if not topology.settings.ldap_address:
        return False
    wanted = _ldap_digests(plan.desired.files[topology.pg[0]])
    there = [
        _ldap_digests({path: one.sha256 for path, one in seen.files[node].items()})
        for node in topology.pg
        if node in seen.files
    ]
    # No file is observed without a container: on a first start, or on the first one after `down`.
    return wanted not in there if there else not seen.environment


def _ldap_digests(files: Mapping[str, str]) -> list[str | None]:
    return [files.get(path) for path in ldap_auth.FILES]


def check(cluster: Cluster, plan: Plan) -> None:
    """Raise CitadelleError when a machine of PostgreSQL cannot use the directory."""
    topology, asked = cluster.topology, probe_request(cluster)
    running = {
        topology.machine(node): topology.there(pause_container.image, node)
        for node in topology.pg
        if (pause_container := plan.observed.containers.get(f"{node}-net"))
        and pause_container.started
    }
    servers = cluster.settings.dns_servers
    problems = {
        f"depuis {machine.name}, " if topology.several else "": Confined(
            image, f"{cluster.name}_out", NOBODY, logged=False, dns=servers
        ).run(*_program(), stdin=json.dumps(asked).encode())
        for machine, image in running.items()
    }
    # With no image to run the probe in, run it here, unless this workstation may not reach what the
    # servers reach. In that case `confirm` reports any problem later.
    if not (running or topology.several or (servers and dns_names.is_name(asked.address))):
        problems[""] = ldap_probe.problem(asked)
    for where, problem in problems.items():
        if problem:
            raise CitadelleError(
                f"Annuaire {asked.address}:{asked.port} : {where}{problem}. Rien n'a changé : "
                "corrigez .env ou l'annuaire, puis « invoke up »."
            )


def confirm(cluster: Cluster, plan: Plan) -> None:
    """Wait until each running PostgreSQL node reaches the directory through its relay."""
    asked = probe_request(cluster)._replace(address=ldap_auth.relay_names(cluster.settings)[0])
    question = json.dumps(asked).encode()

    def missing() -> str | None:
        for node in plan.observed.servers:
            box = cluster.topology.container(node)
            if problem := engine.execute(box, *_program(), stdin=question):
                return f"depuis {node}, {problem}"
        return None

    advice = "Tout est appliqué, mais les rôles « ldap: oui » n'entrent pas : docs/bases.md."
    wait_until(missing, "Annuaire", RELAY_SECONDS, advice)


def probe_request(cluster: Cluster) -> Call:
    """Build the probe's LDAP request from the settings."""
    s, files = cluster.settings, delivery.ldap_files(cluster)
    return Call(
        s.ldap_address,
        s.ldap_port,
        ldap_auth.server_name(s),
        s.ldap_port in ldap_auth.STARTTLS_PORTS,
        files[ldap_auth.AUTHORITY].decode("ascii", errors="ignore"),
        ldap_auth.TLS12_SUITES,
        ldap_auth.WAIT_SECONDS,
        s.ldap_base_dn,
        s.ldap_bind_dn,
        files.get(ldap_auth.SECRET, b"").decode(),
    )


def _program() -> tuple[str, ...]:
    return ("/usr/bin/python3", "-I", "-c", inspect.getsource(ldap_probe))
