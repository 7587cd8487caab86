"""Inspect how each container is confined, and compare it with the privileges that it should have.

There are two sources: the engine's description of the container, and /proc inside it. Each rule is
a pure function that yields its faults, in French, and nothing when the container conforms.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from citadelle.audit.inspection.privileges import CAPABILITIES, Expected, expected_containers
from citadelle.audit.reads import cached, nothing_read
from citadelle.base.environment import NO_CORE
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.engine import security
from citadelle.clients.engine.images import Image
from citadelle.clients.engine.security import KNOWN_LABELS, Confinement
from citadelle.clients.oneoff.confined import owned
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import TOOLS
from citadelle.shared.name_resolution import RESOLVER_UID

Rule = Callable[[Expected, Confinement], Iterator[str]]

SOCKETS = ("docker.sock", "containerd.sock", "podman.sock", "crio.sock")
# These options disable a protection (docker run manual, "Security configuration").
LOOSENED = ("unconfined", "label=disable", "label:disable")
# The variables that the images and docker/compose.yaml.j2 define. None of them is secret.
VARIABLES = {"PATH", "LANG", "DEBIAN_FRONTEND", "OPENSSL_CONF", "PGHOST", "PGCONNECT_TIMEOUT"}
VARIABLES |= {"OUTSIDE_NAMES", "READ_HOOK", "NODE", "ALERTS_PORT"}

# One command reads everything. A process that exits between the listing and the read is skipped;
# `parse_proc` checks that process 1 was read.
READ_PROC = (
    'for file in /proc/[0-9]*/status; do cat "$file" 2>/dev/null; done; '
    "echo ===; cat /proc/self/mounts; echo ===; cat /proc/1/limits"
)
CORE_LIMITS = re.compile(r"^Max core file size +(\S+) +(\S+)", re.MULTILINE)
# These file systems belong to the kernel and the engine (OCI runtime specification, config-linux).
SYSTEM = ("/proc", "/dev", "/sys")
FILTERED = "2"  # SECCOMP_MODE_FILTER (linux/seccomp.h)
TMPFS_FLAGS = {"nosuid", "nodev", "noexec"}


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


@cached
def inspected(cluster: Cluster) -> dict[str, Confinement]:
    """Return the engine's description of each container, by its name in the topology."""
    names = owned(cluster, "container")
    return by_name(cluster.topology, security.find(*names))


def described(cluster: Cluster, name: str) -> Confinement:
    """Return the engine's description of one container; raise CitadelleError if it is absent."""
    if name not in inspected(cluster):
        raise CitadelleError(f"{name} est absent, et n'a pas été examiné : lancez « invoke up ».")
    return inspected(cluster)[name]


@dataclass(frozen=True)
class RunningImage:
    """An image that containers run; ``identifier`` carries the machine that has it."""

    name: str
    identifier: str
    image: Image

    def __str__(self) -> str:
        return f"{self.name} ({engine.where(self.identifier).name})"


@cached
def running_images(cluster: Cluster) -> list[RunningImage]:
    """Return the images that the containers run, once for each machine.

    The operator's own images of the same names may differ from them.
    """
    found = {}
    for row in expected_containers(cluster.topology):
        container = described(cluster, row.name).container
        key = engine.where(container.image_id), container.image_id
        if key not in found:
            image = engine.images.get(container.image_id)
            found[key] = RunningImage(container.image, container.image_id, image)
    return list(found.values())


def by_name(topology: Topology, found: list[Confinement]) -> dict[str, Confinement]:
    """Index containers by name, and replace the container ID in their network mode by a name."""
    names = {item.container.id: topology.short(item.container.name) for item in found}
    modes = {f"container:{identifier}": f"container:{name}" for identifier, name in names.items()}
    return {
        names[item.container.id]: replace(
            item, network_mode=modes.get(item.network_mode, item.network_mode)
        )
        for item in found
    }


def is_operator_container(found: Confinement) -> bool:
    """Return whether this is an operator's tools container, or a restored side copy."""
    return found.container.service == TOOLS or "copy" in found.container.labels


@cached
def proc_states(cluster: Cluster) -> dict[str, ProcState]:
    """Return the processes, mounts and routes that /proc shows in each container."""
    names = [
        row.name for row in expected_containers(cluster.topology) if row.name in inspected(cluster)
    ]

    def read(name: str) -> ProcState:
        text = engine.execute(cluster.topology.container(name), "sh", "-c", READ_PROC)
        return parse_proc(name, text)

    with ThreadPoolExecutor(len(names) or 1) as pool:
        return dict(zip(names, pool.map(read, names), strict=True))


@dataclass(frozen=True)
class Mount:
    """One line of /proc/self/mounts."""

    place: str
    kind: str
    options: frozenset[str]


@dataclass(frozen=True)
class ProcState:
    """What /proc shows in a container: its own processes' status, and its mounts.

    ``core_limits`` are the soft and hard RLIMIT_CORE of process 1, which the others inherit.
    """

    processes: tuple[dict[str, str], ...]
    mounts: tuple[Mount, ...]
    core_limits: tuple[str, str]


KernelRule = Callable[[Expected, ProcState], Iterator[str]]


def parse_proc(name: str, text: str) -> ProcState:
    """Parse the output of ``READ_PROC`` in a container.

    Raises:
        CitadelleError: when it lacks process 1, its limits or the root's mount.
    """
    statuses, _, rest = text.partition("===\n")
    mounts, _, limits = rest.partition("===\n")
    core = CORE_LIMITS.search(limits)
    if core is None:
        raise nothing_read(name, "limites du processus 1")
    rows = (line.split() for line in mounts.splitlines())
    found = ProcState(
        _descendants_of_init(
            [_status_fields(part) for part in f"\n{statuses}".split("\nName:")[1:]]
        ),
        tuple(Mount(row[1], row[2], frozenset(row[3].split(","))) for row in rows),
        (core[1], core[2]),
    )
    if not any(process["Pid"] == "1" for process in found.processes):
        raise nothing_read(name, "processus 1")
    if not any(mount.place == "/" for mount in found.mounts):
        raise nothing_read(name, "montage de la racine")
    return found


def _status_fields(text: str) -> dict[str, str]:
    lines = (line.partition(":") for line in f"Name:{text}".splitlines())
    return {key: value.strip() for key, _, value in lines}


def _descendants_of_init(statuses: list[dict[str, str]]) -> tuple[dict[str, str], ...]:
    """Return process 1 and its descendants, which leaves out those of `docker exec`."""
    family = {"1"}
    for _ in statuses:  # the tree is at most this deep
        family |= {s["Pid"] for s in statuses if s["PPid"] in family}
    return tuple(s for s in statuses if s["Pid"] in family)


def process_accounts(expected: Expected, found: ProcState) -> Iterator[str]:
    """Yield a fault for processes with an unexpected uid, with several uids, or in group root."""
    for process in found.processes:
        if len(set(process["Uid"].split())) > 1:
            yield f"processus {process['Name']} : plusieurs comptes ({process['Uid']})"
        if process["Uid"].split()[0] != "0" and "0" in process["Gid"].split():
            yield f"processus {process['Name']} : groupe root"
    seen = {int(uid) for process in found.processes for uid in process["Uid"].split()}
    wanted = {uid for uid, _ in expected.rights.processes}
    if seen != wanted:
        yield f"comptes des processus : {sorted(seen)} au lieu de {sorted(wanted)}"


def process_capabilities(expected: Expected, found: ProcState) -> Iterator[str]:
    """Yield each process that has, or could regain, capabilities other than the listed ones."""
    for process in found.processes:
        uid = int(process["Uid"].split()[0])
        allowed = [
            _capability_mask(names) for owner, names in expected.rights.processes if owner == uid
        ]
        # The resolver passes its capability on to nft.
        exact = () if uid == RESOLVER_UID else ("CapInh", "CapAmb")
        for kind in (k for k in ("CapPrm", "CapEff", "CapInh", "CapAmb") if k not in exact):
            if (mask := int(process[kind], 16)) not in allowed:
                yield f"processus {process['Name']} (uid {uid}) : {kind} = {mask:#x}"
        passed = int(process["CapPrm"], 16) if expected.rights.ambient else 0
        rest = {
            "CapBnd": _capability_mask(expected.rights.bounding),
            **dict.fromkeys(exact, passed),
        }
        for kind, wanted in rest.items():
            if (mask := int(process[kind], 16)) != wanted:
                yield f"processus {process['Name']} : {kind} = {mask:#x} au lieu de {wanted:#x}"


def no_new_privileges(_: Expected, found: ProcState) -> Iterator[str]:
    """Yield each process that could gain privileges through a setuid program."""
    for process in found.processes:
        if process["NoNewPrivs"] != "1":
            yield f"processus {process['Name']} : NoNewPrivs = {process['NoNewPrivs']}"


def seccomp(_: Expected, found: ProcState) -> Iterator[str]:
    """Yield each process that has no seccomp filter."""
    for process in found.processes:
        if process["Seccomp"] != FILTERED:
            yield f"processus {process['Name']} : Seccomp = {process['Seccomp']}"


def core_files(_: Expected, found: ProcState) -> Iterator[str]:
    """Yield a fault if a crash can write a core file, or if a process can allow itself one."""
    soft, hard = found.core_limits
    if {soft, hard} != {str(NO_CORE)}:
        yield f"fichiers core possibles (limite {soft}:{hard} au lieu de {NO_CORE}:{NO_CORE})"


def writable_mounts(expected: Expected, found: ProcState) -> Iterator[str]:
    """Yield each writable mount that is neither a data volume nor a listed, restricted tmpfs."""
    data = {place for _, place, writable in expected.mounts if writable}
    for mount in found.mounts:
        if mount.place.startswith(SYSTEM) or "rw" not in mount.options:
            continue
        if mount.place in expected.rights.tmpfs:
            if missing := TMPFS_FLAGS - mount.options:
                yield f"{mount.place} sans {', '.join(sorted(missing))}"
        elif mount.place not in data:
            yield f"{mount.place} inscriptible"


def _capability_mask(names: frozenset[str]) -> int:
    return sum(1 << CAPABILITIES[name] for name in names)
