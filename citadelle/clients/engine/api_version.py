"""Check that this workstation's Docker client and a machine's engine agree on an API version.

Docker's client 29.0 to 29.2 does not negotiate below 1.44, whereas Podman 5.4 to 5.7 and Docker
20.10 offer 1.41 (podman#27890). It then keeps its own version, which the engine does not implement.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from citadelle.base.errors import CitadelleError
from citadelle.clients.engine import cli
from citadelle.model.topology.inventory import Machine

FORMAT = "--format={{.Client.APIVersion}} {{.Server.APIVersion}}"
# This matches the errors of a client or an engine that refuses the other's version.
REFUSED = re.compile(r"(API|client) version [\d.]+ is (not supported|too new|too old).*")
UPDATE = "mettez à jour le client docker de ce poste (29.3 au moins)"
SECONDS = 60


def refusals(machine: Machine) -> Iterator[str]:
    """Yield, in French, why the client cannot drive the engine of a machine."""
    try:
        spoken, offered = cli.docker("version", FORMAT, on=machine, seconds=SECONDS).split()
    except CitadelleError as error:
        found = REFUSED.search(str(error))
        yield f"pas d'API commune avec le moteur ({found[0]}) : {UPDATE}" if found else str(error)
        return
    if _numbers(spoken) > _numbers(offered):
        yield (
            f"le moteur offre l'API {offered}, et le client docker emploie l'API {spoken} : "
            f"{UPDATE}, et ne réglez pas DOCKER_API_VERSION"
        )


def _numbers(version: str) -> list[int]:
    return [*map(int, version.split("."))]
