"""Find the certificates on disk that are missing, wrong, exposed, expiring or foreign.

A foreign certificate was signed by another CA and copied by hand among Citadelle's own files. It is
never overwritten.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.x509.oid import NameOID

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.topology import certificate_specs
from citadelle.model.topology.certificate_specs import PLANES, CertificateSpec
from citadelle.pki import chains, policy, store
from citadelle.pki.store import AUTHORITY, Kind, Problem, Stored

# The name of every CA that Citadelle creates starts with this (see `authority_name`).
CA_NAME_PREFIX = "Citadelle "


@dataclass(frozen=True)
class DiskState:
    """The CAs and certificates on disk, read once at the time ``now``."""

    cluster: str
    now: datetime
    authorities: dict[str, Stored]
    leaves: dict[CertificateSpec, Stored]

    @property
    def all(self) -> tuple[Stored, ...]:
        """The CAs, then the leaf certificates."""
        return (*self.authorities.values(), *self.leaves.values())


def read(cluster: Cluster, now: datetime | None = None) -> DiskState:
    """Read every CA and every specified certificate; ``now`` is for tests."""
    return DiskState(
        cluster.name,
        now or datetime.now(UTC),
        {plane: store.read(cluster.home, plane, AUTHORITY) for plane in PLANES},
        {
            c: store.read(cluster.home, c.plane, c.name)
            for c in certificate_specs.certificates(cluster.topology)
        },
    )


def authority_name(cluster: str, plane: str) -> str:
    """Return the CN of a plane's CA, which differs between clusters and between planes."""
    return f"Citadelle {cluster} {plane}"


def find_problems(disk: DiskState, leaf_days: int, authority_days: int) -> list[Problem]:
    """Return every problem: CAs first, and each certificate's most important problem first.

    A certificate that ends within the given number of days is a problem of kind SOON.
    """
    found: list[Problem] = []
    for plane, stored in disk.authorities.items():
        found += _authority(stored, authority_name(disk.cluster, plane))
        found += _dates(stored, disk.now, authority_days)
    for spec, stored in disk.leaves.items():
        found += _leaf(stored, spec, disk.authorities)
        found += _dates(stored, disk.now, leaf_days)
    # A file copied over another is already reported as wrong: do not blame the original too.
    wrong = {(p.plane, p.name) for p in found if p.kind is Kind.WRONG}
    return found + list(_serials(s for s in disk.all if (s.plane, s.name) not in wrong))


def first_of_each(problems: Iterable[Problem]) -> dict[tuple[str, str], Problem]:
    """Return the most important problem of each certificate, by plane and name."""
    first: dict[tuple[str, str], Problem] = {}
    for problem in problems:
        first.setdefault((problem.plane, problem.name), problem)
    return first


def _authority(stored: Stored, common_name: str) -> Iterator[Problem]:
    if stored.certificate:
        for difference in policy.authority_differences(stored.certificate, common_name):
            yield stored.problem(difference)
    yield from stored.problems


def _leaf(
    stored: Stored, spec: CertificateSpec, authorities: dict[str, Stored]
) -> Iterator[Problem]:
    if stored.certificate:
        yield from _chain(stored, stored.certificate, authorities)
        for difference in policy.leaf_differences(stored.certificate, spec):
            yield stored.problem(difference)
    yield from stored.problems


def _chain(
    stored: Stored, certificate: x509.Certificate, authorities: dict[str, Stored]
) -> Iterator[Problem]:
    own = authorities[stored.plane].certificate
    # The signature cannot be checked without the CA, whose absence is already reported.
    if own is None or policy.is_issued_by(certificate, own):
        return
    signers = [
        plane
        for plane, authority in authorities.items()
        if authority.certificate and policy.is_issued_by(certificate, authority.certificate)
    ]
    signer = f"par l'autorité « {signers[0]} »" if signers else "par une inconnue"
    yield stored.problem(f"n'est pas signé par l'autorité « {stored.plane} », mais {signer}")


def _dates(stored: Stored, now: datetime, days: int) -> Iterator[Problem]:
    if stored.certificate is None:
        return
    start, end = stored.certificate.not_valid_before_utc, stored.certificate.not_valid_after_utc
    if now < start:
        yield stored.problem(
            f"pas encore valide (dès le {start:%Y-%m-%d %H:%M} UTC) : l'horloge est-elle juste ?"
        )
    elif end <= now:
        yield stored.problem(f"expiré depuis le {end:%Y-%m-%d}")
    elif end <= now + timedelta(days=days):
        left = (end - now).days
        yield stored.problem(f"expire le {end:%Y-%m-%d} (dans {left} j)", Kind.SOON)


def _serials(sound: Iterable[Stored]) -> Iterator[Problem]:
    """Yield a problem for each certificate that repeats another's serial, in any plane."""
    first: dict[int, Stored] = {}
    for stored in sound:
        if stored.certificate is None:
            continue
        other = first.setdefault(stored.certificate.serial_number, stored)
        if other is not stored:
            yield stored.problem(f"même numéro de série que {other.base}.crt")


def foreign_certificates(
    home: Home, wanted: Iterable[tuple[str, str]]
) -> dict[tuple[str, str], str]:
    """Return a French message, by plane and name, for each file that another CA signed."""
    return {
        (plane, name): (
            f"{store.directory(home, plane)}/{name}.crt vient d'une autre autorité ({signer}) : il "
            "n'est ni livré ni écrasé. Sortez-le de ce dossier, puis « invoke certs » ; pour "
            "l'autorité du site, « invoke certs.request »."
        )
        for plane, name in wanted
        if (signer := _foreign_issuer(home, plane, name))
    }


def refuse_foreign(home: Home, wanted: Iterable[tuple[str, str]]) -> None:
    """Raise CitadelleError if another CA signed one of these files."""
    if found := foreign_certificates(home, wanted):
        raise CitadelleError("\n".join([*found.values(), "Rien n'a été écrit."]))


def _foreign_issuer(home: Home, plane: str, name: str) -> str | None:
    try:
        found = chains.parse((home.pki / plane / f"{name}.crt").read_bytes())
    except (OSError, ValueError):  # absent or damaged: nothing to keep
        return None
    for certificate in found:
        names = certificate.issuer.get_attributes_for_oid(NameOID.COMMON_NAME)
        if not any(str(one.value).startswith(CA_NAME_PREFIX) for one in names):
            return certificate.issuer.rfc4514_string() or "(vide)"
    return None
