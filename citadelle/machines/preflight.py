"""Run the read-only checks that must pass before any container is started."""

from __future__ import annotations

import errno
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.engine import api_version
from citadelle.clients.oneoff import volume_files
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import compose, images, placement
from citadelle.deploy.migration import mislabelled
from citadelle.machines import port_collisions, subnet, survey, vip
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FROZEN, MAJOR
from citadelle.model.topology import credentials
from citadelle.model.topology.inventory import HERE, NODE, Machine, refusal
from citadelle.model.topology.roles import UID, Role

# This matches the name and the PID of a listening process in the output of ss(8).
LISTENER = re.compile(r'\(\("([^"]+)",pid=(\d+)')


def check(cluster: Cluster, *, may_move: bool = False) -> None:
    """Raise CitadelleError with every reason not to start, one per line.

    With ``may_move``, the caller first moves the nodes that can change servers.
    """
    pki.require(cluster)
    engine.require()
    machines = cluster.topology.reachable
    problems = [
        *_single_remote_machine(cluster),
        *_moved(cluster),
        *(() if may_move else _not_moved_yet(cluster)),
        *(one for machine in machines for one in foreign_objects(cluster, machine)),
        *_frozen(cluster),
        *(one for machine in machines for one in _unfit(cluster, machine)),
        *vip.refusals(cluster),
        *subnet.refusals(cluster),
        *(port_collisions.refusals(cluster) if cluster.topology.several else ()),
        # With several machines, `invoke machines.check` checks other ports, memory and disk space.
        *([] if cluster.topology.several else (*_busy_ports(cluster), *_resources(cluster.home))),
    ]
    if problems:
        raise CitadelleError("\n".join(problems))


def refuse_undeclared_nodes(cluster: Cluster) -> None:
    """Raise CitadelleError if a node has containers or data but is missing from machines.yml.

    Compose would remove them whatever depends on them, and etcd would still count a lost member.
    """
    if found := undeclared_nodes(cluster):
        raise CitadelleError(
            f"{', '.join(found)} : conteneurs ou données présents, et plus de ligne dans "
            "machines.yml. Remettez-la et démarrez ; pour retirer le nœud d'un cluster en marche : "
            f"« invoke node.remove {found[0]} »."
        )


def undeclared_nodes(cluster: Cluster) -> list[str]:
    """Return the nodes that have containers or data but are missing from machines.yml."""
    machines = cluster.topology.reachable
    containers = engine.names("container", machines=machines, cluster=cluster.name)
    names = map(cluster.topology.short, containers)
    found = {name.partition("-")[0] for name in names} | nodes_with_data(cluster)
    return sorted(n for n in found - {*cluster.topology.nodes} if NODE.fullmatch(n))


def nodes_with_data(cluster: Cluster) -> set[str]:
    """Return the nodes that have a data volume."""
    start = f"{cluster.name}_data-"
    names = engine.names("volume", machines=cluster.topology.reachable, cluster=cluster.name)
    return {name.removeprefix(start) for name in names if name.startswith(start)}


def refuse_new_members(cluster: Cluster, reason: str = "") -> None:
    """Raise CitadelleError if new etcd members would start beside ones that do not know them.

    `join.add` adds members one at a time to a healthy quorum. ``reason`` says why it cannot.
    """
    known = nodes_with_data(cluster)
    new = [node for node in cluster.topology.present(cluster.etcd) if node not in known]
    if new and any(_has_run(cluster, node) for node in cluster.etcd if node in known):
        raise CitadelleError(
            f"{', '.join(new)} : un membre d'etcd n'entre que dans un cluster en marche et sain, "
            "sans autre changement. Relancez dans une minute si une machine vient de mourir, ou "
            f"retirez sa ligne de machines.yml, « invoke up », puis remettez-la.{reason}"
        )


def _has_run(cluster: Cluster, member: str) -> bool:
    """Tell whether an etcd member has data. An interrupted first `up` leaves empty volumes."""
    image = cluster.topology.there(images.name(cluster.topology, "pod"), member)
    try:
        return bool(volume_files.content(cluster, member, "etcd", UID[Role.ETCD], image))
    except CitadelleError:  # there is no image to check with, so assume that it has
        return True


def _unfit(cluster: Cluster, machine: Machine) -> Iterator[str]:
    """Refuse a machine on which pods would not work, unless it has some already."""
    if not owned(cluster, "container", [machine]):
        found = [*survey.blocking(survey.inspect(machine)), *api_version.refusals(machine)]
        yield from (f"{machine.name} : {one}." for one in found)


def _single_remote_machine(cluster: Cluster) -> Iterator[str]:
    """Refuse a single-machine cluster that is driven over SSH, which would give no protection."""
    for machine in cluster.topology.reachable:
        if machine.ssh and not cluster.topology.several:
            yield refusal(
                machine.line,
                f"{machine.name} : seul, il se conduit sur place (retirez « ssh ») ; par SSH, il "
                "en faut plusieurs",
            )


def _moved(cluster: Cluster) -> Iterator[str]:
    """Refuse a node whose data are on another reachable machine, as it would then exist twice."""
    start = f"{cluster.name}_data-"
    fixed = {*cluster.topology.nodes} - {*placement.movable(cluster.topology)}
    if not cluster.topology.several:
        return
    for volume in owned(cluster, "volume"):
        node = volume.removeprefix(start)
        there = engine.where(volume)
        if node in fixed and there != cluster.topology.machine(node):
            yield refusal(
                cluster.topology.inventory.node(node).line,
                f"{node} a ses données sur {there.name} : remettez-l'y ; si {there.name} ne sert "
                "plus, arrêtez-la et retirez-la du fichier (docs/maintenance.md)",
            )


def _not_moved_yet(cluster: Cluster) -> Iterator[str]:
    for move in placement.misplaced(cluster):
        if move.carries_data:
            yield f"{move.node} a ses données sur {move.machine.name} : « invoke up » le déplace."


def foreign_objects(cluster: Cluster, machine: Machine) -> Iterator[str]:
    """Refuse a machine's volumes, containers and networks of a same-named cluster of another CA."""
    ours = pki.fingerprint(cluster.home)
    for kind, french in (("volume", "volume"), ("container", "conteneur"), ("network", "réseau")):
        foreign = mislabelled.of_other_authority(cluster, kind, machine)
        if foreign and mislabelled.find(cluster, kind, machine):
            yield (
                f"Le {french} {min(foreign)} a été créé depuis un autre dossier, sous le nom de ce "
                "cluster : « invoke up » le remplace, et garde les données."
            )
        elif foreign:
            authority = engine.labels_of(kind, min(foreign)).get("ca", "inconnue")
            more = f" (et {quantity(len(foreign) - 1, 'autre')})" if len(foreign) > 1 else ""
            yield (
                f"Le {french} {min(foreign)}{more} appartient à un "
                f"cluster « {cluster.name} » d'une autre autorité ({authority}, ici {ours}) : "
                "remettez son build/pki, changez CLUSTER_NAME, ou « invoke destroy --ca "
                f"{authority} »."
            )


def _frozen(cluster: Cluster) -> Iterator[str]:
    """Refuse a change, since the last `up`, to a setting that the existing data depend on."""
    before = compose.read_env(cluster.home.compose_env)
    if before.get("CLUSTER_NAME") != cluster.name or not owned(cluster, "volume"):
        return
    for name, consequence in credentials.IRREPLACEABLE.items():
        digest = credentials.digest(cluster.settings, name)
        rotated = name == "BACKUP_KEY" and credentials.recorded_stanza(cluster.settings, before)
        if before.get(name, digest) != digest and not rotated:
            yield (
                f"{name} a changé (un .env refait ?) : {consequence}. Remettez l'ancien .env, ou "
                "repartez de rien (« invoke destroy »). « invoke rotate --passwords » était en "
                "cours ? Relancez-le."
            )
    # Another workstation has no such record, so machines/data_volumes.py also checks the data.
    known = before.get(MAJOR, cluster.settings.pg_major)
    if known != cluster.settings.pg_major:
        yield (
            f"{MAJOR} = {cluster.settings.pg_major} : les données sont de PostgreSQL {known}. "
            f"Remettez {known} dans .env ; « invoke upgrade » change de version."
        )
    for name in FROZEN:
        wanted = getattr(cluster.settings, name.lower())
        if before.get(name, wanted) != wanted:
            yield (
                f"{name} = {wanted} : les données ont été créées avec « {before[name]} », qui ne "
                "change plus. Remettez-le dans .env, ou repartez de rien (« invoke destroy »)."
            )


def _busy_ports(cluster: Cluster) -> Iterator[str]:
    """Name every published port that something else already holds."""
    ours = set(_published(engine.names("container", ca=pki.fingerprint(cluster.home))))
    bind = cluster.settings.bind_address
    for endpoint in cluster.topology.endpoints:
        if (bind, endpoint.port) in ours:
            continue
        reason = _unusable(bind, endpoint.port)
        if reason == errno.EADDRNOTAVAIL:
            yield f"BIND_ADDRESS = {bind} n'est pas une adresse de cette machine (« ip address »)."
            return
        if reason == errno.EADDRINUSE:
            yield (
                f"Le port {bind}:{endpoint.port} ({endpoint.service}, {endpoint.node}) est "
                f"déjà pris{_port_owner(endpoint.port)} : libérez-le ou changez-le dans .env."
            )


def _published(containers: list[str]) -> Iterator[tuple[str, int]]:
    for found in engine.containers.find(*containers):
        yield from ((port.address, int(port.number)) for port in found.ports if found.running)


def _unusable(host: str, port: int) -> int | None:
    """Return the errno from binding a port, or None if it can be bound.

    A permission error (ports below 1024) means nothing, because the engine binds the port.
    """
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            return error.errno
    return None


def _port_owner(port: int) -> str:
    """Describe the container or process that listens on a port, if this account can see it."""
    for container in engine.containers.everything():
        if container.running and any(one.number == str(port) for one in container.ports):
            return f" par le conteneur {container.name}"
    if shutil.which("ss"):
        line = ("ss", "--no-header", "--listening", "--tcp", "--processes", f"sport = :{port}")
        # This only improves the message, so a failure of ss is ignored.
        output = subprocess.run(line, capture_output=True, text=True, check=False).stdout
        if found := LISTENER.search(output):
            return f" par {found[1]} (processus {found[2]})"
    return ""


def _resources(home: Home) -> Iterator[str]:
    if not engine.names("container", ca=pki.fingerprint(home)):  # skip a cluster that is deployed
        yield from survey.capacity_problems(survey.inspect(HERE), ())
