"""List, inspect and remove engine objects by kind: container, volume, network or image."""

from __future__ import annotations

import json
from collections.abc import Iterable
from itertools import chain

from citadelle.clients.engine import api, containers, hosts, images, networks, volumes
from citadelle.model.topology.inventory import HERE, LocatedName, Machine


def names(kind: str, machines: Iterable[Machine] = (HERE,), **labels: str | None) -> list[str]:
    """Return the names of the objects of a kind that carry all labels (None: any value), sorted."""

    def listed(machine: Machine) -> set[LocatedName]:
        rows = api.list_objects(kind, machine, labels)
        if kind == "image":
            return {
                LocatedName(name, machine) for row in rows for name in images.tags(row, machine)
            }
        if kind == "container":
            return {*containers.named(rows, machine)}
        return {LocatedName(row["Name"], machine) for row in rows}

    return sorted(chain.from_iterable(hosts.each(machines, listed).values()))


def labels_of(kind: str, name: str) -> dict[str, str]:
    """Return the Citadelle labels of an object."""
    (found,) = api.inspect(kind, name)
    return api.own_labels(found.get("Config", found).get("Labels"))


def described(kind: str, *names: str) -> str:
    """Return the full `inspect` output of some objects, as text to search."""
    return json.dumps(api.inspect(kind, *names), ensure_ascii=False)


def remove(kind: str, *names: str) -> None:
    """Remove containers (even running ones), unused volumes or unused networks."""
    {"container": containers, "volume": volumes, "network": networks}[kind].remove(*names)
