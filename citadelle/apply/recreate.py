"""One node's containers: replaced when files, image or compose.yaml changed, else restarted."""

from __future__ import annotations

from collections.abc import Sequence

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.deploy import compose, containers, delivery
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology

# Compose writes it on each container: what the container was made from.
HASH_LABEL = "com.docker.compose.config-hash"
# PostgreSQL's shutdown checkpoint has a minute (stop_grace_period in docker/compose.yaml).
STOP_SECONDS = 60


def renew(cluster: Cluster, names: Sequence[str]) -> None:
    """Replace what changed, restart the rest (networks excepted), touch nothing else."""
    before = _started(cluster.topology, names)
    if not _unchanged(cluster, names):
        apply(cluster, names)
    after = _started(cluster.topology, names)
    # Restarting a holder would take the network from those that live in it.
    left = [
        name
        for name in names
        if after[name] == before[name] and name not in cluster.topology.holders
    ]
    if left:
        again = [cluster.topology.container(name) for name in left]
        engine.docker("restart", "-t", str(STOP_SECONDS), *again, seconds=compose.SECONDS)


def apply(cluster: Cluster, names: Sequence[str]) -> None:
    """Bring containers to what their definition says, those that are not there yet too."""
    options = ("--detach", "--no-build", "--no-deps")
    compose.run(cluster, "up", *options, *map(cluster.topology.service, names))


def remove_former(cluster: Cluster) -> None:
    """Remove what .env no longer wants beside the nodes; operators' own containers stay."""
    topology = cluster.topology
    for name, found in containers.inspected(cluster).items():
        ours = name.partition("-")[0] in topology.nodes and HASH_LABEL in found["Config"]["Labels"]
        if ours and name not in topology.container_names:
            engine.docker("rm", "--force", topology.container(name))


def _started(topology: Topology, names: Sequence[str]) -> dict[str, tuple[str, str]]:
    """Return the identity of each container and when it started."""
    found = engine.inspect("container", *(topology.container(name) for name in names))
    return {
        name: (container["Id"], container["State"]["StartedAt"])
        for name, container in zip(names, found, strict=True)
    }


def outdated(cluster: Cluster) -> set[str]:
    """Return the containers that do not run with the files and the definition of today.

    A definition's hash is only known of those with a network of their own (`_unchanged`).
    """
    wanted, found = _hashes(cluster, "*"), containers.inspected(cluster)
    apart = {
        name: container["Config"]["Labels"].get(HASH_LABEL)
        for name, container in found.items()
        if not container["HostConfig"]["NetworkMode"].startswith("container:")
    }
    changed = {name for name, label in apart.items() if wanted.get(name, label) != label}
    return changed | {*delivery.pending(cluster)}


def refuse_pending(cluster: Cluster) -> None:
    """Raise CitadelleError when containers wait to be replaced: what follows must not do it.

    It would cut the clients of all at once; and a pod whose network is made anew loses its
    PostgreSQL.
    """
    known = compose.read_env(compose.ensure(cluster))
    # The pods' filters are loaded anew while all runs.
    wanted = compose.wanted(cluster) | {compose.FILTERS: known.get(compose.FILTERS)}
    changed = {name for name in known if wanted.get(name, known[name]) != known[name]}
    if waiting := outdated(cluster) or changed:
        names = ", ".join(sorted(waiting))
        raise CitadelleError(
            f"Des changements attendent ({names}) : d'abord « invoke roll », nœud par nœud, ou "
            "« invoke up », avec une coupure."
        )


def _hashes(cluster: Cluster, services: str) -> dict[str, str]:
    """Return what compose would write on these containers (« * »: all)."""
    said = compose.run(cluster, "config", "--hash", services)
    return dict(line.split() for line in said.splitlines())


def _unchanged(cluster: Cluster, names: Sequence[str]) -> bool:
    """Tell whether compose would surely leave them all alone, faster than by asking it to.

    Never of a container that lives in another one's network: compose counts the holder's
    identity, which it does not tell.
    """
    wanted = _hashes(cluster, cluster.topology.there(",".join(names), names[0]))
    found = engine.inspect("container", *(cluster.topology.container(name) for name in names))
    labels = [container["Config"]["Labels"].get(HASH_LABEL) for container in found]
    return labels == [wanted[name] for name in names]
