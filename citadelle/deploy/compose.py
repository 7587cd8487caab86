"""Generate the Compose file and its variables, and run containers and tools with Compose."""

from __future__ import annotations

import dataclasses
import hashlib
import json
from collections import defaultdict
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from string import Template
from typing import Any

import yaml

from citadelle import pki
from citadelle.base import files, workspace
from citadelle.base.call_log import ignoring
from citadelle.base.environment import NO_CORE
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import containers, delivery, disk_checks, images, reloadable, render
from citadelle.deploy.images import image_build
from citadelle.deploy.migration import records
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names, ldap_auth, timeouts
from citadelle.model.network.flows import external_servers, published
from citadelle.model.settings import FIELDS, FROZEN, MAJOR, Settings, backup_processes, tuning
from citadelle.model.topology import (
    LOAD_BALANCERS,
    NETWORKS,
    Topology,
    container_port_variable,
    credentials,
    kept_logs,
    open_files,
)
from citadelle.model.topology.disk_layout import GAUGES, gauges
from citadelle.model.topology.inventory import LocatedName, Machine, kind_of, possible_names
from citadelle.model.topology.roles import OPERATOR, TOOLS, UID, Container
from citadelle.shared.data_paths import WAL_DISK

TEMPLATE = "compose.yaml.j2"
# This file is written beside build/compose.env.
FILE = "compose.yaml"
INTERNAL_SECRETS = "INTERNAL_SECRETS"
SECRET_DIGESTS = (INTERNAL_SECRETS, *credentials.IRREPLACEABLE)
AUTHORITY = "AUTHORITY_"
# The variable that records the DNS names that were applied.
NAMES = "DNS_NAMES"
# The container label that holds the digest of its definition.
LABEL = "definition"
# Increment this when new machines cannot work beside older ones: `roll` then defers to `up`.
# 2: PgBouncer looks passwords up in the database `postgres`.
GENERATION = 2
# The tag of the whole set of images.
SET_TAG = "IMAGE_TAG"
TAG_VARIABLES = {stage: f"{SET_TAG}_{stage.upper()}" for stage in images.STAGES}
# The kinds of port that Compose does not need: published ports, and those of external servers.
UNUSED_PORT_KINDS = (
    "port/hôte",
    "port/alertes",
    "port/copie",
    "port/ancien serveur",
    "port/annuaire",
)


def file(
    topology: Topology,
    digests: Mapping[str, str],
    machine: Machine | None = None,
    defined: Mapping[str, str] | None = None,
) -> str:
    """Return the text of ``build/compose.yaml`` for one machine, by default the first.

    ``digests`` maps each container to the digest of its delivered files: Compose replaces a
    container only if its digest changed. The tools container can run on any machine.
    """
    own = machine or topology.machines[0]
    topology = dataclasses.replace(topology, tools_on=own)

    def here(name: str) -> bool:
        return topology.service(name).machine == own

    return render.template(
        TEMPLATE,
        t=topology,
        digests=digests,
        definitions=defined or defaultdict(str),
        volumes=[v for v in delivery.volumes(topology) if here(v.partition("-")[2])],
        here=here,
        wal=WAL_DISK,
        gauges=partial(_gauges, topology),
        logs={c.name: _log_mounts(topology, c) for c in topology.containers},
        kind_of=kind_of,
        reserved=possible_names,
        load_balancers=LOAD_BALANCERS,
        relay_names=ldap_auth.relay_names(topology.settings),
        timeouts=timeouts,
        open_files=open_files.limits(topology),
        no_core=NO_CORE,
        outside=partial(external_servers, topology),
        told={c.name: dns_names.environment(topology, c) for c in topology.containers},
        hosts={c.name: dns_names.hosts(topology, c) for c in topology.containers},
        ports={node: _published(topology, node) for node in topology.nodes},
    )


def definitions(
    topology: Topology, digests: Mapping[str, str], environment: Mapping[str, str]
) -> dict[str, str]:
    """Return the digest of each container's definition, including that of its pause container.

    Compose's own hash is unusable: it includes the pause container's ID, which is not reported.
    """
    services: dict[str, Any] = {}
    for machine in topology.machines:
        text = Template(file(topology, digests, machine)).substitute(environment)
        services |= yaml.load(text, reloadable.LOADER)["services"]  # noqa: S506  # a safe loader
    found = {}
    for name in topology.container_names:
        pause = services.get(services[name].get("network_mode", "").removeprefix("service:"))
        text = json.dumps([services[name], pause], sort_keys=True)
        found[name] = hashlib.sha256(text.encode()).hexdigest()[:32]
    return found


def _gauges(topology: Topology, node: str) -> list[str]:
    """Return the mounts of the other disks that a node's exporter measures."""
    return [f"{gauge}:{GAUGES}/{volume}:ro" for gauge, volume in gauges(topology, node).items()]


def _log_mounts(topology: Topology, container: Container) -> str:
    """Return the mounts of a container's spools and journal, as items of a YAML list."""
    mounts = kept_logs.mounts(topology, container).items()
    return ", ".join(f'"{v}:{place}{"" if writes else ":ro"}"' for v, (place, writes) in mounts)


def _published(topology: Topology, node: str) -> list[str]:
    """Return the ports that a node publishes, in Compose's syntax."""
    if not topology.several:
        points = (point for point in topology.endpoints if point.node == node)
        return [
            f"${{BIND_ADDRESS}}:{p.port}:${{{container_port_variable(p.service)}}}" for p in points
        ]
    address = topology.machine(node).address
    return [f"{address}:${{{port}}}:${{{port}}}" for port in published(topology, kind_of(node))]


def image_tags(topology: Topology, edition: str | None = None) -> dict[str, str]:
    """Return the variables that name this checkout's images."""
    own = {TAG_VARIABLES[stage]: tag for stage, tag in images.tags(topology, edition).items()}
    return {SET_TAG: images.tag(topology, edition), **own}


def values(topology: Topology, ca_fingerprint: str, tags: Mapping[str, str]) -> dict[str, str]:
    """Return every variable of the Compose file; none is a secret."""
    s = topology.settings
    ports = {}
    for name, field in FIELDS.items():
        kind = field.metadata["kind"]
        if kind.startswith("port/") and kind not in UNUSED_PORT_KINDS:
            ports[name] = str(getattr(s, field.name))
    backup = backup_processes.bounds(s)
    return {
        "CLUSTER_NAME": s.cluster_name,
        "BIND_ADDRESS": s.bind_address,
        "ALERTS_PORT": str(s.alerts_port),
        "SYSLOG_ADDRESS": s.syslog_address,
        "CA_FINGERPRINT": ca_fingerprint,
        "ORIGIN": workspace.origin(),
        **tags,
        "PG_SUFFIX": images.suffix(s),
        "GENERATION": str(GENERATION),
        "PG_MEMORY_MB": str(s.pg_memory_mb),
        "PG_PROCESSES": str(tuning.processes(s)),
        "BACKUP_MEMORY_MB": str(backup.scaled(512)),
        "BACKUP_JOBS_MEMORY_MB": str(backup.scaled(1024)),
        "BACKUP_PIDS": str(backup.scaled(64)),
        **ports,
        **{f"SUBNET_{net.upper()}": str(topology.subnets[net]) for net in NETWORKS},
        **{f"UID_{role.upper()}": str(uid) for role, uid in UID.items()},
    }


def recorded_values(topology: Topology, authorities: Mapping[str, str]) -> dict[str, str]:
    """Return the values recorded only to detect a change that is forbidden or cannot be rolled.

    ``authorities`` maps each plane to the digest of its CA. Secrets are recorded only as digests.
    """
    settings = topology.settings
    named = {
        recorded_dns_name(settings, one)
        for found in dns_names.resolving(topology).values()
        for one in found
    }
    return {
        **({NAMES: ",".join(sorted(named))} if named else {}),
        **{authority_variable(plane): digest for plane, digest in authorities.items()},
        **{name: str(getattr(settings, name.lower())) for name in (*FROZEN, MAJOR)},
        # The poolers' mode and PostgreSQL's hook must change together.
        "TRANSACTION_POOLING": settings.transaction_pooling,
        **{name: credentials.digest(settings, name) for name in credentials.IRREPLACEABLE},
        INTERNAL_SECRETS: credentials.internal_digest(settings.secrets()),
    }


def with_backup_key(settings: Settings, recorded: Mapping[str, str]) -> dict[str, str]:
    """Return recorded values as they are once BACKUP_KEY, and nothing else, has changed."""
    secrets = settings.secrets()
    found = {**recorded, "BACKUP_KEY": credentials.digest(settings, "BACKUP_KEY")}
    for key in settings.backup_keys.values():
        if found.get(INTERNAL_SECRETS) == credentials.internal_digest(
            secrets | {"BACKUP_KEY": key}
        ):
            found[INTERNAL_SECRETS] = credentials.internal_digest(secrets)
    return found


def recorded_dns_name(settings: Settings, server: dns_names.NamedServer) -> str:
    """Return the recorded form of a DNS name: the name and the DNS servers that resolved it."""
    return "@".join((server.name, *settings.dns_servers))


def authority_variable(plane: str) -> str:
    """Return the name of the variable that records a plane's certificate authority."""
    return f"{AUTHORITY}{plane.upper().replace('-', '_')}"


def read_env(path: Path) -> dict[str, str]:
    """Parse a ``build/compose.env``; return an empty mapping if it does not exist."""
    if not path.is_file():
        return {}
    lines = path.read_text(encoding="utf-8").splitlines()
    return records.compose_variables(dict(line.split("=", 1) for line in lines if "=" in line))


def env_file(content: Mapping[str, str]) -> str:
    """Return the text of ``build/compose.env``."""
    return "".join(f"{name}={value}\n" for name, value in content.items())


def wanted(cluster: Cluster) -> dict[str, str]:
    """Return the desired ``build/compose.env``: Compose's variables and the recorded values."""
    ca = pki.fingerprint(cluster.home)
    tags = image_tags(cluster.topology)
    kept = recorded_values(cluster.topology, pki.authorities(cluster.home))
    return values(cluster.topology, ca, tags) | kept


def write(cluster: Cluster) -> Path:
    """Write ``build/compose.yaml`` and its variables, ``build/compose.env``; neither has a secret.

    Call this only to apply them: they record what the cluster runs on, which the plan and
    a start compare with ``.env``.
    """
    environment = cluster.home.compose_env
    variables = wanted(cluster)
    _write_compose_files(cluster, variables)
    files.replace(environment, env_file(variables).encode())
    return environment


def _write_compose_files(cluster: Cluster, environment: Mapping[str, str]) -> None:
    topology, digests = cluster.topology, delivery.digests(cluster)
    defined = definitions(topology, digests, environment)
    for machine in topology.machines:
        files.replace(
            _compose_path(cluster, machine), file(topology, digests, machine, defined).encode()
        )


def _compose_path(cluster: Cluster, machine: Machine) -> Path:
    """Return the path of a machine's Compose file; each machine is a separate Compose project."""
    name = f"compose.{machine.name}.yaml" if cluster.topology.several else FILE
    return cluster.home.compose_env.with_name(name)


def ensure(cluster: Cluster) -> Path:
    """Return the path of ``build/compose.env``, as the cluster's last change left it.

    On another workstation the file is missing. Only the variables that Compose needs are then
    written, and nothing that could be mistaken for a record of what runs.
    """
    environment = cluster.home.compose_env
    if read_env(environment).get("CLUSTER_NAME") != cluster.name:
        known = values(cluster.topology, pki.fingerprint(cluster.home), _running_tags(cluster))
        _write_compose_files(cluster, known)
        files.replace(environment, env_file(known).encode())
    if not all(_compose_path(cluster, machine).is_file() for machine in cluster.topology.machines):
        # Git shares the variables, but not the Compose files.
        _write_compose_files(cluster, wanted(cluster) | read_env(environment))
    return environment


def _running_tags(cluster: Cluster) -> dict[str, str]:
    """Return the variables that name the running images, or this checkout's if nothing runs."""
    for machine in cluster.topology.machines:
        # An unreachable machine must not prevent work on the others.
        with ignoring(CitadelleError):
            found = engine.containers.find(*owned(cluster, "container", [machine]))
            if running := [one.image for one in found if one.image.startswith(f"{cluster.name}/")]:
                newest_first = engine.images.identifiers(f"{cluster.name}/*", machine)
                return _tags_among(cluster.topology, [*running, *newest_first])
    return image_tags(cluster.topology)


def _tags_among(topology: Topology, names: Sequence[str]) -> dict[str, str]:
    """Return the variables that name the first image of each stage, or else this checkout's."""
    tags = image_tags(topology, images.edition_of(names[0]))
    for name in reversed(names):
        if variable := TAG_VARIABLES.get(images.stage_of(name)):
            digest, edition = images.tag_of(name).partition("-")[0], images.edition_of(name)
            tags[variable] = f"{digest}-{edition}" if edition else digest
    return tags


def image(cluster: Cluster, stage: str) -> str:
    """Return the name of an image that the cluster runs on; a newer one may await `roll`."""
    known, s = read_env(ensure(cluster)), cluster.settings
    # A copy may be of another major version than the cluster.
    same = known.get(MAJOR) == s.pg_major
    own = known["PG_SUFFIX"] if same else images.suffix(s)
    more = own if stage in images.WITH_POSTGRESQL else ""
    return f"{cluster.name}/{stage}:{known[TAG_VARIABLES[stage]]}{more}"


def tools_image(cluster: Cluster, machine: Machine) -> LocatedName:
    """Return the tools' image on a machine. No container holds it, so a prune removes it."""
    found = LocatedName(image(cluster, TOOLS), machine)
    if found == images.name(cluster.topology, TOOLS):
        image_build.provide(cluster, TOOLS, machine)
    if not engine.images.exists(found):
        raise CitadelleError(f"L'image {found} manque sur {machine.name} : lancez « invoke up ».")
    return found


def project(cluster: Cluster) -> engine.compose.Project:
    """Return the cluster's Compose project; ``Topology.service`` names its services."""
    return engine.compose.Project(cluster.home.compose_env, partial(_compose_path, cluster))


def up(
    cluster: Cluster, *names: str, alone: bool = False, start: bool = True, orphans: bool = True
) -> None:
    """Create or replace the containers of present nodes, unless their disks are being moved."""
    services = [*map(cluster.topology.service, cluster.topology.present(names))]
    disk_checks.refuse_unfinished(cluster, services)
    project(cluster).up(*services, alone=alone, start=start, orphans=orphans)


def tools_command(cluster: Cluster, *argv: str, terminal: bool) -> list[str]:
    """Return a command line that runs a program in a temporary tools container."""
    ensure(cluster)
    found = _with_reachable_tools(cluster)
    tools_image(found, found.topology.machine(TOOLS))
    return project(found).run_command(found.topology.service(TOOLS), *argv, terminal=terminal)


def _with_reachable_tools(cluster: Cluster) -> Cluster:
    """Return the cluster with its tools on the first reachable machine that has a PostgreSQL.

    Raises:
        CitadelleError: when there is no such machine.
    """
    silent = containers.unreachable(cluster, cluster.pg)
    if cluster.pg[0] not in silent:
        return cluster
    if not (left := [node for node in cluster.pg if node not in silent]):
        raise CitadelleError("Aucune machine de PostgreSQL ne répond : voir « invoke status ».")
    return with_tools_beside(cluster, left[0])


def with_tools_beside(cluster: Cluster, node: str) -> Cluster:
    """Deliver the tools' files to a node's machine; return the cluster with its tools there."""
    if cluster.topology.machine(node) == cluster.topology.machine(TOOLS):
        return cluster
    topology = dataclasses.replace(cluster.topology, tools_on=cluster.topology.machine(node))
    found = dataclasses.replace(cluster, topology=topology)
    delivery.deliver(found, image(cluster, "pod"), [OPERATOR])
    return found
