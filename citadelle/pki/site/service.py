"""From what was imported to what is delivered, in an order that breaks no link.

Components first learn to verify the new certificates, then the entrances show them, then what only
the former ones needed is forgotten. `invoke up` takes a step each time that nothing else waits.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cryptography import x509

from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.topology.certificate_specs import Certificate
from citadelle.pki import chains, policy, store
from citadelle.pki.chains import Chain
from citadelle.pki.policy import Pair, Validity
from citadelle.pki.site import anchors
from citadelle.pki.site.folder import (
    ANCHORS,
    CLIENTS,
    HELD,
    ISSUED,
    SERVED,
    TRUST,
    WANTED,
    Folder,
    entrances,
    folders,
    serial,
)
from citadelle.pki.store import AUTHORITY


def want(cluster: Cluster, folder: Folder, signed: Mapping[str, Chain]) -> None:
    """Have a plane show these chains, none for its own: at once if components can verify them."""
    needed = anchors.needed(folder, signed, folder.read(ANCHORS))
    trusted = anchors.extended(folder.read(ANCHORS), needed)
    content = [one for chain in signed.values() for one in chain]
    # What a state needs is written before it: an interruption leaves the former one whole.
    _derive(cluster, folder, trusted, content)
    folder.write(ANCHORS, trusted)
    folder.write(WANTED, content)
    if {*needed} <= {*folder.read(HELD)}:
        folder.write(SERVED, content)
    refresh(cluster)


def advance(cluster: Cluster) -> bool:
    """Take the next step, once every container runs with today's files; tell if there was one."""
    moved = False
    for folder in folders(cluster.home):
        trusted, wanted = folder.read(ANCHORS), folder.read(WANTED)
        if wanted != folder.read(SERVED):
            folder.write(HELD, trusted)
            folder.write(SERVED, wanted)
            moved = True
        else:
            kept = _kept(folder)
            folder.write(HELD, kept)
            folder.write(ANCHORS, kept)
            moved |= kept != trusted
    refresh(cluster)
    return moved


def unfinished(home: Home) -> Iterator[str]:
    """Yield, in French, the steps that `invoke up` takes after those of the plan."""
    for folder in folders(home):
        if folder.read(WANTED) != folder.read(SERVED):
            yield (
                f"{folder.plane} : « invoke up » apprend aux composants à vérifier les certificats "
                "du site, puis les met en service par rechargement"
            )
        elif _kept(folder) != folder.read(ANCHORS):
            who = "le cluster" if folder.plane == "server" else "la supervision"
            yield (
                f"{folder.plane} : « invoke up » finit en redémarrant {who} nœud par nœud, pour "
                "que les anciens certificats du site ne soient plus acceptés"
            )


def refresh(cluster: Cluster) -> None:
    """Bring the derived files up to date, as after a renewal of Citadelle's own certificates."""
    for folder in folders(cluster.home):
        _derive(cluster, folder, folder.read(ANCHORS))


def copy(
    folder: Folder, spec: Certificate, issuer: Chain, signer: str = AUTHORITY
) -> x509.Certificate | None:
    """Return an entrance's own certificate, same key and dates, issued under the intermediate."""
    own, authority = (store.read(folder.home, folder.plane, n).pair for n in (spec.name, signer))
    if own is None or authority is None:
        return None
    number, model = serial(own.certificate, issuer), own.certificate
    if found := [one for one in folder.read(ISSUED) if one.serial_number == number]:
        return found[0]
    validity = Validity(model.not_valid_before_utc, model.not_valid_after_utc)
    intermediate = Pair(issuer[0], authority.key)
    return policy.new_leaf(spec, intermediate, validity, number, own.key).certificate


def _kept(folder: Folder) -> list[x509.Certificate]:
    """Return the anchors that what is served needs, in their order."""
    trusted = folder.read(ANCHORS)
    needed = anchors.needed(folder, folder.signed(folder.read(SERVED)), trusted)
    return [one for one in trusted if one in needed]


def _derive(
    cluster: Cluster,
    folder: Folder,
    trusted: Sequence[x509.Certificate],
    coming: Sequence[x509.Certificate] = (),
) -> None:
    states = [folder.signed(one) for one in (folder.read(SERVED), folder.read(WANTED), coming)]
    copies = (
        copy(folder, spec, issuer)
        for issuer in dict.fromkeys(one[AUTHORITY] for one in states if AUTHORITY in one)
        for spec in entrances(cluster.topology, folder.plane)
    )
    folder.write(ISSUED, [one for one in copies if one])
    own = store.trusted(folder.home, folder.plane)
    tops = (chain[-1] for one in states for chain in one.values())
    folder.write(TRUST, [*own, *trusted])
    folder.write(CLIENTS, [*own, *filter(chains.is_root, tops)])
