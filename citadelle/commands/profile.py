"""The ``--profile`` option, which `stress` and `chaos.run` share."""

from __future__ import annotations

from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING

from citadelle.base.errors import CitadelleError
from citadelle.commands.shared import cluster_lock

if TYPE_CHECKING:
    from citadelle.lab.load.mixed_databases import Databases
    from citadelle.model.cluster import Cluster

SIMPLE, MIXED = "simple", ("mixte", "mixed")
HELP = "mixte : aussi transactions longues, rapport, LISTEN, chargements (deux bases temporaires)."


def databases(
    profile: str, cluster: Cluster, task: str
) -> AbstractContextManager[Databases | None]:
    """Return a context that provides a profile's databases; it changes nothing until entered."""
    from citadelle.lab.load.mixed_databases import provisioned

    name = profile.strip().lower()
    if name not in (SIMPLE, *MIXED):
        raise CitadelleError(f"--profile : « {profile} » inconnu ({SIMPLE}, {MIXED[0]}).")
    return nullcontext() if name == SIMPLE else provisioned(cluster, partial(cluster_lock, task))
