"""Describe a container's security settings in the same terms for Docker and Podman."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import NamedTuple

from citadelle.clients.engine import api, containers, hosts, podman
from citadelle.clients.engine.containers import Container, Port
from citadelle.model.topology.inventory import HERE, Machine

NAMESPACES = ("PidMode", "IpcMode", "UTSMode", "UsernsMode")
# These label prefixes belong to Citadelle, Compose and the engine.
KNOWN_LABELS = ("fr.citadelle.", "com.docker.compose.", podman.BUILDER_LABEL)


class Mount(NamedTuple):
    """A container's mount, whose ``source`` is a volume's name or a host path."""

    kind: str
    source: str
    place: str
    writable: bool


@dataclass(frozen=True)
class Confinement:
    """The security settings that a container was created with.

    ``unmasked`` names the protections of /proc that are off. ``borrows`` is true if it mounts a
    host directory or another container's volumes. ``sources`` lists the sources of all its mounts.
    """

    container: Container
    user: str
    groups: tuple[str, ...]
    drops_all: bool
    capabilities: frozenset[str]
    privileged: bool
    options: tuple[str, ...]
    unmasked: tuple[str, ...]
    read_only: bool
    memory: int
    processes: int
    oom_exempt: bool
    namespaces: dict[str, str]
    network_mode: str
    devices: dict[str, int]
    mounts: tuple[Mount, ...]
    sources: tuple[str, ...]
    borrows: bool
    tmpfs: frozenset[str]
    publishes_all: bool
    asked_ports: tuple[Port, ...]
    log_driver: str
    log_bounded: bool
    variables: tuple[str, ...]
    label_names: tuple[str, ...]


def find(*names: str) -> list[Confinement]:
    """Return the confinement of each named container that exists."""
    rows = zip(names, api.inspect("container", *names, missing_ok=True), strict=True)
    found = [parse(row, hosts.where(name)) for name, row in rows if row]
    return [
        _of_podman(one) if hosts.is_podman(hosts.where(one.container.name)) else one
        for one in found
    ]


def parse(found: api.Json, machine: Machine = HERE) -> Confinement:
    """Build a Confinement from the JSON of Docker's `inspect`."""
    host, config, log = found["HostConfig"], found["Config"], found["HostConfig"]["LogConfig"]
    mounts = [
        Mount(m["Type"], m.get("Name") or m["Source"], m["Destination"], m["RW"])
        for m in found["Mounts"]
    ]
    # Newer versions of Compose list named volumes among the binds, as name:target:mode.
    binds, named = host["Binds"] or [], {(m.source, m.place) for m in mounts if m.kind == "volume"}
    return Confinement(
        container=containers.parse(found, machine),
        user=config["User"],
        groups=tuple(host["GroupAdd"] or ()),
        drops_all=_capabilities(host["CapDrop"]) == {"ALL"},
        capabilities=_capabilities(host["CapAdd"]),
        privileged=host["Privileged"],
        options=tuple(host["SecurityOpt"] or ()),
        unmasked=tuple(key for key in ("MaskedPaths", "ReadonlyPaths") if not host.get(key)),
        read_only=host["ReadonlyRootfs"],
        memory=host["Memory"] or 0,
        processes=host["PidsLimit"] or 0,
        oom_exempt=bool(host["OomKillDisable"]),
        namespaces={key: host[key] for key in NAMESPACES},
        network_mode=host["NetworkMode"],
        devices={
            key: len(host[key] or ()) for key in ("Devices", "DeviceCgroupRules", "DeviceRequests")
        },
        mounts=tuple(mounts),
        sources=(
            *binds,
            *(m.get("Source", "") for m in (*found["Mounts"], *(host.get("Mounts") or ()))),
        ),
        borrows=bool(host["VolumesFrom"])
        or any(tuple(b.split(":")[:2]) not in named for b in binds),
        tmpfs=frozenset(host.get("Tmpfs") or ()),
        publishes_all=host["PublishAllPorts"],
        asked_ports=containers.ports(host["PortBindings"]),
        log_driver=log["Type"],
        log_bounded=bool((log["Config"] or {}).get("max-size")),
        variables=tuple(one.partition("=")[0] for one in config.get("Env") or ()),
        label_names=tuple(config["Labels"] or ()),
    )


def _of_podman(seen: Confinement) -> Confinement:
    """Correct a Confinement with the details that only Podman's native API reports."""
    container = seen.container
    found = api.call(hosts.where(container.name), f"{api.LIBPOD}/containers/{container.id}/json")
    host = found["HostConfig"]
    # Podman reports the mode "bridge" for any bridge network, and calls its default one "podman".
    own = seen.network_mode == "bridge" and "podman" not in container.addresses
    return replace(
        seen,
        # Use the whole bounding set, as CapAdd and CapDrop list only differences from the default.
        drops_all=True,
        capabilities=_capabilities(found["BoundingCaps"]),
        unmasked=("MaskedPaths",) if any(one.startswith("unmask") for one in seen.options) else (),
        network_mode=min(container.addresses, default="bridge") if own else seen.network_mode,
        tmpfs=frozenset(
            place for place, text in host["Tmpfs"].items() if "ro" not in text.split(",")
        ),
        log_bounded=not host["LogConfig"]["Size"].startswith(("0B", "-")),
        variables=tuple(name for name in seen.variables if name not in podman.VARIABLES),
    )


def _capabilities(names: list[str] | None) -> frozenset[str]:
    return frozenset(name.upper().removeprefix("CAP_") for name in names or ())
