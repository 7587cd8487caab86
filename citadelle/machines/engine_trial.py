"""Try, before any image is built, what a cluster on this machine needs of its engine."""

from __future__ import annotations

import socket

from citadelle.base.call_log import ignoring
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Confined, labels, owned
from citadelle.deploy import images
from citadelle.deploy.images import debian
from citadelle.model.cluster import Cluster

PORT, GREETING = 2379, "citadelle"
# Every Debian image has Perl. The program ends by itself if the command is killed.
LISTENER = (
    "alarm 120; $SIG{ALRM} = sub { exit }; "
    f"$server = IO::Socket::INET->new(LocalPort => {PORT}, Listen => 5) or die $!; "
    f"while ($client = $server->accept) {{ print $client '{GREETING}'; close $client }}"
)
REACH_SECONDS = 15
INSTALL = (
    "Il faut un Docker Engine lancé par root sur cette machine Linux : paquet docker.io de Debian "
    "ou d'Ubuntu, ou docker-ce. Retirez ensuite DOCKER_HOST, lancez « docker context use "
    "default », puis la même commande (docs/installation.md#le-moteur)."
)


def check(cluster: Cluster, steps: Steps) -> None:
    """Before a first start, raise CitadelleError unless a confined container runs and answers.

    `machines.check` tries the servers of a larger cluster, and our own installer prepares Podman.
    """
    if cluster.topology.several or owned(cluster, "volume"):
        return
    found = engine.system.info()
    if found.product != engine.system.DOCKER:
        return
    with steps.step("Essai du moteur"):
        image = images.ready(cluster.topology).get("pod") or debian.base_image(cluster.settings)
        if image in (verified := images.verified_ids()):
            image = images.require_verified(image, verified)
        name = f"{cluster.name}-essai"
        _remove(name)
        try:
            _try(cluster, image, name)
        except CitadelleError as error:
            raise CitadelleError("\n".join([str(error), *known_causes(found), INSTALL])) from None
        finally:
            _remove(name)


def known_causes(found: engine.system.Info) -> list[str]:
    """Return, in French, what is known to keep a cluster from running on this kind of engine."""
    causes = {
        "Docker Desktop garde ses conteneurs dans une machine virtuelle.": found.desktop,
        "Docker rootless garde ses réseaux hors de portée de la machine.": found.rootless,
        "Le Docker de snap refuse les conteneurs confinés (no-new-privileges).": found.snap,
    }
    return [cause for cause, applies in causes.items() if applies]


def _try(cluster: Cluster, image: str, name: str) -> None:
    subnet = cluster.topology.subnets["dcs"]
    container = Confined(
        image, name, rights=["NET_ADMIN"], name=name, labels=UNLISTED, memory_mb=32, processes=16
    )
    try:
        engine.networks.create_internal(name, str(subnet), labels(cluster))
        container.run("true")
        container.spawn("perl", "-MIO::Socket::INET", "-e", LISTENER)
    except CitadelleError as error:
        raise CitadelleError(f"Ce moteur ne lance pas un conteneur confiné. {error}") from None
    # Without the bridge on this machine, a connection would leave by the default route.
    if not _is_local(str(subnet[1])):
        raise CitadelleError("Les réseaux de ce moteur ne sont pas sur cette machine.")
    address = engine.containers.get(name).addresses[name]
    advice = f"Le pare-feu ou le VPN de cette machine doit la laisser joindre {subnet}."
    wait_until(lambda: _silence(address), "Réponse d'un conteneur", REACH_SECONDS, advice, poll=0.1)


def _is_local(address: str) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True


def _silence(address: str) -> str | None:
    """Return why the listener was not heard, or None if it was."""
    try:
        with socket.create_connection((address, PORT), timeout=2) as link:
            answer = link.recv(len(GREETING))
    except OSError as error:
        return f"{address} ne répond pas ({error})"
    return None if answer == GREETING.encode() else f"un autre programme répond à {address}"


def _remove(name: str) -> None:
    for kind in ("container", "network"):
        with ignoring(CitadelleError):  # it does not exist
            engine.remove(kind, name)
