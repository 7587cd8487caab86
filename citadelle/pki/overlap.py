"""A plane's authority replaced while everybody works: for a time, two are trusted.

Three steps, each brought to the whole cluster before the next (citadelle/apply/rotation.py): a
new authority is announced, then issues, then stands alone. What lies on disk says how far a plane
is, so that whoever was interrupted goes on: ``next.*`` is the one that is announced, and ``ca.crt``
holds every authority that is trusted, first the one that issues.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from enum import StrEnum

from cryptography import x509

from citadelle import pki
from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.pki import foreign, policy, store
from citadelle.pki.checks import authority_name
from citadelle.pki.policy import Validity
from citadelle.pki.site import judgment, service
from citadelle.pki.site.folder import Folder
from citadelle.pki.store import AUTHORITY, NEXT


class Stage(StrEnum):
    """Where a plane is."""

    ALONE = "une autorité"
    ANNOUNCED = "nouvelle autorité annoncée"
    ISSUING = "nouvelle autorité en service, ancienne encore acceptée"


def stage(home: Home, plane: str) -> Stage:
    """Return how far a plane's new authority is."""
    found = store.trusted(home, plane)
    if store.read(home, plane, NEXT).certificate in found:
        return Stage.ANNOUNCED
    return Stage.ISSUING if len(found) > 1 else Stage.ALONE


def unfinished(home: Home) -> Iterator[str]:
    """Yield, in French, the authorities that are being replaced, and what goes on with it."""
    for plane in PLANES:
        if (step := stage(home, plane)) is not Stage.ALONE:
            yield f"{plane} : {step} (« invoke rotate --authority {plane} » continue)"


def announce(cluster: Cluster, plane: str) -> None:
    """Have everybody trust a new authority too; it issues nothing yet."""
    home = cluster.home
    _refuse_foreign(home, plane)
    new = store.read(home, plane, NEXT).pair
    if new is None:
        validity = Validity.of(datetime.now(UTC), cluster.settings.ca_days)
        name = authority_name(cluster.name, plane)
        new = policy.new_authority(name, validity, x509.random_serial_number())
        store.write(home, plane, NEXT, new)
    store.trust(home, plane, [*store.trusted(home, plane), new.certificate])
    service.refresh(cluster)


def hand_over(cluster: Cluster, plane: str) -> None:
    """Have the new authority issue every certificate of the plane; the old one is still trusted."""
    home = cluster.home
    _refuse_foreign(home, plane)
    if judgment.lacks_next(Folder(home, plane)):
        raise CitadelleError(
            f"{plane} : le site n'a pas signé la nouvelle autorité, que ses clients refuseraient. "
            f"« invoke certs.request --plane {plane} », « invoke certs.import », puis relancez."
        )
    if plane == "server" and not home.identity.exists():
        # The cluster keeps its name: objects of the engine carry it.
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
    """End a handover that was cut short, when the new key is there, but not all that it signs."""
    if store.read(cluster.home, plane, NEXT).pair is None:
        return
    issuing, new = (cluster.home.pki / plane / f"{name}.key" for name in (AUTHORITY, NEXT))
    if issuing.exists() and issuing.read_bytes() == new.read_bytes():
        hand_over(cluster, plane)


def retire(cluster: Cluster, plane: str) -> None:
    """Have nobody trust the old authority any more."""
    _refuse_foreign(cluster.home, plane)
    store.trust(cluster.home, plane, store.trusted(cluster.home, plane)[:1])
    service.refresh(cluster)


def _refuse_foreign(home: Home, plane: str) -> None:
    foreign.refuse(home, [(plane, path.stem) for path in sorted((home.pki / plane).glob("*.crt"))])
