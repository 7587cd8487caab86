"""Import the certificates that the site's CA returned; all are validated before any is written."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path

from cryptography import x509

from citadelle import pki
from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import Cluster
from citadelle.model.env import private_files
from citadelle.model.topology.certificate_specs import CertificateSpec
from citadelle.pki import chains, policy, store
from citadelle.pki.chains import Chain
from citadelle.pki.site import activation, anchors, csr, validation
from citadelle.pki.site.folder import ANCHORS, PLANES, WANTED, Folder, ServedChain, endpoint_specs
from citadelle.pki.store import AUTHORITY, NEXT

# Only these files of a folder are read; it may also hold requests and keys.
SUFFIXES = (".crt", ".cer", ".pem", ".der", ".p7b", ".p7c")
INTERMEDIATES = {AUTHORITY, NEXT}


def run(cluster: Cluster, paths: Sequence[Path]) -> dict[str, dict[str, Chain]]:
    """Import these files and folders; return the chains of each plane that they are for.

    Raises:
        CitadelleError: with every cause, and nothing written.
    """
    pki.require_own(cluster)
    given = list(dict.fromkeys(one for path in _files(paths) for one in _read(path)))
    # For one key, the later expiry wins. An earlier import may supply the issuers.
    given.sort(key=lambda one: one.not_valid_after_utc, reverse=True)
    every = [Folder(cluster.home, plane) for plane in PLANES]
    pool = [*given, *(one for folder in every for one in folder.read(WANTED))]
    found = {one: _merged(cluster, one, given, pool) for one in every if one.signed(given)}
    faults = [*_unrequested(given, every)]
    faults += [
        f"{folder.plane}/{fault}"
        for folder, signed in found.items()
        for fault in _faults(cluster, folder, signed)
    ]
    if faults or not found:
        faults = faults or ["aucun ne répond à une demande d'« invoke certs.request »"]
        raise CitadelleError("\n  ".join(["certificats refusés, rien n'a été écrit :", *faults]))
    for folder, signed in found.items():
        _write(cluster, folder, signed)
    return {folder.plane: folder.signed(folder.read(WANTED)) for folder in found}


def _files(paths: Sequence[Path]) -> Iterator[Path]:
    for path in paths:
        if path.is_dir():
            yield from sorted(one for one in path.iterdir() if one.suffix.lower() in SUFFIXES)
        else:
            yield path


def _read(path: Path) -> list[x509.Certificate]:
    try:
        return chains.parse(path.read_bytes())
    except ValueError:
        raise CitadelleError(
            f"{path} : aucun certificat lisible (PEM, DER ou PKCS#7). Rien n'a été écrit."
        ) from None


def _merged(
    cluster: Cluster,
    folder: Folder,
    given: Sequence[x509.Certificate],
    pool: Sequence[x509.Certificate],
) -> dict[str, Chain]:
    """Return the new chains, with the earlier ones of the same kind that they do not replace."""
    new = {name: chains.build(chain[:1], pool) for name, chain in folder.signed(given).items()}
    leaves = {spec.name for spec in endpoint_specs(cluster.topology, folder.plane)}
    kind = INTERMEDIATES if new.keys() & INTERMEDIATES else leaves
    old = {name: one for name, one in folder.signed(folder.read(WANTED)).items() if name in kind}
    return {n: one for n, one in sorted((old | new).items()) if n in INTERMEDIATES | leaves}


def _unrequested(given: Sequence[x509.Certificate], every: Sequence[Folder]) -> Iterator[str]:
    ours = {digest for folder in every for digest in folder.owners()}
    for one in given:
        signs = chains.is_authority(one) or chains.is_root(one)
        if not signs and chains.key_digest(one.public_key()) not in ours:
            yield (
                f"« {policy.subject(one)} » : sa clé n'est celle d'aucune demande de ce cluster "
                "(« invoke certs.request »)"
            )


def _faults(cluster: Cluster, folder: Folder, signed: Mapping[str, Chain]) -> list[str]:
    specs = {spec.name: spec for spec in endpoint_specs(cluster.topology, folder.plane)}
    issuers, now = signed.keys() & INTERMEDIATES, datetime.now(UTC)
    if issuers and signed.keys() - issuers:
        return ["* : un intermédiaire ou des certificats de serveurs, pas les deux"]
    if issuers == {NEXT}:
        return [f"* : terminez d'abord « invoke rotate --authority {folder.plane} », sans le site"]
    faults = [
        f"{name} : son certificat manque" for name in specs if not (issuers or name in signed)
    ]
    for name, chain in signed.items():
        own = _leaf(cluster, specs[name], chain[0]) if name in specs else None
        found = [
            *(own or validation.intermediate_errors(chain[0])),
            *validation.chain_errors(chain),
        ]
        # One that is about to be replaced may have ended.
        dates = [] if name == AUTHORITY and NEXT in signed else validation.date_errors(chain, now)
        faults += [f"{name} : {one}" for one in (*found, *dates)]
    return faults or [*_handshakes(folder, signed, [*specs.values()])]


def _leaf(cluster: Cluster, spec: CertificateSpec, leaf: x509.Certificate) -> Iterator[str]:
    yield from validation.leaf_errors(cluster, spec, leaf)
    mark = csr.common_name(cluster, spec.name)
    if spec.plane == "server" and not any(mark in str(one.value) for one in leaf.subject):
        yield f"son sujet n'a plus « {mark} », à quoi les composants le reconnaissent"


def _handshakes(
    folder: Folder, signed: Mapping[str, Chain], specs: Sequence[CertificateSpec]
) -> Iterator[str]:
    """Yield the errors of a trial handshake with each endpoint's new chain."""
    known = folder.read(ANCHORS)
    trusted = anchors.extended(known, anchors.needed(folder, signed, known))
    for spec in specs:
        for shown in _candidates(folder, signed, spec):
            if fault := validation.handshake_error(folder, shown, trusted):
                yield f"{spec.name} : {fault} ; ses noms : {', '.join((*spec.dns, *spec.ips))}"


def _candidates(
    folder: Folder, signed: Mapping[str, Chain], spec: CertificateSpec
) -> Iterator[ServedChain]:
    if chain := signed.get(spec.name):
        kept = folder.key(spec.name, chain[0])
        yield ServedChain(chain, kept if kept.exists() else folder.key(spec.name))
    for name in signed.keys() & INTERMEDIATES:
        if leaf := activation.reissue_leaf(folder, spec, signed[name], name):
            yield ServedChain(
                (leaf, *signed[name]), folder.home.pki / folder.plane / f"{spec.name}.key"
            )


def _write(cluster: Cluster, folder: Folder, signed: Mapping[str, Chain]) -> None:
    home = cluster.home
    for name in signed.keys() - INTERMEDIATES:
        asked, leaf = folder.key(name), signed[name][0]
        if asked.exists() and store.private_key(home, asked).public_key() == leaf.public_key():
            private_files.write(home, folder.key(name, leaf), private_files.read(home, asked))
            asked.unlink()  # the next request has another key
    activation.set_wanted(cluster, folder, signed)
