"""Find whether a folder has a cluster of its own, and refuse to test one that is not sound."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients.oneoff.confined import owned
from citadelle.deploy import containers
from citadelle.model.cluster import Cluster
from citadelle.model.env import identity, keyring
from citadelle.observe import absence, status

# A replica that was frozen for an instant waits twenty seconds to be synchronous again.
RECOVERY_SECONDS = 25.0
POLL_SECONDS = 1.0


def is_deployed(home: Home) -> bool:
    """Tell whether a cluster was deployed from this folder, and not destroyed since.

    Raises:
        CitadelleError: when the folder has no such record, and its servers cannot be asked.
    """
    if home.applied.is_file():
        return True
    if not (home.pki / "server" / "ca.crt").is_file():
        return False
    # An interrupted first `up` leaves no record, nor does a copy of .env and the certificates.
    cluster = Cluster.load(home)
    return bool(owned(cluster, "volume") or owned(cluster, "container"))


def load_sound(home: Home) -> Cluster:
    """Return the folder's cluster if `status` calls it healthy.

    Raises:
        CitadelleError: with the causes, when it is stopped, degraded or unreachable, or when its
            files cannot be opened.
    """
    cluster = Cluster.load(home)
    deadline = time.monotonic() + RECOVERY_SECONDS
    while not (seen := status.observe(absence.find(cluster))).healthy:
        states = set(seen.containers.values())
        if states.isdisjoint((*containers.RUNNING, containers.UNKNOWN)):
            raise CitadelleError(
                f"Le cluster « {cluster.name} » est arrêté : lancez « invoke up ». S'il n'existe "
                "plus, lancez « invoke destroy »."
            )
        may_recover = states.issubset(containers.RUNNING)
        if not may_recover or time.monotonic() > deadline:
            heading = f"Le cluster « {cluster.name} » n'est pas sain (« invoke status ») :"
            raise CitadelleError("\n  ".join([heading, *seen.summary()]))
        time.sleep(POLL_SECONDS)  # the loop's condition is what it waits for
    return cluster


@contextmanager
def secrets_opened(home: Home) -> Iterator[dict[str, str]]:
    """Yield the variables with which the tests open the secrets, and ask for no passphrase."""
    if keyring.exists(home):
        with identity.lent() as variables:
            yield variables
    else:
        yield {}
