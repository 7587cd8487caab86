"""Load a machine's packet filters in temporary containers, to prove that its pods can start.

The containers have no network and no bind mount, so that they get a pod's SELinux type. With a bind
mount they would run unlabelled, and the kernel would load the modules that it refuses to a pod.
"""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator
from contextlib import contextmanager

from citadelle.base import shell
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, ssh
from citadelle.clients.oneoff.confined import Confined
from citadelle.deploy import render
from citadelle.deploy.reloadable import FILTER
from citadelle.machines.survey import Survey
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import LocatedName

PROBE_IMAGE = "citadelle-filtre"
NFT = "/usr/sbin/nft"
ARCHIVE_SCRIPT = shell.load(__file__, "archive_nft.sh", nft=NFT)
# nft prints the first when the kernel rejects a rule, and the second when nf_tables is not loaded.
REJECTED = re.compile(r"(?:Could not process rule|cache initialization failed): (.*)")
SYNTAX_ERROR = "syntax error"
SECONDS = 120


def check(topology: Topology, seen: Survey) -> tuple[list[str], list[str]]:
    """Return, in French, why a machine's pods would not start, then why this is not known."""
    machine = seen.machine
    pods = [*engine.images.identifiers(f"{topology.settings.cluster_name}/pod", machine).values()]
    if not pods and "nft" not in seen.facts:
        return [], ["filtre des pods non essayé : installez-y le paquet nftables"]
    try:
        with _image(seen, pods) as image:
            loader = Confined(image, user="0", rights=["NET_ADMIN"])
            for rules in _filters(topology, seen):
                loader.run(NFT, "--file", "-", stdin=rules.encode(), seconds=SECONDS)
    except CitadelleError as error:
        if not pods and SYNTAX_ERROR in str(error):
            return [], ["filtre des pods non essayé : le nft de cette machine est trop ancien"]
        return [_explained(str(error), seen)], []
    return [], []


def _filters(topology: Topology, seen: Survey) -> Iterator[str]:
    for container in topology.containers:
        filtered = FILTER in render.TEMPLATES.get(container.role, ())
        if filtered and topology.machine(container.node) == seen.machine:
            yield render.files(topology, container, "")[FILTER]


@contextmanager
def _image(seen: Survey, pods: list[str]) -> Iterator[str]:
    """Yield the pods' image or, before the first `up`, a temporary one with the server's nft."""
    if pods:
        yield pods[0]
        return
    image = LocatedName(PROBE_IMAGE, seen.machine)
    # Take the last line, because the account's login shell may print something first.
    archive = ssh.run(seen.machine, ARCHIVE_SCRIPT).rpartition("\n")[2]
    engine.images.create(image, base64.b64decode(archive))
    try:
        yield image
    finally:
        engine.images.remove(image)


def _explained(error: str, seen: Survey) -> str:
    if found := REJECTED.search(error):
        return (
            f"le noyau refuse le filtre des pods ({found[1]}) : « invoke machines.prepare » "
            "charge ses modules (docs/serveurs.md)"
        )
    suspect = " ; fapolicyd est actif (docs/serveurs.md)" if "fapolicyd" in seen.facts else ""
    return f"aucun pod n'y démarrerait : {' '.join(error.split())}{suspect}"
