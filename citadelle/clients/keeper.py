"""A container that never starts and names volumes: `docker volume prune` spares what one names.

One a machine at most. It lacks the cluster's own labels: it is none of the cluster's containers.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable

from citadelle import pki
from citadelle.base.workspace import origin
from citadelle.clients import engine
from citadelle.clients.confined import Confined, owned
from citadelle.model.cluster import Cluster
from citadelle.model.located import Located, Machine

# What cannot be made again, by the first word of its name; then what a move leaves for a while.
KEPT = ("data", "wal", "log", "archive", "backup", "drill", "copies", "copie", "bascule", "ancien")


def image(cluster: str, machine: Machine) -> Located | None:
    """Return the newest image of the pods that a machine has; None before the first."""
    found = engine.docker("image", "ls", "--quiet", f"{cluster}/pod", on=machine).split()
    return Located(found[0], machine) if found else None


def found(cluster: str, ca: str, machines: Iterable[Machine]) -> list[str]:
    """Return those of a cluster."""
    return engine.names("container", machines=machines, keeps=cluster, authority=ca)


def hold(
    cluster: Cluster, machine: Machine, *, stopping: bool = False, but: Collection[str] = ()
) -> None:
    """Name the volumes that no running service has; ``stopping``, all of them."""
    volumes = {
        name
        for name in owned(cluster, "volume", [machine])
        if name.removeprefix(f"{cluster.name}_").partition("-")[0] in KEPT and name not in but
    }
    if volumes and not stopping:
        service = "--filter=label=com.docker.compose.oneoff=False"
        said = engine.docker("ps", "--no-trunc", service, "--format={{.Mounts}}", on=machine)
        volumes -= {*said.replace(",", " ").split()}
    before = found(cluster.name, pki.fingerprint(cluster.home), [machine])
    pod = image(cluster.name, machine) if volumes else None
    if volumes and not pod:
        return
    # By its image too: it must not keep an old one from being removed.
    digest = hashlib.sha256(str([pod, *sorted(volumes)]).encode()).hexdigest()
    name = f"{cluster.name}_garde-{digest[:8]}"
    # The new one first: no moment without any.
    if pod and name not in before:
        _create(cluster, name, pod, sorted(volumes))
    if stale := [one for one in before if one != name]:
        engine.docker("rm", "--force", *stale)


def hold_everywhere(cluster: Cluster, *, stopping: bool = False) -> None:
    """Do so on every machine."""
    engine.each(cluster.topology.machines, lambda one: hold(cluster, one, stopping=stopping))


def _create(cluster: Cluster, name: str, pod: str, volumes: Iterable[str]) -> None:
    marks = {"cluster": "", "ca": "", "keeps": cluster.name, "origin": origin()}
    marks["authority"] = pki.fingerprint(cluster.home)
    options = [f"--label=fr.citadelle.{key}={value}" for key, value in marks.items()]
    # Without a copy from the image, the engine mounts nothing: a disk may be absent.
    options += [f"--mount=source={v},target=/{v},readonly,volume-nocopy" for v in volumes]
    bounds = Confined(pod, user=65534, options=options).bounds
    engine.docker("create", f"--name={name}", "--pull=never", *bounds, "--entrypoint=true", pod)
