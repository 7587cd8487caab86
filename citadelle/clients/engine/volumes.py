"""Manage volumes, which are in the engine's storage or bind-mounted from a host directory."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from citadelle.clients.engine import api, cli, hosts, podman
from citadelle.model.topology.inventory import LocatedName, Machine

# Deleting terabytes of files can take this long.
REMOVE_SECONDS = 24 * 3600


@dataclass(frozen=True)
class Volume:
    """A volume, with its Citadelle ``labels``, driver ``options`` and host ``mountpoint``."""

    name: str
    labels: Mapping[str, str]
    driver: str
    options: Mapping[str, str]
    mountpoint: str


def _parse(row: api.Json, machine: Machine) -> Volume:
    labels = api.own_labels(row["Labels"])
    options = podman.without_owner(row["Options"] or {})
    return Volume(
        LocatedName(row["Name"], machine), labels, row["Driver"], options, row["Mountpoint"]
    )


def find(machine: Machine, **labels: str) -> list[Volume]:
    """Return the volumes of a machine that carry these labels."""
    return [_parse(row, machine) for row in api.list_objects("volume", machine, labels)]


def get(name: str) -> Volume:
    """Return a volume that must exist."""
    return _parse(api.inspect("volume", name)[0], hosts.where(name))


def bind(directory: str) -> dict[str, str]:
    """Return the options of a volume that bind-mounts a host directory."""
    return {"type": "none", "o": "bind", "device": directory} if directory else {}


def create(
    name: str, labels: Mapping[str, str], directory: str = "", owner: tuple[int, int] = (0, 0)
) -> None:
    """Create a volume unless it exists. Docker ignores ``owner`` and takes it from the image."""
    options = bind(directory)
    if hosts.is_podman(hosts.where(name)):
        options = podman.with_owner(options, *owner)
    cli.docker("volume", "create", *cli.labels(labels), *cli.options(opt=options), name)


def remove(*names: str) -> None:
    """Remove the volumes that exist and are unused. A bind-mounted directory keeps its files."""
    # Given an unknown name, Podman would remove the volume whose name starts with it.
    known = hosts.each(hosts.grouped(names), lambda machine: {one.name for one in find(machine)})
    if present := [name for name in names if name in known[hosts.where(name)]]:
        cli.docker("volume", "rm", "--force", *present, seconds=REMOVE_SECONDS)
