"""Resolve the names of external servers from the machines that will connect to them."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names
from citadelle.model.settings import Settings
from citadelle.model.topology.inventory import Machine
from citadelle.shared.name_resolution import RESOLVER_UID

# This is the lookup that docker/pod/resolver.py makes. getent exits with 2 for "not found".
LOOKUP = 'getent --service=dns ahostsv4 "$1" || [ $? = 2 ]'


def check(cluster: Cluster) -> None:
    """Raise CitadelleError, listing each new name that resolves to no usable address.

    Names that are already applied are skipped, so that a DNS outage blocks neither a start nor
    other changes. A machine that has no image yet is checked by the next call, after the build.
    """
    applied = compose.read_env(cluster.home.compose_env).get(compose.NAMES, "").split(",")
    wanted: dict[Machine, set[str]] = {}
    for container, servers in dns_names.resolving(cluster.topology).items():
        new = {
            one.name
            for one in servers
            if compose.recorded_dns_name(cluster.settings, one) not in applied
        }
        if new and cluster.topology.is_present(container.name):
            wanted.setdefault(cluster.topology.machine(container.node), set()).update(new)
    problems = [one for machine, new in wanted.items() for one in _problems(cluster, machine, new)]
    if problems:
        raise CitadelleError("\n".join(dict.fromkeys(problems)))


def _problems(cluster: Cluster, machine: Machine, new: set[str]) -> Iterator[str]:
    images = [*engine.images.identifiers(f"{cluster.name}/pod", machine)]
    for name in sorted(new) if images else ():
        try:
            addresses(cluster.settings, images[0], name)
        except CitadelleError as error:
            yield f"{machine.name} : {error}" if cluster.topology.several else str(error)


def addresses(s: Settings, image: str, name: str) -> list[str]:
    """Resolve a name on the image's machine. Raise CitadelleError if no address is allowed."""
    resolver = Confined(image, network="host", user=RESOLVER_UID, dns=s.dns_servers)
    output = resolver.run("sh", "-c", LOOKUP, "lookup", f"{name}." if "." in name else name)
    answer = sorted({line.split()[0] for line in output.splitlines()})
    if good := [one for one in answer if dns_names.is_allowed(s, one)]:
        return good
    if answer:
        raise CitadelleError(
            f"{name} désigne {', '.join(answer)} : une adresse locale, réservée ou du cluster "
            "(SUBNET), pas celle d'un autre serveur. Corrigez le DNS ou le nom, puis relancez."
        )
    asked = ", ".join(s.dns_servers) or "ceux de la machine"
    raise CitadelleError(
        f"{name} : aucune adresse IPv4 dans le DNS (serveurs : {asked} ; /etc/hosts ne compte "
        "pas). Corrigez le nom ou DNS_SERVERS, puis relancez."
    )
