"""Prepare a test cluster beside the user's, with its own home, name, networks and ports.

Every internal port and every user name differs from its default too, so that a value that is
hard-coded anywhere in the project makes a test fail.
"""

from __future__ import annotations

import hashlib
import os
import sys
from collections.abc import Iterable, Mapping
from ipaddress import IPv4Network
from pathlib import Path

from dotenv import dotenv_values

from citadelle import pki
from citadelle.apply import executor
from citadelle.apply.components import teardown
from citadelle.apply.nodes.node_restart import OperationContext
from citadelle.apply.record import workstation
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import warn
from citadelle.base.workspace import HOME_VARIABLE, SITE, Home
from citadelle.base.workspace import home as current_home
from citadelle.clients import engine
from citadelle.machines import coexistence
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import encrypted_values, env_file
from citadelle.model.settings import FIELDS
from citadelle.observe.operations import dr_state, upgrade_state

# Below Linux's ephemeral range (32768), so that no outgoing connection takes one meanwhile.
PUBLISHED_PORTS = range(20000, 32000)
INSIDE_PORT_SHIFT = 11000
# With it, no user name is also a word of a protocol: libpq sends "postgres" in every ClientHello.
USER_SUFFIX = "_apart"
# Set by the verification for each stage, and kept in the sandboxes that the stage prepares.
RUN_VARIABLE, RUN_FILE = "CITADELLE_STAGE_RUN", "stage-run"
# Set by the verification too: the folder where the logs of a stage's clusters are kept.
LOGS_VARIABLE, LOG_LINES = "CITADELLE_STAGE_LOGS", 500
BUILD_VARIABLES = (
    "BASE_IMAGE",
    "DEBIAN_MIRROR",
    "DEBIAN_TESTING_MIRROR",
    "PG_PACKAGES",
    "PGDG_MIRROR",
    "PGDG_KEY",
)
SUBNETS = tuple(IPv4Network("10.208.0.0/16").subnets(new_prefix=22))


def home(purpose: str) -> Home:
    """Return the home of this checkout's sandbox for a purpose (``verify``, ``lifecycle``)."""
    return Home(SITE / "build" / purpose)


def made_by(run: str) -> list[Home]:
    """Return the sandboxes that one run of a stage has prepared."""
    marks = (file for file in SITE.glob(f"build/*/{RUN_FILE}") if file.read_text() == run)
    return [home(file.parent.name) for file in marks]


def used_by(environment: Mapping[str, str]) -> list[Home]:
    """Return the clusters of the stage that has these variables: its own, and the shared one."""
    shared = [Home(Path(path))] if (path := environment.get(HOME_VARIABLE)) else []
    return [*made_by(environment[RUN_VARIABLE]), *shared]


def save_logs(homes: Iterable[Home], path: Path) -> None:
    """Append to a file the end of the log of each container that these clusters have here."""
    lines = []
    for place in homes:
        # Not `Cluster.load`: a test may have made the files invalid on purpose.
        cluster = dotenv_values(place.env_file).get("CLUSTER_NAME") or _name(place.path.name)
        try:
            for name in engine.names("container", cluster=cluster):
                lines += [f"==> {name} <==", engine.logs(name, lines=LOG_LINES)]
        except CitadelleError as error:
            lines.append(str(error))
    if lines:
        earlier = path.read_bytes() if path.is_file() else b""
        files.replace(path, earlier + "\n".join([*lines, ""]).encode(), 0o600)


def prepare(
    purpose: str, places: Mapping[str, object] | None = None, /, **variables: str
) -> Cluster:
    """Remove what an interrupted run left, then write new settings and certificates.

    ``variables`` override those of ``.env``, and ``places`` the keys of ``machines.yml``.
    """
    place = home(purpose)
    inherited = build_settings(current_home())
    remove(place)
    for file in (place.env_file, place.machines, place.databases):
        file.unlink(missing_ok=True)
    env.create(place, overrides(purpose) | inherited | variables)
    (place.path / RUN_FILE).write_text(os.environ.get(RUN_VARIABLE, ""))
    env.create_inventory(place, places or {})
    cluster = Cluster.load(place)
    pki.ensure(cluster)
    return cluster


def start(cluster: Cluster) -> None:
    """Start a test cluster as `invoke up --yes` does."""
    executor.run(OperationContext(cluster), approve=lambda _plan: None)


def build_settings(site: Home) -> dict[str, str]:
    """Return a site's base image and package sources, which may be the only ones within reach.

    An encrypted one is left out, since a sandbox would hold its password in clear.
    """
    values = env_file.read(site.env_file).values if site.env_file.is_file() else {}
    given = {name: value for name in BUILD_VARIABLES if (value := values.get(name))}
    found = {name: one for name, one in given.items() if not encrypted_values.is_encrypted(one)}
    if "PGDG_KEY" in found:
        found["PGDG_KEY"] = str(site.path / found["PGDG_KEY"])
    return found


def remove(place: Home) -> list[str]:
    """Destroy the sandbox's cluster, if any; its images stay for the next run."""
    # A fixture that fails removes its cluster before pytest reports the failure.
    if sys.exception() and (logs := os.environ.get(LOGS_VARIABLE)):
        save_logs([place], Path(logs) / f"{place.path.name}.log")
    dr_state.forget(place)
    upgrade_state.forget(place)
    workstation.forget(place)
    if not (place.pki / "server" / "ca.crt").is_file():
        return []
    try:
        return teardown.destroy(_name(place.path.name), pki.fingerprint(place))
    except teardown.NetworksLeftError as error:  # the engine's fault: the tests' results stand
        warn(str(error))
        return []


def _name(purpose: str) -> str:
    """Return a name that is unique to this checkout, so that two can verify side by side."""
    return f"{purpose}-{hashlib.sha256(str(SITE).encode()).hexdigest()[:8]}"


def overrides(purpose: str, shift: int = INSIDE_PORT_SHIFT) -> dict[str, str]:
    """Return what differs from ``.env.example``: name, networks, ports, users and replication."""
    published = filter(coexistence.port_is_free, PUBLISHED_PORTS)
    values = {"CLUSTER_NAME": _name(purpose), "SUBNET": str(free_subnet())}
    # Many tests need a replica that lacks acknowledged commits; the others ask for their mode.
    values["REMOTE_REPLICATION"] = "asynchrone"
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
    taken = coexistence.taken_subnets()
    for candidate in SUBNETS:
        if not any(candidate.overlaps(other) for other in taken):
            return candidate
    raise CitadelleError("Plus aucun réseau libre dans 10.208.0.0/16 : voir « docker network ls ».")
