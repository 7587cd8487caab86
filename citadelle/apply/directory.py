"""The directory is called before its settings are applied, and through the relay afterwards.

Only when they change: one that is down keeps nobody from `up`.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Mapping

from citadelle.apply.plan.planner import Plan
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import wait_until
from citadelle.clients import engine, ldap_probe
from citadelle.clients.confined import Confined
from citadelle.clients.ldap_probe import Call
from citadelle.deploy import delivery
from citadelle.model.cluster import Cluster
from citadelle.model.network import directory, dns_names

NOBODY = 65534
# For a relay that has just started.
RELAY_SECONDS = 30


def changes(found: Plan) -> bool:
    """Tell whether the plan gives PostgreSQL settings of a directory that no node has yet."""
    topology, seen = found.desired.topology, found.observed
    if not topology.settings.ldap_address:
        return False
    wanted = _ours(found.desired.files[topology.pg[0]])
    there = [
        _ours({path: one.sha256 for path, one in seen.files[node].items()})
        for node in topology.pg
        if node in seen.files
    ]
    # Without a container, no file is seen: a first start, or the next one after `down`.
    return wanted not in there if there else not seen.environment


def _ours(files: Mapping[str, str]) -> list[str | None]:
    return [files.get(path) for path in directory.FILES]


def check(cluster: Cluster, found: Plan) -> None:
    """Raise CitadelleError when a machine of PostgreSQL cannot use the directory."""
    topology, asked = cluster.topology, call(cluster)
    running = {
        topology.machine(node): topology.there(holder.image, node)
        for node in topology.pg
        if (holder := found.observed.containers.get(f"{node}-net")) and holder.started
    }
    servers = cluster.settings.dns_servers
    problems = {
        f"depuis {machine.name}, " if topology.several else "": Confined(
            image, f"{cluster.name}_out", NOBODY, logged=False, dns=servers
        ).run(*_program(), stdin=json.dumps(asked).encode())
        for machine, image in running.items()
    }
    # No image yet. A workstation need not reach what its servers do: `confirm` will tell.
    if not (running or topology.several or (servers and dns_names.is_name(asked.address))):
        problems[""] = ldap_probe.problem(asked)
    for where, problem in problems.items():
        if problem:
            raise CitadelleError(
                f"Annuaire {asked.address}:{asked.port} : {where}{problem}. Rien n'a changé : "
                "corrigez .env ou l'annuaire, puis « invoke up »."
            )


def confirm(cluster: Cluster, found: Plan) -> None:
    """Wait until each PostgreSQL that answers reaches the directory by its own way."""
    asked = call(cluster)._replace(address=directory.relay_names(cluster.settings)[0])
    question = json.dumps(asked).encode()

    def missing() -> str | None:
        for node in found.observed.servers:
            box = cluster.topology.container(node)
            if problem := engine.execute(box, *_program(), stdin=question):
                return f"depuis {node}, {problem}"
        return None

    advice = "Tout est appliqué, mais les rôles « ldap: oui » n'entrent pas : docs/personnes.md."
    wait_until(missing, "Annuaire", RELAY_SECONDS, advice)


def call(cluster: Cluster) -> Call:
    """Return what the settings ask of the directory."""
    s, files = cluster.settings, delivery.directory_files(cluster)
    return Call(
        s.ldap_address,
        s.ldap_port,
        directory.name(s),
        s.ldap_port in directory.STARTTLS_PORTS,
        files[directory.AUTHORITY].decode("ascii", errors="ignore"),
        directory.TLS12_SUITES,
        directory.WAIT_SECONDS,
        s.ldap_base_dn,
        s.ldap_bind_dn,
        files.get(directory.SECRET, b"").decode(),
    )


def _program() -> tuple[str, ...]:
    return ("/usr/bin/python3", "-I", "-c", inspect.getsource(ldap_probe))
