"""Recognise the containers of a release before 1.6.0, beside which no newer one may run."""

from __future__ import annotations

from collections.abc import Iterable

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster

OLDEST_ROLLING = "1.6.0"
# No label names the release, and the record in etcd may have been written by a later one than the
# images. But HAProxy, which is also each pod's gateway, starts under tini from 1.6.0 on.
HAPROXY = "/usr/sbin/haproxy"
FORMER_STARTS = (HAPROXY, "/usr/local/bin/capture")


def are_among(found: Iterable[engine.Container]) -> bool:
    """Tell whether one of these containers, running or not, is of such a release."""
    return any(
        one.lasting and HAPROXY in one.entrypoint and one.entrypoint[0] in FORMER_STARTS
        for one in found
    )


def are_used(cluster: Cluster) -> bool:
    """Tell whether the cluster has such containers on the machines that answer."""
    return are_among(containers.observe(cluster)[0].values())


def refuse(home: Home) -> None:
    """Raise CitadelleError if the home's cluster has such containers."""
    try:
        is_older = are_used(Cluster.load(home))
    except (CitadelleError, OSError):  # the command reports or repairs this itself
        return
    if is_older:
        raise CitadelleError(
            f"Le cluster date d'avant la version {OLDEST_ROLLING}, et rien n'a été touché. "
            "« invoke certs up » le met à niveau, avec une coupure. S'il faut d'abord le réparer "
            "ou finir une opération, employez son ancienne version (docs/anciennes-versions.md)."
        )
