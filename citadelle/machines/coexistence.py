"""Keep the clusters of different folders apart, with distinct names, subnets and ports."""

from __future__ import annotations

import os
import re
import secrets
import socket
import unicodedata
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path

from citadelle import pki
from citadelle.base import files
from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import compose
from citadelle.machines import subnet, survey
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file
from citadelle.model.settings import KINDS
from citadelle.model.topology.inventory import HERE, Machine

# Test clusters take their subnets from 10.208.0.0/16 instead (lab/sandbox.py).
SUBNETS = tuple(IPv4Network("10.209.0.0/16").subnets(new_prefix=22))
# One offset is added to every published port. It keeps the last digits, and stays below 32768.
SHIFTS = range(10000, 23000, 100)
# The cluster's name keeps at most this many characters of the folder's name.
LETTERS = 12


def identity(home: Home) -> dict[str, str]:
    """Return the name for a new ``.env``, and a subnet and ports if the defaults may clash.

    They are drawn at random among the free ones, because those of a stopped cluster look free.
    """
    defaults = env.defaults()
    values = {"CLUSTER_NAME": _name(home.path)}
    ports = {
        name: [int(port) for port in defaults[name].split(",")]
        for name, kind in KINDS.items()
        if kind == "port/hôte"
    }
    all_ports = [port for numbers in ports.values() for port in numbers]
    usual = IPv4Network(defaults["SUBNET"])
    has_neighbours = False
    taken = []
    with ignoring(CitadelleError):  # without an engine, there is no other cluster
        volumes = engine.names("volume", cluster=None)
        taken = taken_subnets()
        has_neighbours = bool(volumes)
    used = list(subnet.routes(survey.network_facts(HERE)))
    used += [subnet.Used(network, "") for network in taken]
    free = [network for network in SUBNETS if not any(other.overlaps(network) for other in used)]
    if has_neighbours or usual not in free:
        others = [network for network in free if network != usual]
        if not others:
            others = [subnet.free(used) or usual]
        values["SUBNET"] = str(secrets.choice(others))
    if has_neighbours or not all(map(port_is_free, all_ports)):
        shifts = [
            shift for shift in SHIFTS if all(port_is_free(port + shift) for port in all_ports)
        ]
        shift = secrets.choice(shifts or SHIFTS)  # `up` names a port that is taken
        for name, numbers in ports.items():
            values[name] = ",".join(str(port + shift) for port in numbers)
    return values


def _name(folder: Path) -> str:
    """Return a cluster name from the folder's, with a random suffix: /a/prod is not /b/prod."""
    letters = unicodedata.normalize("NFKD", folder.name).encode("ascii", "ignore").decode().lower()
    stem = re.sub("[^a-z0-9]+", "-", letters).lstrip("-0123456789")[:LETTERS].rstrip("-")
    return f"{stem or 'citadelle'}-{secrets.token_hex(2)}"


def port_is_free(port: int) -> bool:
    """Tell whether a port is free on every address."""
    with socket.socket() as probe:
        try:
            probe.bind(("", port))
        except OSError:
            return False
    return True


def taken_subnets() -> list[IPv4Network]:
    """Return the IPv4 networks of this machine's engine."""
    found = engine.networks.everything()
    return [IPv4Network(text) for one in found for text in one.subnets if ":" not in text]


def refuse_copy(cluster: Cluster) -> None:
    """Raise CitadelleError if this folder is a copy of one that still manages the same cluster.

    Both folders have the same CA, so nothing in the engine tells them apart.
    """
    home = cluster.home
    first = Path(os.fsdecode(home.location.read_bytes())) if home.location.is_file() else None
    if first == home.path:
        return
    # Check the old name too, because Compose uses the copied compose.env until the next `up`.
    names = {cluster.name, compose.read_env(home.compose_env).get("CLUSTER_NAME", cluster.name)}
    if first and _describes(Home(first), names) and not first.samefile(home.path):
        raise CitadelleError(
            f"Ce dossier est une copie de {first}, et agirait sur son cluster ; rien n'a été "
            "touché. Pour un autre cluster : « invoke certs up » dans un dossier vide. Pour "
            f"administrer celui-là d'ici : supprimez {home.location}."
        )
    with suppress(OSError):  # a full disk must not prevent inspecting the cluster
        files.replace(home.location, os.fsencode(home.path))


def _describes(other: Home, names: set[str]) -> bool:
    try:
        return env_file.read(other.env_file).values.get("CLUSTER_NAME") in names
    except (CitadelleError, OSError):  # the folder was moved, or belongs to another account
        return os.path.lexists(other.env_file)


def refuse_namesake(cluster: Cluster) -> None:
    """Raise CitadelleError if a cluster of the same name exists with another CA.

    Containers are addressed by name, so with a copied ``.env`` `restart` would hit that cluster.
    """
    home, topology = cluster.home, cluster.topology
    if topology.several and compose.read_env(home.compose_env).get("CLUSTER_NAME") == cluster.name:
        return  # deployed from here; checking would make every command wait for a dead machine
    found = engine.each(topology.machines, lambda one: _authorities(cluster.name, one))
    others = set().union(*found.values())
    with ignoring(CitadelleError):  # no certificates here yet
        others.discard(pki.fingerprint(home))
    if others:
        raise CitadelleError(
            f"Le cluster « {cluster.name} » existe déjà, avec une autre autorité ({min(others)}) "
            f"que celle de {home.path} ; rien n'a été touché. Lancez la commande dans son dossier, "
            "remettez ici son build/pki, ou changez CLUSTER_NAME, SUBNET et les *_PUBLISHED_PORTS "
            f"de .env. Pour le supprimer avec ses données : « invoke destroy --ca {min(others)} »."
        )


def _authorities(name: str, machine: Machine) -> set[str]:
    try:
        found = engine.volumes.find(machine, cluster=name)
    except CitadelleError:  # a command that needs this engine will report the error
        return set()
    return {ca for one in found if (ca := one.labels.get("ca"))}
