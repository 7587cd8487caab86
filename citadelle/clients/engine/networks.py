"""Inspect, create and remove bridge networks."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from citadelle.clients.engine import api, cli, hosts, podman
from citadelle.model.topology.inventory import HERE, LocatedName, Machine


@dataclass(frozen=True)
class Network:
    """A network, with its Citadelle ``labels`` and its running containers (``members``).

    A ``closed`` network serves published ports but allows no outbound connection. On Podman, this
    relies on the nftables table of scripts/server/citadelle-reseau, hence ``needs_filter``.
    """

    name: str
    labels: Mapping[str, str] = field(default_factory=dict)
    driver: str = "bridge"
    bridge: str = ""
    subnets: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    internal: bool = False
    closed: bool = False
    needs_filter: bool = False
    ipv6: bool = False
    attachable: bool = False


def parse(row: api.Json, machine: Machine = HERE) -> Network:
    """Build a Network from the JSON of `inspect`."""
    options = row["Options"] or {}
    bridge = options.get(podman.BRIDGE) or f"br-{row['Id'][:12]}"
    closed = options.get(podman.MASQUERADE) == "false"
    if on_podman := hosts.is_podman(machine):
        bridge = api.call(machine, f"{api.LIBPOD}/networks/{row['Id']}/json").get(
            "network_interface", ""
        )
        closed = bridge.startswith(podman.CLOSED)
    return Network(
        name=LocatedName(row["Name"], machine),
        labels=api.own_labels(row["Labels"]),
        driver=row["Driver"],
        bridge=bridge,
        subnets=tuple(one["Subnet"] for one in row["IPAM"]["Config"] or () if "Subnet" in one),
        members=tuple(one["Name"] for one in (row.get("Containers") or {}).values()),
        internal=row["Internal"],
        closed=closed,
        needs_filter=on_podman,
        ipv6=row["EnableIPv6"],
        attachable=row["Attachable"] or row["Ingress"],
    )


def get(name: str) -> Network:
    """Return a network that must exist."""
    return parse(api.inspect("network", name)[0], hosts.where(name))


def everything(machine: Machine = HERE) -> list[Network]:
    """Return all the networks of a machine, Citadelle's or not, without their members."""
    return [parse(row, machine) for row in api.list_objects("network", machine, {})]


def create_closed(name: str, labels: Mapping[str, str]) -> None:
    """Create a network that allows no outbound connection."""
    options = {podman.MASQUERADE: "false"}
    if hosts.is_podman(hosts.where(name)):
        options = podman.bridge(name, podman.CLOSED)
    cli.docker("network", "create", *cli.options(opt=options), *cli.labels(labels), name)


def create_internal(name: str, subnet: str, labels: Mapping[str, str]) -> None:
    """Create a network that only its containers and their machine reach."""
    cli.docker("network", "create", "--internal", f"--subnet={subnet}", *cli.labels(labels), name)


def connect(network: str, container: str) -> None:
    """Connect a container to an additional network."""
    cli.docker("network", "connect", network, container)


def remove(*names: str) -> None:
    """Remove networks that no container uses."""
    if names:
        cli.docker("network", "rm", *names)
