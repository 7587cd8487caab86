"""Check that each engine grants the open-file limits of the containers that a plan creates."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from citadelle.apply.plan.desired import Desired
from citadelle.apply.state.observed import Observed
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import count
from citadelle.clients import engine
from citadelle.clients.engine import hosts
from citadelle.clients.oneoff import prune_guard
from citadelle.clients.oneoff.confined import UNLISTED, Confined
from citadelle.model.topology import Topology, open_files
from citadelle.model.topology.inventory import Machine
from citadelle.model.topology.roles import Container


def check(desired: Desired, observed: Observed) -> None:
    """Raise CitadelleError if a new or redefined container could not start on its engine."""
    topology = desired.topology
    limits = open_files.limits(topology)
    asked: dict[Machine, dict[Container, int]] = {}
    for container in topology.containers:
        machine = topology.machine(container.node)
        instance = observed.containers.get(container.name)
        changes = not instance or instance.definition != desired.definitions[container.name]
        if changes and container.role in limits and machine.name not in observed.health.silent:
            asked.setdefault(machine, {})[container] = limits[container.role]
    by_machine = engine.each(asked, lambda machine: [*_refusals(topology, machine, asked[machine])])
    if refusals := [line for lines in by_machine.values() for line in lines]:
        raise CitadelleError("\n".join([*refusals, "Rien n'a été arrêté."]))


def _refusals(
    topology: Topology, machine: Machine, asked: Mapping[Container, int]
) -> Iterator[str]:
    """Yield, in French, the limits that an engine refuses, then how to raise its own."""
    # A machine without an image runs no node yet, so nothing can be stopped there.
    if not (image := prune_guard.pod_image(topology.settings.cluster_name, machine)):
        return
    most = max(asked.values())
    if granted(image, most) >= most:
        return
    ceiling = granted(image)
    over = {one: limit for one, limit in asked.items() if limit > ceiling or limit == most}
    for role, limit in {one.role: limit for one, limit in over.items()}.items():
        names = ", ".join(one.name for one in over if one.role is role)
        lower = f" Baissez {open_files.SETTINGS[role]}." if limit > open_files.LEAST else ""
        yield (
            f"{names} : il faut {count(limit)} fichiers ouverts, et le moteur de {machine.name} "
            f"en accorde {count(ceiling)}.{lower}"
        )
    podman = hosts.is_podman(machine)
    units = "podman-citadelle.service" if podman else "containerd.service et docker.service"
    yield (
        f"Pour relever la limite de {machine.name} : « LimitNOFILE={most} » dans {units} (« sudo "
        "systemctl edit »), avec fs.nr_open au moins aussi grand, puis redémarrez le moteur."
    )


def granted(image: str, limit: int = 0) -> int:
    """Return the hard limit of a container that asks for ``limit``; 0 if the engine refuses it.

    No API reports an engine's ceiling, which depends on its own limit and on its capabilities.
    """
    probe = Confined(image, user=65534, labels=UNLISTED, open_files=limit)
    try:
        return int(probe.run("sh", "-c", "ulimit -Hn"))
    except CitadelleError as error:
        # Both runc and crun name setrlimit(2) or its resource.
        if limit and "rlimit" in str(error).lower():
            return 0
        raise
