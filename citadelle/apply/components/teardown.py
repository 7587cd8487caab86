"""Stop or destroy a cluster, touching only the objects that carry its labels."""

from __future__ import annotations

from collections.abc import Iterable

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.clients import engine
from citadelle.clients.oneoff import prune_guard
from citadelle.clients.oneoff.confined import owned
from citadelle.clients.oneoff.disk_volumes import Store
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology.inventory import HERE, Machine
from citadelle.observe import operations


class NetworksLeftError(CitadelleError):
    """The containers and volumes are gone, but the engine keeps a network until it restarts."""


def down(cluster: Cluster) -> None:
    """Stop and remove the containers and networks; keep the volumes, protected from a prune.

    Objects are found by label and not from the Compose file, as any release may have created them.

    Raises:
        CitadelleError: during a takeover, since recreated containers would restart the lost site.
    """
    operations.check(cluster, operations.Step.STOP)
    present = services(cluster)
    # Compose does not own the delay containers of `invoke wan`: they would outlive their networks.
    engine.containers.remove(*owned(cluster, "container", line=None))
    # PostgreSQL first: without etcd, Patroni could neither release its lease nor stop quickly.
    postgres = [name for name in present if cluster.topology.short(name) in cluster.pg]
    for names in filter(None, (postgres, *containers.stop_batches(present))):
        engine.containers.stop(*names)
    prune_guard.protect_everywhere(cluster, stopping=True)
    engine.containers.remove(*present)
    networks = owned(cluster, "network")
    # A network that another container has joined stays, as with `docker compose down`.
    if unused := [name for name in networks if not engine.networks.get(name).members]:
        with ignoring(CitadelleError):  # `up` uses it again
            engine.networks.remove(*unused)


def release_vip(names: Iterable[str]) -> None:
    """Stop the keepalived containers among these: a killed one leaves its rules on the machine."""
    if found := [name for name in names if name.endswith("-vip")]:
        with ignoring(CitadelleError):  # the removal that follows reports the error
            engine.containers.stop(*found)


def services(cluster: Cluster) -> list[str]:
    """Return the cluster's long-lived containers, without restored copies and one-off commands."""
    return [one.name for one in engine.containers.find(*owned(cluster, "container")) if one.lasting]


def destroy(cluster: str, ca: str, machines: Iterable[Machine] = (HERE,)) -> list[str]:
    """Remove everything that carries both labels, and nothing else; return what was removed.

    Raises:
        CitadelleError: naming what could not be removed; everything else is gone by then.
    """
    removed, left, kinds_left = [], [], set()
    for kind in ("container", "network", "volume"):
        if kind == "volume":
            _release(cluster, ca, machines)
        known = engine.names(kind, machines=machines, cluster=cluster, ca=ca)
        release_vip(known if kind == "container" else ())
        for batch in filter(
            None, containers.stop_batches(known) if kind == "container" else [known]
        ):
            with ignoring(CitadelleError):
                engine.remove(kind, *batch)
        # Remove the rest one by one, to report the reason of each failure.
        left_over = engine.names(kind, machines=machines, cluster=cluster, ca=ca)
        removed += [f"{kind} {name}" for name in known if name not in left_over]
        for name in left_over:
            try:
                engine.remove(kind, name)
            except CitadelleError as error:
                left.append(f"{name} ({str(error).splitlines()[-1]})")
                kinds_left.add(kind)
            else:
                removed.append(f"{kind} {name}")
    if left:
        message = (
            f"{quantity(len(removed), 'objet supprimé')} ; restent : {', '.join(left)}.\n"
            "Docker garde parfois l'attache d'un conteneur disparu : redémarrez le moteur, puis "
            "relancez « invoke destroy »."
        )
        if kinds_left == {"network"}:
            raise NetworksLeftError(message)
        raise CitadelleError(message)
    return removed


def _release(cluster: str, ca: str, machines: Iterable[Machine]) -> None:
    """Unprotect the volumes, and delete the files that the engine leaves on dedicated disks."""
    for machine in machines:
        if keepers := prune_guard.find(cluster, ca, [machine]):
            with ignoring(CitadelleError):  # the volumes that stay are named afterwards
                engine.containers.remove(*keepers)
        store = Store(cluster, ca, machine)
        for volume, location in store.locations().items():
            if location and not store.users(volume):
                store.erase(volume, location)


def remove_images(cluster: str, ca: str, machines: Iterable[Machine] = (HERE,)) -> list[str]:
    """Remove the images that carry both labels; return their names."""
    found = engine.names("image", machines=machines, cluster=cluster, ca=ca)
    engine.images.remove(*found)
    return found
