"""Protect volumes from `docker volume prune` with a container that references them.

A machine has at most one guard container. It never starts, and is not labelled as the cluster's.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable

from citadelle import pki
from citadelle.base.workspace import origin
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Confined, Volume, owned
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import Machine

# Volumes with these prefixes hold irreplaceable data. The last four exist only during a move.
PROTECTED_PREFIXES = (
    "data",
    "wal",
    "log",
    "journal",
    "spool",
    "archive",
    "backup",
    "drill",
    "copies",
    "silences",
    "copie",
    "bascule",
    "depart",
    "ancien",
)


def pod_image(cluster: str, machine: Machine) -> str | None:
    """Return the newest pod image on a machine, or None if there is none yet."""
    return next(iter(engine.images.identifiers(f"{cluster}/pod", machine).values()), None)


def find(cluster: str, ca: str, machines: Iterable[Machine]) -> list[str]:
    """Return the names of a cluster's guard containers."""
    return engine.names("container", machines=machines, keeps=cluster, authority=ca)


def protect(
    cluster: Cluster, machine: Machine, *, stopping: bool = False, but: Collection[str] = ()
) -> None:
    """Protect the volumes that no running service mounts, or all of them if ``stopping``."""
    volumes = {
        name
        for name in owned(cluster, "volume", [machine])
        if name.removeprefix(f"{cluster.name}_").partition("-")[0] in PROTECTED_PREFIXES
        and name not in but
    }
    if volumes and not stopping:
        services = engine.containers.find(*owned(cluster, "container", [machine]))
        volumes -= {
            v for one in services if one.lasting and one.running for v in one.volumes.values()
        }
    before = find(cluster.name, pki.fingerprint(cluster.home), [machine])
    pod = pod_image(cluster.name, machine) if volumes else None
    if volumes and not pod:
        return
    # The name also depends on the image, so that the guard does not pin an old one.
    digest = hashlib.sha256(str([pod, *sorted(volumes)]).encode()).hexdigest()
    name = f"{cluster.name}_garde-{digest[:8]}"
    # Create the new guard first, so that the volumes are never unprotected.
    if pod and name not in before:
        _create(cluster, name, pod, sorted(volumes))
    engine.containers.remove(*[one for one in before if one != name])


def protect_everywhere(cluster: Cluster, *, stopping: bool = False) -> None:
    """Protect the volumes on every machine."""
    engine.each(cluster.topology.reachable, lambda one: protect(cluster, one, stopping=stopping))


def _create(cluster: Cluster, name: str, pod: str, volumes: Iterable[str]) -> None:
    marks = {**UNLISTED, "keeps": cluster.name, "origin": origin()}
    marks["authority"] = pki.fingerprint(cluster.home)
    # With nocopy, the engine mounts nothing at creation, so a disk may be absent.
    mounts = [Volume(one, f"/{one}", read_only=True, nocopy=True) for one in volumes]
    Confined(pod, user=65534, name=name, labels=marks, mounts=mounts).create("true")
