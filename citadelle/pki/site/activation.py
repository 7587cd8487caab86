"""Put imported site certificates into service, in an order that breaks no connection.

Components first trust the new certificates, then the endpoints present them, then the anchors of
the old ones are removed. `invoke up` takes one step whenever it has nothing else to apply.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from cryptography import x509

from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.topology.certificate_specs import CertificateSpec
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
    endpoint_specs,
    folders,
    serial,
)
from citadelle.pki.store import AUTHORITY


def set_wanted(cluster: Cluster, folder: Folder, signed: Mapping[str, Chain]) -> None:
    """Select the chains to serve (none: Citadelle's own), at once if components trust them."""
    needed = anchors.needed(folder, signed, folder.read(ANCHORS))
    trusted = anchors.extended(folder.read(ANCHORS), needed)
    content = [one for chain in signed.values() for one in chain]
    # A state's dependencies are written first, so an interruption leaves the old state intact.
    _derive(cluster, folder, trusted, content)
    folder.write(ANCHORS, trusted)
    folder.write(WANTED, content)
    if {*needed} <= {*folder.read(HELD)}:
        folder.write(SERVED, content)
    refresh(cluster)


def advance(cluster: Cluster) -> bool:
    """Take the next step, once all containers run with the current files; tell if there was one."""
    moved = False
    for folder in folders(cluster.home):
        trusted = folder.read(ANCHORS)
        wanted = folder.read(WANTED)
        if wanted != folder.read(SERVED):
            folder.write(HELD, trusted)
            folder.write(SERVED, wanted)
            moved = True
        else:
            kept = _anchors_in_use(folder)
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
        elif _anchors_in_use(folder) != folder.read(ANCHORS):
            who = "le cluster" if folder.plane == "server" else "la supervision"
            yield (
                f"{folder.plane} : « invoke up » finit en redémarrant {who} nœud par nœud, pour "
                "que les anciens certificats du site ne soient plus acceptés"
            )


def refresh(cluster: Cluster) -> None:
    """Bring the derived files up to date, as after a renewal of Citadelle's own certificates."""
    for folder in folders(cluster.home):
        _derive(cluster, folder, folder.read(ANCHORS))


def reissue_leaf(
    folder: Folder, spec: CertificateSpec, issuer: Chain, signer: str = AUTHORITY
) -> x509.Certificate | None:
    """Reissue an endpoint's certificate under the intermediate, with the same key and dates."""
    own, authority = (store.read(folder.home, folder.plane, n).pair for n in (spec.name, signer))
    if own is None or authority is None:
        return None
    number, model = serial(own.certificate, issuer), own.certificate
    if found := [one for one in folder.read(ISSUED) if one.serial_number == number]:
        return found[0]
    validity = Validity(model.not_valid_before_utc, model.not_valid_after_utc)
    intermediate = Pair(issuer[0], authority.key)
    return policy.new_leaf(spec, intermediate, validity, number, own.key).certificate


def _anchors_in_use(folder: Folder) -> list[x509.Certificate]:
    """Return the anchors that the served chains still need, in their stored order."""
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
        reissue_leaf(folder, spec, issuer)
        for issuer in dict.fromkeys(one[AUTHORITY] for one in states if AUTHORITY in one)
        for spec in endpoint_specs(cluster.topology, folder.plane)
    )
    folder.write(ISSUED, [one for one in copies if one])
    own = store.trusted(folder.home, folder.plane)
    tops = (chain[-1] for one in states for chain in one.values())
    folder.write(TRUST, [*own, *trusted])
    folder.write(CLIENTS, [*own, *filter(chains.is_root, tops)])
