"""Ask each running component for its version, and compare versions."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from citadelle.audit.reads import cached, inside, parameters, patroni_get
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import Machine

# PgBouncer may have a private OpenSSL, and not the one of its image's package.
POOLER_OPENSSL = "pgbouncer --version | grep -o 'OpenSSL.*'"
# Each row has a component, its containers, and a command whose first line gives its version.
# PostgreSQL and Patroni are asked through their own protocols instead.
COMMANDS: tuple[tuple[str, Callable[[Topology], tuple[str, ...]], tuple[str, ...]], ...] = (
    ("etcd", lambda t: t.etcd, ("dpkg-query", "--show", "etcd-server")),
    ("HAProxy", lambda t: (*t.haproxy, *t.gateways), ("haproxy", "-v")),
    ("PgBouncer", lambda t: t.pgbouncer, ("dpkg-query", "--show", "pgbouncer")),
    ("OpenSSL", lambda t: t.pgbouncer[:1], ("sh", "-c", POOLER_OPENSSL)),
    ("Debian", lambda t: t.pg[:1], ("cat", "/etc/debian_version")),
)


def numbers(text: str) -> tuple[int, ...]:
    """Return the first dotted number of a text as a tuple, which is empty if there is none."""
    found = re.search(r"\d+(\.\d+)+", text)
    return tuple(int(part) for part in found.group().split(".")) if found else ()


def has_fixes(text: str, upstream: tuple[int, ...], debian: str) -> bool:
    """Return whether a version has the fixes, either from upstream or as Debian's backports.

    Debian keeps the upstream number and counts its own updates: ``1.24.1-1+deb13u3``.
    """
    released, _, revision = debian.rpartition("u")
    own = re.search(re.escape(released) + r"u(\d+)", text)
    return int(own[1]) >= int(revision) if own else numbers(text) >= upstream


def _containers(cluster: Cluster, component: str) -> tuple[str, ...]:
    return next((row[1](cluster.topology) for row in COMMANDS if row[0] == component), cluster.pg)


def _ask(cluster: Cluster, component: str, name: str) -> str:
    if component == "PostgreSQL":
        return parameters(cluster, name)["server_version"]
    if component == "Patroni":
        return str(patroni_get(cluster, name, "/patroni")["patroni"]["version"])
    (argv,) = [row[2] for row in COMMANDS if row[0] == component]
    return " ".join(inside(cluster, name, *argv).splitlines()[0].split())


@cached
def reported(cluster: Cluster, component: str) -> dict[str, str]:
    """Return the version that a component reports in each of its containers.

    Raises:
        CitadelleError: when an answer holds no version number.
    """
    found = {name: _ask(cluster, component, name) for name in _containers(cluster, component)}
    for name, text in found.items():
        if not numbers(text):
            raise CitadelleError(f"{name} : la version de {component} est illisible (« {text} »).")
    return found


def all_reported(cluster: Cluster) -> dict[str, str]:
    """Return each component's version, or all of them if its containers differ."""

    def versions(component: str) -> Iterator[str]:
        for name in _containers(cluster, component):
            try:
                yield _ask(cluster, component, name)
            except CitadelleError:
                yield f"{name} : inconnue"

    names = ("PostgreSQL", "Patroni", *(row[0] for row in COMMANDS))
    found = {name: " ; ".join(sorted(set(versions(name)))) for name in names}
    engines = engine.each(cluster.topology.machines, _engine).values()
    return {**found, "Docker Engine": " ; ".join(sorted({*engines}))}


def _engine(machine: Machine) -> str:
    try:
        return str(engine.system.info(machine)).removeprefix("Docker ")
    except CitadelleError:
        return f"{machine.name} : inconnue"
