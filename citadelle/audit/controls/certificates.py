"""Controls on the certificates on the operator's disk: keys, dates, authorities and serials."""

from __future__ import annotations

import stat
from collections.abc import Iterator
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec

from citadelle.audit.control import Control, Finding
from citadelle.audit.controls import secrets
from citadelle.audit.reads import cached, conclude
from citadelle.base.errors import CitadelleError
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring
from citadelle.model.topology.certificate_specs import PLANES
from citadelle.pki import checks, policy
from citadelle.pki.checks import DiskState
from citadelle.pki.site import anchors, validation
from citadelle.pki.site.folder import ANCHORS, SERVED, folders
from citadelle.pki.store import AUTHORITY, Stored, certificates

PRIVATE_FILE, PRIVATE_DIRECTORY = 0o600, 0o700
CHECK = "invoke certs.check"
LIST = "invoke certs.list"


@cached
def _disk(cluster: Cluster) -> DiskState:
    return checks.read(cluster)


def _certificates(cluster: Cluster) -> list[tuple[Stored, x509.Certificate]]:
    """Return every certificate of the inventory; raise CitadelleError if one cannot be read."""
    _require_readable(cluster)
    return [(s, s.certificate) for s in _disk(cluster).all if s.certificate]


def _require_readable(cluster: Cluster) -> None:
    for stored in _disk(cluster).all:
        if stored.certificate is None:
            raise CitadelleError(f"{stored.base}.crt est absent ou illisible : voyez « {CHECK} ».")


def _valid(cluster: Cluster) -> Finding:
    """Check chains, names, usages and dates with the same code as ``invoke up``."""
    found = checks.find_problems(_disk(cluster), 0, 0)
    good = f"{len(_disk(cluster).all)} certificats : chaîne, noms, usages et dates conformes"
    return conclude(map(str, found), good, CHECK)


def _algorithms(cluster: Cluster) -> Finding:
    def faults() -> Iterator[str]:
        for stored, certificate in _certificates(cluster):
            key = certificate.public_key()
            curve = key.curve if isinstance(key, ec.EllipticCurvePublicKey) else None
            if not isinstance(curve, policy.CURVE):
                yield f"{stored.base}.crt : clé autre que P-256"
            if not isinstance(certificate.signature_hash_algorithm, hashes.SHA256):
                yield f"{stored.base}.crt : signature autre que SHA-256"

    good = f"{len(_certificates(cluster))} certificats : clés P-256, signatures ECDSA et SHA-256"
    return conclude(faults(), good, _openssl(cluster))


def _openssl(cluster: Cluster) -> str:
    folder = cluster.home.pki.relative_to(cluster.home.path)
    return f"openssl x509 -noout -text -in {folder}/server/{cluster.pg[0]}.crt"


def _short_lived(cluster: Cluster) -> Finding:
    most = cluster.settings.cert_days
    now = datetime.now(UTC)
    leaves = [(s, c) for s, c in _certificates(cluster) if s.name != AUTHORITY]

    def faults() -> Iterator[str]:
        for stored, certificate in leaves:
            life = certificate.not_valid_after_utc - certificate.not_valid_before_utc
            if (life - policy.CLOCK_SKEW).days > most:
                yield f"{stored.base}.crt : {life.days} jours"

    ends = [(certificate.not_valid_after_utc - now).days for _, certificate in leaves]
    good = f"{len(leaves)} certificats d'au plus {most} jours ; il en reste {min(ends, default=0)}"
    return conclude(faults(), good, LIST)


def _private_keys(cluster: Cluster) -> Finding:
    pki = cluster.home.pki
    # Git keeps no modes. Unlike LI-11, this control has no known limit to excuse a key in clear.
    if keyring.exists(cluster.home):
        return secrets.encrypted(cluster)

    def faults() -> Iterator[str]:
        site = (one.path for one in folders(cluster.home))
        for folder in (pki, *(pki / plane for plane in PLANES), *site):
            if stat.S_IMODE(folder.stat().st_mode) != PRIVATE_DIRECTORY:
                yield f"{folder.relative_to(cluster.home.path)} : répertoire ouvert"
        for key in pki.glob("*/*.key"):
            if stat.S_IMODE(key.stat().st_mode) != PRIVATE_FILE:
                yield f"{key.relative_to(cluster.home.path)} : clé ouverte"

    where = pki.relative_to(cluster.home.path)
    good = f"{len(list(pki.glob('*/*.key')))} clés en mode 600, répertoires en 700"
    return conclude(faults(), good, f"find {where} -name '*.key' -printf '%m %p\\n'")


def _separate_authorities(cluster: Cluster) -> Finding:
    stored_authorities = _disk(cluster).authorities.items()
    authorities = {plane: s.certificate for plane, s in stored_authorities if s.certificate}

    def faults() -> Iterator[str]:
        keys = {authority.fingerprint(hashes.SHA256()) for authority in authorities.values()}
        if len(keys) != len(PLANES):
            yield f"{len(keys)} autorités distinctes pour {len(PLANES)} usages"
        for stored, certificate in _certificates(cluster):
            for plane, authority in authorities.items():
                foreign = plane != stored.plane
                if foreign and policy.is_issued_by(certificate, authority):
                    yield f"{stored.base}.crt : signé par l'autorité « {plane} »"

    good = f"{len(PLANES)} autorités, aucune ne signe pour un autre usage"
    return conclude(faults(), good, LIST)


def _serials(cluster: Cluster) -> Finding:
    _require_readable(cluster)
    found: dict[int, str] = {}
    faults = []
    for plane in PLANES:
        for name, certificate in certificates(cluster.home, plane):
            other = found.setdefault(certificate.serial_number, f"{plane}/{name}")
            if other != f"{plane}/{name}":
                faults.append(f"{plane}/{name} : même numéro de série que {other}")
    good = f"{len(found)} numéros de série, tous différents, toutes autorités confondues"
    return conclude(faults, good, LIST)


def _no_etcd_login(cluster: Cluster) -> Finding:
    """Check that no client has a CN: etcd 3.5 logs it in without a password (AuthInfoFromTLS)."""
    _require_readable(cluster)
    faults = [
        f"dcs-client/{name} : sujet {policy.subject(certificate)}"
        for name, certificate in certificates(cluster.home, "dcs-client")
        if name != AUTHORITY and certificate.subject.rdns
    ]
    return conclude(faults, "autorité dcs-client : aucun certificat ne porte de CN", LIST)


def _site_authority(cluster: Cluster) -> Finding:
    """Check the certificates that the site's CA signed, and that no component trusts that CA."""
    home = cluster.home
    faults = [*map(str, validation.problems(cluster, 0))]
    faults += checks.foreign_certificates(
        home, [(plane, AUTHORITY) for plane in ("server", "admin")]
    ).values()
    signers = set()
    for folder in folders(home):
        trusted = folder.read(ANCHORS)
        signed = folder.signed(folder.read(SERVED))
        signers |= {
            f"{folder.plane} sous « {policy.subject(chain[-1])} »" for chain in signed.values()
        }
        faults += [
            f"{folder.plane} : « {policy.subject(extra)} » reconnu sans servir (« invoke up »)"
            for extra in {*trusted} - {*anchors.needed(folder, signed, trusted)}
        ]
    good = f"{', '.join(sorted(signers))} : chaînes vérifiées, racine inconnue des composants"
    return conclude(faults, good if signers else "aucune : Citadelle signe tout", CHECK)


CONTROLS = (
    Control("CE-01", "Certificats conformes à l'inventaire", (), _valid),
    Control("CE-02", "Clés P-256 et SHA-256", (), _algorithms),
    Control("CE-03", "Certificats de courte durée", (), _short_lived),
    Control("CE-04", "Clés privées illisibles aux autres comptes", (), _private_keys),
    Control("CE-05", "Une autorité par usage", (), _separate_authorities),
    Control("CE-06", "Numéros de série uniques", ("RFC 5280, 4.1.2.2",), _serials),
    Control("CE-07", "Aucun certificat ne vaut connexion à etcd", (), _no_etcd_login),
    Control("CE-08", "L'autorité du site ne vaut que pour les entrées", (), _site_authority),
)
