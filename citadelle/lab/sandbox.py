"""A cluster beside the user's: its own home, name, networks and ports, all taken from what is free.

Every inside port and every user differs from its default too, so that one written twice in the
project cannot go unnoticed.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping
from ipaddress import IPv4Network

from citadelle import pki
from citadelle.apply import teardown
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import console, plain
from citadelle.base.workspace import SITE, Home
from citadelle.clients import engine
from citadelle.machines import site
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.settings import FIELDS
from citadelle.observe.operations import dr_state, upgrade_state

# Below Linux's ephemeral range (32768), so that no outgoing connection takes one meanwhile.
PUBLISHED_PORTS = range(20000, 32000)
INSIDE_PORT_SHIFT = 11000
# No user's name is a word of a protocol then: "postgres" stands in every TLS ClientHello of libpq.
USER_SUFFIX = "_apart"
# Set by the verification for each stage, and kept in the sandboxes that the stage prepares.
RUN_VARIABLE, RUN_FILE = "CITADELLE_STAGE_RUN", "stage-run"
SUBNETS = tuple(IPv4Network("10.208.0.0/16").subnets(new_prefix=22))


def home(purpose: str) -> Home:
    """Return the home of this checkout's sandbox for a purpose (``verify``, ``lifecycle``)."""
    return Home(SITE / "build" / purpose)


def made_by(run: str) -> dict[Home, list[str]]:
    """Return the sandboxes that one run of a stage has prepared, each with its containers."""
    marks = (file for file in SITE.glob(f"build/*/{RUN_FILE}") if file.read_text() == run)
    purposes = (file.parent.name for file in marks)
    return {home(one): engine.names("container", cluster=_name(one)) for one in purposes}


def prepare(
    purpose: str, places: Mapping[str, object] | None = None, /, **variables: str
) -> Cluster:
    """Remove what an interrupted run left, then write new settings and certificates.

    ``variables`` are those of ``.env`` that the purpose wants otherwise, ``places`` what it wants
    otherwise in ``machines.yml``.
    """
    place = home(purpose)
    remove(place)
    for file in (place.env_file, place.machines, place.databases):
        file.unlink(missing_ok=True)
    env.create(place, overrides(purpose) | variables)
    (place.path / RUN_FILE).write_text(os.environ.get(RUN_VARIABLE, ""))
    env.place(place, places or {})
    cluster = Cluster.load(place)
    pki.ensure(cluster)
    return cluster


def remove(place: Home) -> list[str]:
    """Destroy the sandbox's cluster, if any; its images stay for the next run."""
    dr_state.forget(place)
    upgrade_state.forget(place)
    if not (place.pki / "server" / "ca.crt").is_file():
        return []
    try:
        return teardown.destroy(_name(place.path.name), pki.fingerprint(place))
    except teardown.NetworksLeftError as error:  # the engine's fault: the tests' results stand
        console.print(f"[yellow]⚠[/] {plain(str(error))}")
        return []


def _name(purpose: str) -> str:
    """Return a name of this checkout's own: two checkouts verify side by side."""
    return f"{purpose}-{hashlib.sha256(str(SITE).encode()).hexdigest()[:8]}"


def overrides(purpose: str, shift: int = INSIDE_PORT_SHIFT) -> dict[str, str]:
    """Return what differs from ``.env.example``: name, networks, every port and every user."""
    published = filter(site.port_is_free, PUBLISHED_PORTS)
    values = {"CLUSTER_NAME": _name(purpose), "SUBNET": str(free_subnet())}
    defaults = env.defaults()
    for name, field in FIELDS.items():
        kind = field.metadata["kind"]
        if kind == "port/hôte":
            values[name] = ",".join(str(next(published)) for _ in defaults[name].split(","))
        elif kind == "user":
            values[name] = defaults[name] + USER_SUFFIX
        elif kind.startswith("port/"):
            values[name] = str(int(defaults[name]) + shift)
    return values


def free_subnet() -> IPv4Network:
    """Return a /22 that no network of the engine has."""
    taken = site.taken_subnets()
    for candidate in SUBNETS:
        if not any(candidate.overlaps(other) for other in taken):
            return candidate
    raise CitadelleError("Plus aucun réseau libre dans 10.208.0.0/16 : voir « docker network ls ».")
