"""Read an engine's version and features, and check that a cluster can run on it."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import api, cli, hosts
from citadelle.model.topology.inventory import HERE, Machine

DOCKER, PODMAN = "Docker", "Podman"
# These are the oldest versions that the project has been run on.
OLDEST = {DOCKER: (20, 10), PODMAN: (5, 4)}
SECONDS = 30
INSTALL = "« sudo scripts/install_local_tools.sh --engine »"


@dataclass(frozen=True)
class Info:
    """An engine's features. ``limits`` means memory and PID limits, ``remaps`` userns-remap."""

    product: str
    version: str
    limits: bool = True
    remaps: bool = False
    rootless: bool = False
    selinux: bool = False
    desktop: bool = False
    snap: bool = False

    def __str__(self) -> str:
        return f"{self.product} {self.version}"


def info(machine: Machine = HERE, seconds: float = SECONDS) -> Info:
    """Return an engine's features. Raise CitadelleError if it does not answer."""
    found = api.call(machine, "/info", seconds=seconds)
    options = {one.split(",")[0].removeprefix("name=") for one in found["SecurityOptions"] or ()}
    product = PODMAN if "BuildahVersion" in found else DOCKER
    limits = found["MemoryLimit"] and found["PidsLimit"]
    if hosts.is_podman(machine) and not limits:  # that answer is for cgroup v1
        controllers = api.call(machine, f"{api.LIBPOD}/info")["host"]["cgroupControllers"]
        limits = {"memory", "pids"} <= {*controllers}
    return Info(
        product,
        found["ServerVersion"],
        limits,
        remaps="userns" in options,
        rootless="rootless" in options,
        selinux="selinux" in options,
        desktop="Docker Desktop" in found.get("OperatingSystem", ""),
        snap=found.get("DockerRootDir", "").startswith("/var/snap/"),
    )


def storage(machine: Machine) -> str:
    """Return the directory under which an engine keeps its volumes."""
    if hosts.is_podman(machine):
        return str(api.call(machine, f"{api.LIBPOD}/info")["store"]["volumePath"])
    return str(api.call(machine, "/info", seconds=SECONDS)["DockerRootDir"])


@cache
def has_selinux(machine: Machine) -> bool:
    """Tell whether an engine applies SELinux labels to its containers."""
    return info(machine).selinux


def refusals(found: Info, machine: Machine) -> Iterator[str]:
    """Yield, in French, why no cluster may run on this engine."""
    prepare = "« invoke machines.prepare »" if machine.ssh else INSTALL
    major, minor = oldest = OLDEST[found.product]
    if tuple(map(int, re.findall(r"\d+", found.version)[:2])) < oldest:
        yield f"{found} : {major}.{minor} au moins, mettez-le à jour"
    elif found.product == PODMAN and found.rootless:
        yield (
            "Podman rootless cache l'adresse des clients, et ne monte pas les disques dédiés : "
            f"retirez DOCKER_HOST, puis {prepare}"
        )
    elif found.product == PODMAN and not hosts.is_podman(machine):
        yield f"{found} ne relancerait pas les nœuds au démarrage : {prepare}, sans DOCKER_HOST"
    elif machine.engine not in ("", found.product.lower()):
        yield f"{found} au lieu de « engine: {machine.engine} » : « invoke machines.prepare »"


def require() -> None:
    """Raise CitadelleError unless this machine has a suitable engine and Compose v2."""
    cli.client()
    try:
        found = info()
    except CitadelleError as error:
        raise CitadelleError(
            f"Le moteur Docker ne répond pas : lancez « ./bootstrap » (ou démarrez-le).\n{error}"
        ) from None
    if found.product == PODMAN:
        reasons = list(refusals(found, HERE))
        if reasons:
            raise CitadelleError(f"{reasons[0]}.")
    try:
        cli.docker("compose", "version", seconds=SECONDS)
    except CitadelleError:
        raise CitadelleError(f"Compose v2 manque (docker compose) : lancez {INSTALL}.") from None
