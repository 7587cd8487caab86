"""Names of outside servers, asked of the DNS from the machines that will call them."""

from __future__ import annotations

from collections.abc import Iterator

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.clients.confined import Confined
from citadelle.deploy import compose
from citadelle.model.cluster import Cluster
from citadelle.model.network import dns_names
from citadelle.model.settings import Settings
from citadelle.model.topology.machine import Machine

# As docker/pod/resolver.py asks; getent's code 2 is « not found ».
LOOKUP = 'getent --service=dns ahostsv4 "$1" || [ $? = 2 ]'


def check(cluster: Cluster) -> None:
    """Raise CitadelleError for each new name that leads nowhere.

    One that was applied is not asked again: an outage of the DNS stops no other change, nor a
    start. A machine without any image yet is left for the next call, after the build.
    """
    applied = compose.read_env(cluster.home.compose_env).get(compose.NAMES, "").split(",")
    wanted: dict[Machine, set[str]] = {}
    for container, servers in dns_names.resolving(cluster.topology).items():
        new = {one.name for one in servers if compose.asked(cluster.settings, one) not in applied}
        if new:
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
    """Return those of a name, asked where the image is; CitadelleError when none may be called."""
    asking = Confined(image, network="host", user=dns_names.RESOLVER_UID, dns=s.dns_servers)
    said = asking.run("sh", "-c", LOOKUP, "lookup", f"{name}." if "." in name else name)
    answer = sorted({line.split()[0] for line in said.splitlines()})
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
