"""Inspect how each container is confined, and compare it with the privileges that it should have.

There are two sources: the engine's description of the container, and /proc inside it. Each rule is
a pure function that yields its faults, in French, and nothing when the container conforms.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from citadelle.audit.controls.rights import Expected
from citadelle.clients.engine.images import Image
from citadelle.clients.engine.security import KNOWN_LABELS, Confinement

Rule = Callable[[Expected, Confinement], Iterator[str]]

SOCKETS = ("docker.sock", "containerd.sock", "podman.sock", "crio.sock")
# These options disable a protection (docker run manual, "Security configuration").
LOOSENED = ("unconfined", "label=disable", "label:disable")
# The variables that the images and docker/compose.yaml.j2 define. None of them is secret.
VARIABLES = {"PATH", "LANG", "DEBIAN_FRONTEND", "OPENSSL_CONF", "PGHOST", "PGCONNECT_TIMEOUT"}
VARIABLES |= {"OUTSIDE_NAMES"}


def account(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault for an unexpected user, or for supplementary groups."""
    if (user := found.user) != expected.rights.account:
        yield f"compte « {user} » au lieu de « {expected.rights.account} »"
    if groups := found.groups:
        yield f"groupes ajoutés : {', '.join(groups)}"


def added_capabilities(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault if the default capabilities are kept, or the added ones are not as listed."""
    if not found.drops_all:
        yield "les capacités par défaut ne sont pas toutes retirées"
    if (added := found.capabilities) != expected.rights.added:
        yield f"capacités ajoutées : {_joined(added)} au lieu de {_joined(expected.rights.added)}"


def privilege(_: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault if the container is privileged, or its processes may gain privileges."""
    if found.privileged:
        yield "conteneur privilégié"
    if not {"no-new-privileges", "no-new-privileges:true"} & set(found.options):
        yield "no-new-privileges absent"


def protections(_: Expected, found: Confinement) -> Iterator[str]:
    """Yield each protection of the engine that is disabled."""
    for option in found.options:
        if option.endswith(LOOSENED):
            yield f"protection retirée : {option}"
    for key in found.unmasked:
        yield f"{key} vide : /proc est ouvert"


def root_file_system(_: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault if the root file system is writable."""
    if not found.read_only:
        yield "racine inscriptible"


def limits(_: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault for a missing memory or process limit, or an exemption from the OOM killer."""
    for limit, what in ((found.memory, "mémoire"), (found.processes, "processus")):
        if limit <= 0:
            yield f"{what} sans limite"
    if found.oom_exempt:
        yield "le noyau ne peut pas le tuer s'il dépasse sa mémoire"


def engine_socket(_: Expected, found: Confinement) -> Iterator[str]:
    """Yield each mounted engine socket: it would give the container root access to the host."""
    for source in found.sources:
        if any(socket in source for socket in SOCKETS):
            yield f"socket du moteur montée : {source}"


def namespaces(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield each namespace that is shared with the host, or with a container of another pod.

    The network mode must already name the container whose network is shared (see `by_name`).
    """
    for key, mode in found.namespaces.items():
        if mode == "host" or mode.startswith("container:"):
            yield f"{key} = {mode}"
    mode = found.network_mode
    if expected.rights.host_network and mode == "host":
        return
    if expected.pod and mode != f"container:{expected.pod}":
        yield f"réseau {mode} au lieu de celui de {expected.pod}"
    if not expected.pod and (
        mode in ("host", "bridge", "default") or mode.startswith("container:")
    ):
        yield f"réseau {mode}"


def devices(_: Expected, found: Confinement) -> Iterator[str]:
    """Yield the host devices that the container can use."""
    yield from (f"{key} : {count}" for key, count in found.devices.items() if count)


def mounts(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield each mount that is unexpected, missing, or has the wrong mode."""
    if found.borrows:
        yield "répertoire de la machine ou volumes d'un autre conteneur montés"
    for mount in found.mounts:
        if mount.kind not in ("volume", "tmpfs"):
            yield f"{mount.kind} {mount.source} monté sur {mount.place}"
    volumes = {(m.source, m.place, m.writable) for m in found.mounts if m.kind == "volume"}
    for name, place, writable in sorted(volumes ^ expected.mounts):
        state = "en trop" if (name, place, writable) in volumes else "manque"
        yield f"volume {state} : {name} sur {place} ({'rw' if writable else 'ro'})"
    if found.tmpfs != expected.rights.tmpfs:
        yield f"tmpfs : {_joined(found.tmpfs)} au lieu de {_joined(expected.rights.tmpfs)}"


def networks(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault if the container is not on exactly its expected networks."""
    cluster = found.container.labels.get("cluster", "")
    attached = {n.removeprefix(f"{cluster}_") for n in found.container.addresses}
    attached -= {"none", "host"} if expected.rights.host_network else {"none"}
    shared = found.network_mode.startswith("container:")
    if (attached if not shared else set()) != expected.networks:
        yield f"réseaux : {_joined(attached)} au lieu de {_joined(expected.networks)}"


def ports(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield each published port, with its address, that differs from what .env asks for."""
    if found.publishes_all:
        yield "tous les ports de l'image sont publiés"
    for published in ({*found.asked_ports}, {*found.container.ports}):
        wanted = {(f"{port}/tcp", host, str(at)) for port, host, at in expected.ports}
        for key, host, at in sorted(published ^ wanted):
            state = "en trop" if (key, host, at) in published else "manque"
            yield f"port publié {state} : {host or 'toutes les adresses'}:{at} vers {key}"


def restart_and_health(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault for a wrong restart policy or a missing health check."""
    if (policy := found.container.restart_policy) != "unless-stopped":
        yield f"politique de redémarrage « {policy} »"
    if expected.rights.health and not found.container.health_check:
        yield "aucun contrôle de santé"


def logging(_: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault if the container's log could fill the host's disk."""
    if found.log_driver not in ("json-file", "local") or not found.log_bounded:
        yield f"journal sans borne ({found.log_driver})"


def image(expected: Expected, found: Confinement) -> Iterator[str]:
    """Yield a fault for an outdated image, or for an unexpected variable or label."""
    if (name := found.container.image) != expected.image:
        yield f"image {name} au lieu de {expected.image}"
    yield from unexpected_metadata(found)


def unexpected_metadata(found: Confinement | Image) -> Iterator[str]:
    """Yield the name, never the value, of each unexpected variable or label."""
    for name in found.variables:
        if name not in VARIABLES:
            yield f"variable d'environnement inattendue : {name}"
    for label in found.label_names:
        if not label.startswith(KNOWN_LABELS):
            yield f"étiquette inattendue : {label}"


def _joined(names: set[str] | frozenset[str]) -> str:
    return ", ".join(sorted(names)) or "aucun"
