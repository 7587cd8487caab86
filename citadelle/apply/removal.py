"""What stops a cluster or takes it away, and touches nothing else."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.clients import engine, keeper
from citadelle.clients.confined import owned
from citadelle.clients.disks import Store
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.located import HERE, Machine
from citadelle.observe import journal


class NetworksLeftError(CitadelleError):
    """Containers and volumes are gone; the engine keeps a network until it restarts."""


def down(cluster: Cluster) -> None:
    """Stop and remove containers and networks; the volumes stay, out of a prune's reach.

    They are found by their labels, not by Compose's file: any release may have made them.

    Raises:
        CitadelleError: during a takeover: containers made anew would restart the lost site.
    """
    journal.refuse(cluster.home, "Arrêter")
    present = services(cluster)
    # Delay lines (`invoke wan`) are not compose's: they would outlive the networks that they slow.
    if lines := owned(cluster, "container", line=None):
        engine.docker("rm", "--force", *lines)
    # PostgreSQL first: without etcd, Patroni could neither release its lease nor stop quickly.
    postgres = [name for name in present if cluster.topology.short(name) in cluster.pg]
    for names in filter(None, (postgres, *_batches(present))):
        engine.docker("stop", *names, seconds=compose.SECONDS)
    keeper.hold_everywhere(cluster, stopping=True)
    if present:
        engine.docker("rm", *present, seconds=compose.SECONDS)
    networks = owned(cluster, "network")
    # One that another container has joined stays, as with `docker compose down`.
    found = zip(networks, engine.inspect("network", *networks), strict=True)
    if unused := [name for name, network in found if not network["Containers"]]:
        with suppress(CitadelleError):  # `up` uses it again
            engine.docker("network", "rm", *unused)


def release_address(names: Iterable[str]) -> None:
    """Stop the keepalived among some containers: killed, it leaves its rules on the machine."""
    if found := [name for name in names if name.endswith("-vip")]:
        with suppress(CitadelleError):  # removing it says what is wrong
            engine.docker("stop", *found, seconds=compose.SECONDS)


def _batches(names: Sequence[str]) -> list[list[str]]:
    """Return the containers that may end together; those that hold a pod's network come last.

    These end one by one: when several leave a network at once, the engine may miscount its
    endpoints, and then refuses to remove it until it restarts (moby#42119).
    """
    pods = [name for name in names if name.endswith("-net")]
    return [[name for name in names if name not in pods], *([name] for name in pods)]


def services(cluster: Cluster) -> list[str]:
    """Return the cluster's long-lived containers: no restored copy, no operator's command."""
    names = owned(cluster, "container")
    return [
        name
        for name, found in zip(names, engine.inspect("container", *names), strict=True)
        if found["Config"]["Labels"].get("com.docker.compose.oneoff") == "False"
    ]


def destroy(cluster: str, ca: str, machines: Iterable[Machine] = (HERE,)) -> list[str]:
    """Remove everything that carries both labels, and nothing else; return what was removed.

    Raises:
        CitadelleError: naming what could not be removed; everything else is gone by then.
    """
    removed, left, kinds_left = [], [], set()
    kinds = (("container", ("--force",)), ("network", ()), ("volume", ("--force",)))
    for kind, options in kinds:
        if kind == "volume":
            _release(cluster, ca, machines)
        known = engine.names(kind, machines=machines, cluster=cluster, ca=ca)
        release_address(known if kind == "container" else ())
        for batch in filter(None, _batches(known) if kind == "container" else [known]):
            with suppress(CitadelleError):
                engine.docker(kind, "rm", *options, *batch, seconds=compose.SECONDS)
        # Then, one by one, what is left, to say why.
        left_over = engine.names(kind, machines=machines, cluster=cluster, ca=ca)
        removed += [f"{kind} {name}" for name in known if name not in left_over]
        for name in left_over:
            try:
                engine.docker(kind, "rm", *options, name, seconds=compose.SECONDS)
            except CitadelleError as error:
                left.append(f"{name} ({str(error).splitlines()[-1]})")
                kinds_left.add(kind)
            else:
                removed.append(f"{kind} {name}")
    if left:
        raise (NetworksLeftError if kinds_left == {"network"} else CitadelleError)(
            f"{quantity(len(removed), 'objet supprimé')} ; restent : {', '.join(left)}.\n"
            "Docker garde parfois l'attache d'un conteneur disparu : redémarrez le moteur, puis "
            "relancez « invoke destroy »."
        )
    return removed


def _release(cluster: str, ca: str, machines: Iterable[Machine]) -> None:
    """Let the volumes go, and delete the files that the engine would leave on dedicated disks."""
    for machine in machines:
        if keepers := keeper.found(cluster, ca, [machine]):
            with suppress(CitadelleError):  # the volumes that stay are named afterwards
                engine.docker("rm", "--force", *keepers)
        store = Store(cluster, ca, machine)
        for volume, place in store.places().items():
            if place and not store.users(volume):
                store.erase(volume, place)


def remove_images(cluster: str, ca: str, machines: Iterable[Machine] = (HERE,)) -> list[str]:
    """Remove the images that carry both labels; return their names."""
    everything = engine.names("image", machines=machines, cluster=cluster, ca=ca)
    found = [name for name in everything if "<none>" not in name]
    if found:
        engine.docker("image", "rm", *found)
    return found
