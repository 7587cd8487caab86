"""The versions that really run, as each component says them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator

from citadelle.audit.reads import answer, inside, once, parameters
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.machine import Machine

# Component, where it runs, how it says its version, on the first line. PostgreSQL and Patroni are
# asked by their own protocols.
COMMANDS: tuple[tuple[str, Callable[[Topology], tuple[str, ...]], tuple[str, ...]], ...] = (
    ("etcd", lambda t: t.etcd, ("dpkg-query", "--show", "etcd-server")),
    ("HAProxy", lambda t: (*t.haproxy, *t.gateways), ("haproxy", "-v")),
    ("PgBouncer", lambda t: t.pgbouncer, ("dpkg-query", "--show", "pgbouncer")),
    ("OpenSSL", lambda t: t.pgbouncer[:1], ("dpkg-query", "--show", "libssl3t64")),
    ("Debian", lambda t: t.pg[:1], ("cat", "/etc/debian_version")),
)


def numbers(text: str) -> tuple[int, ...]:
    """Return the first dotted number of a text, to compare; empty when there is none."""
    found = re.search(r"\d+(\.\d+)+", text)
    return tuple(int(part) for part in found.group().split(".")) if found else ()


def has_fixes(text: str, upstream: tuple[int, ...], debian: str) -> bool:
    """Tell whether a version is upstream's first with the fixes, or Debian's older one with them.

    Debian keeps the number that it released and counts its own fixes: ``1.24.1-1+deb13u3``.
    """
    released, _, revision = debian.rpartition("u")
    own = re.search(re.escape(released) + r"u(\d+)", text)
    return int(own[1]) >= int(revision) if own else numbers(text) >= upstream


def _places(cluster: Cluster, component: str) -> tuple[str, ...]:
    return next((row[1](cluster.topology) for row in COMMANDS if row[0] == component), cluster.pg)


def _asked(cluster: Cluster, component: str, name: str) -> str:
    if component == "PostgreSQL":
        return parameters(cluster, name)["server_version"]
    if component == "Patroni":
        return str(answer(cluster, name, "/patroni")["patroni"]["version"])
    (argv,) = [row[2] for row in COMMANDS if row[0] == component]
    return " ".join(inside(cluster, name, *argv).splitlines()[0].split())


@once
def said(cluster: Cluster, component: str) -> dict[str, str]:
    """Return what a component says of its version in each container."""
    return {name: _asked(cluster, component, name) for name in _places(cluster, component)}


def all_said(cluster: Cluster) -> dict[str, str]:
    """Return each component's version; where several run at the same time, all of them."""

    def versions(component: str) -> Iterator[str]:
        for name in _places(cluster, component):
            try:
                yield _asked(cluster, component, name)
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
