"""Read the issued certificates: their problems, expiry dates and fingerprints."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from citadelle.base.errors import CitadelleError
from citadelle.base.numbers import quantity
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.topology.certificate_specs import PLANES, certificates
from citadelle.pki import checks, policy, store
from citadelle.pki.checks import first_of_each
from citadelle.pki.site import folder, validation
from citadelle.pki.store import AUTHORITY, Kind, Problem

ABSENT = "certificats absents : lancez « invoke certs »"
SHOWN_PROBLEMS = 5  # a refusal fits on a screen; `invoke certs.check` lists them all
SHOWN_NAMES = 3


@dataclass(frozen=True)
class Row:
    """One certificate as ``invoke certs.list`` shows it."""

    plane: str
    name: str
    subject: str
    sans: tuple[str, ...]
    usages: tuple[str, ...]
    expiry: datetime
    days_left: int
    fingerprint: str


def problems(cluster: Cluster, days: int, now: datetime | None = None) -> list[Problem]:
    """Return all that is wrong today or expires within the given number of days."""
    own = checks.find_problems(checks.read(cluster, now), days, days)
    return own + validation.problems(cluster, days, now)


def require(cluster: Cluster, now: datetime | None = None) -> None:
    """Raise CitadelleError unless every certificate is usable right now."""
    require_own(cluster, now)
    if found := [p for p in validation.problems(cluster, 0, now) if p.kind is not Kind.SOON]:
        advice = "« invoke certs.revert » revient à l'autorité de Citadelle."
        raise CitadelleError("\n".join(["certificats du site refusés :", *map(str, found), advice]))


def require_own(cluster: Cluster, now: datetime | None = None) -> None:
    """Do as `require`, but ignore the certificates that the site's CA signed."""
    found = checks.find_problems(checks.read(cluster, now), 0, 0)
    if not found:
        return
    checks.refuse_foreign(cluster.home, first_of_each(found))
    if all(problem.kind is Kind.MISSING for problem in found):
        raise CitadelleError(f"{ABSENT} ({shortened([p.file for p in found])})")
    lines = [str(problem) for problem in first_of_each(found).values()]
    more = len(lines) - SHOWN_PROBLEMS
    lines[SHOWN_PROBLEMS:] = [f"… et {more} de plus"] if more > 0 else []
    advice = "Lancez « invoke certs », qui réémet ce qui doit l'être, puis « invoke certs.check »."
    raise CitadelleError("\n".join(["certificats refusés :", *lines, advice]))


def rows(cluster: Cluster, now: datetime | None = None) -> list[Row]:
    """Return every readable certificate: by plane with its CA first, then the site's."""
    disk = checks.read(cluster, now)
    order = sorted(disk.all, key=lambda stored: PLANES.index(stored.plane))
    own = [_row(s.plane, s.name, s.certificate, disk.now) for s in order if s.certificate]
    return own + [
        _row(one.path.name, name, chain[0], disk.now)
        for one in folder.folders(cluster.home)
        for name, chain in one.signed(one.read(folder.WANTED)).items()
    ]


def expiry(cluster: Cluster, now: datetime | None = None) -> str | None:
    """Return a French warning if certificates expire within CERT_RENEW_DAYS, else None.

    It reads the local files; a component serves what was last delivered, which is never newer.
    """
    own = (row for row in rows(cluster, now) if row.plane in PLANES)  # the site's are checked apart
    ending = [row for row in own if row.days_left < cluster.settings.cert_renew_days]
    if not ending:
        return None
    first = min(ending, key=lambda row: row.expiry)
    verb = "a expiré" if first.days_left < 0 else "expire"
    return (
        f"{quantity(len(ending), 'certificat')} à renouveler, le premier {verb} le "
        f"{first.expiry:%d/%m/%Y} : « invoke certs.renew »."
    )


def expiry_timestamps(cluster: Cluster) -> dict[str, int]:
    """Return the earliest expiry in each plane and site folder, as a Unix timestamp."""
    wanted = {(c.plane, c.name) for c in certificates(cluster.topology)}
    return {
        plane: min(
            int(found.not_valid_after_utc.timestamp())
            for name, found in store.certificates(cluster.home, plane)
            if name == AUTHORITY or (plane, name) in wanted
        )
        for plane in PLANES
    } | {name: int(end.timestamp()) for name, end in validation.expiry_dates(cluster).items()}


def fingerprint(home: Home) -> str:
    """Return the cluster's identity: the fingerprint of its first ``server`` CA."""
    if home.identity.is_file():
        return home.identity.read_text(encoding="ascii")
    return _authority(home, "server")


def trusts(home: Home, plane: str, authority: str) -> bool:
    """Tell whether a plane trusts the CA that has this fingerprint."""
    return authority in map(_digest, store.trusted(home, plane))


def authorities(home: Home) -> dict[str, str]:
    """Return the fingerprint of each plane's CA."""
    return {plane: _authority(home, plane) for plane in PLANES}


def _authority(home: Home, plane: str) -> str:
    certificate = store.read(home, plane, AUTHORITY).certificate
    if certificate is None:
        raise CitadelleError(ABSENT)
    return _digest(certificate)


def _digest(certificate: x509.Certificate) -> str:
    return certificate.fingerprint(hashes.SHA256()).hex()[:16]  # 64 bits: to compare by eye


def _row(plane: str, name: str, certificate: x509.Certificate, now: datetime) -> Row:
    expiry = certificate.not_valid_after_utc
    return Row(
        plane,
        name,
        policy.subject(certificate),
        policy.alternative_names(certificate),
        policy.usages(certificate),
        expiry,
        (expiry - now).days,
        _digest(certificate),
    )


def shortened(names: list[str]) -> str:
    """List the first names, and count the others."""
    more = len(names) - SHOWN_NAMES
    return ", ".join(names[:SHOWN_NAMES]) + (f" et {more} de plus" if more > 0 else "")
