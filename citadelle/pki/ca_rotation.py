"""Rotate a plane's CA without downtime, by trusting the old and the new one for a time.

There are three steps, each applied to the whole cluster before the next (`invoke rotate`): the new
CA is trusted, then it issues, then the old one is retired. The files record the progress, so an
interrupted rotation resumes: ``next.*`` is the announced CA, and ``ca.crt`` holds every trusted CA,
the issuing one first.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from enum import StrEnum
from functools import partial

from cryptography import x509

from citadelle import pki
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.pki import checks, policy, store
from citadelle.pki.checks import authority_name
from citadelle.pki.policy import Validity
from citadelle.pki.site import activation, validation
from citadelle.pki.site.folder import Folder
from citadelle.pki.store import AUTHORITY, NEXT


class Stage(StrEnum):
    """The stage of a plane's CA rotation."""

    ALONE = "une autorité"
    ANNOUNCED = "nouvelle autorité annoncée"
    ISSUING = "nouvelle autorité en service, ancienne encore acceptée"


def stage(home: Home, plane: str) -> Stage:
    """Return the stage that a plane's CA rotation has reached."""
    found = store.trusted(home, plane)
    if store.read(home, plane, NEXT).certificate in found:
        return Stage.ANNOUNCED
    return Stage.ISSUING if len(found) > 1 else Stage.ALONE


def unfinished(home: Home) -> Iterator[str]:
    """Yield, in French, each CA rotation in progress, with the command that resumes it."""
    for plane in PLANES:
        if (step := stage(home, plane)) is not Stage.ALONE:
            yield f"{plane} : {step} (« invoke rotate --authority {plane} » continue)"


def announce(cluster: Cluster, plane: str) -> None:
    """Create a new CA and add it to the plane's trusted CAs; it issues nothing yet."""
    home = cluster.home
    _refuse_foreign(home, plane)
    new = store.read(home, plane, NEXT).pair
    if new is None:
        validity = Validity.of(datetime.now(UTC), cluster.settings.ca_days)
        name = authority_name(cluster.name, plane)
        new = policy.new_authority(name, validity, x509.random_serial_number())
        store.write(home, plane, NEXT, new)
    store.trust(home, plane, [*store.trusted(home, plane), new.certificate])
    activation.refresh(cluster)


def hand_over(cluster: Cluster, plane: str) -> None:
    """Reissue every certificate of the plane from the new CA; the old one is still trusted."""
    home = cluster.home
    _refuse_foreign(home, plane)
    if validation.next_ca_is_unsigned(Folder(home, plane)):
        raise CitadelleError(
            f"{plane} : le site n'a pas signé la nouvelle autorité, que ses clients refuseraient. "
            f"« invoke certs.request --plane {plane} », « invoke certs.import », puis relancez."
        )
    if plane == "server" and not home.identity.exists():
        # Save the cluster's identity, because engine objects are labelled with it.
        files.replace(home.identity, pki.fingerprint(home).encode())
    new = store.read(home, plane, NEXT).pair
    if new is None:
        raise CitadelleError(f"{home.pki / plane}/{NEXT}.* : illisibles, remettez-les du coffre.")
    old = [one for one in store.trusted(home, plane) if one != new.certificate]
    store.write(home, plane, AUTHORITY, new, old)
    pki.renew(cluster, [plane])
    for end in ("crt", "key"):
        (home.pki / plane / f"{NEXT}.{end}").unlink(missing_ok=True)


def finish(cluster: Cluster, plane: str) -> None:
    """Complete a handover that was interrupted after the new CA's key was installed."""
    if store.read(cluster.home, plane, NEXT).pair is None:
        return
    issuing, new = (cluster.home.pki / plane / f"{name}.key" for name in (AUTHORITY, NEXT))
    read = partial(private_files.read, cluster.home)
    if issuing.exists() and read(issuing) == read(new):
        hand_over(cluster, plane)


def retire(cluster: Cluster, plane: str) -> None:
    """Remove the old CA from the plane's trusted CAs."""
    _refuse_foreign(cluster.home, plane)
    store.trust(cluster.home, plane, store.trusted(cluster.home, plane)[:1])
    activation.refresh(cluster)


def _refuse_foreign(home: Home, plane: str) -> None:
    checks.refuse_foreign(
        home, [(plane, path.stem) for path in sorted((home.pki / plane).glob("*.crt"))]
    )
