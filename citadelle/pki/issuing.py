"""Issue and renew the CAs and the certificates."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import datetime

from cryptography import x509

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.settings import Settings
from citadelle.model.topology.certificate_specs import PLANES, CertificateSpec
from citadelle.pki import checks, policy, store
from citadelle.pki.checks import DiskState, authority_name, first_of_each
from citadelle.pki.inspection import shortened
from citadelle.pki.policy import Pair, Validity
from citadelle.pki.site import activation, validation
from citadelle.pki.store import AUTHORITY, NEXT, Kind, Problem


def ensure(cluster: Cluster, now: datetime | None = None) -> list[Issued]:
    """Issue the certificates that are missing, wrong or due for renewal; keep the others.

    A certificate signed by a foreign CA is kept, even if it is wrong or expired.

    Raises:
        CitadelleError: before anything is written, if a CA is unusable while certificates of its
            plane are still valid.
    """
    settings = cluster.settings
    disk = checks.read(cluster, now)
    found = checks.find_problems(disk, settings.cert_renew_days, settings.cert_days)
    due = first_of_each(problem for problem in found if problem.kind is not Kind.OPEN)
    # A CA that expires soon still signs: the operator decides when to replace it. A certificate
    # that expires with its CA would not last longer if it were reissued.
    ends = {(s.plane, s.name): s.certificate.not_valid_after_utc for s in disk.all if s.certificate}
    for plane in _planes_with_expiring_ca(cluster.home, due, disk.now):
        for key in [key for key in due if key[0] == plane and due[key].kind is Kind.SOON]:
            if ends[key] == ends[plane, AUTHORITY]:
                del due[key]
    _refuse_to_orphan(cluster.home, [p for p in due.values() if p.name == AUTHORITY], disk.now)
    checks.refuse_foreign(cluster.home, [key for key in due if key[1] == AUTHORITY])
    for key in checks.foreign_certificates(cluster.home, due):
        del due[key]
    return _issue(cluster, disk, due, PLANES)


def _issue(
    cluster: Cluster,
    disk: checks.DiskState,
    due: dict[tuple[str, str], Problem],
    planes: Sequence[str],
) -> list[Issued]:
    issuer = Issuer(cluster.home, cluster.settings, disk, due, _serials(cluster.home))
    found = [issued for plane in planes for issued in issuer.plane(plane)]
    activation.refresh(cluster)
    return found


def renewal_warnings(cluster: Cluster, now: datetime | None = None) -> list[str]:
    """Return French warnings, with advice, about what `ensure` cannot renew.

    These are CAs that expire before a new certificate would, and foreign or site certificates.
    """
    disk = checks.read(cluster, now)
    due = first_of_each(checks.find_problems(disk, 0, cluster.settings.cert_days))
    authorities = [
        f"{due[plane, AUTHORITY]} : « invoke rotate --authority {plane} »"
        for plane in _planes_with_expiring_ca(cluster.home, due, disk.now)
    ]
    return [
        *authorities,
        *checks.foreign_certificates(cluster.home, due).values(),
        *validation.warnings(cluster, now),
    ]


def renew(cluster: Cluster, planes: Sequence[str] = PLANES) -> list[Issued]:
    """Reissue every certificate of these planes with a new key; the CAs are kept."""
    disk = checks.read(cluster)
    leaves = [stored for stored in disk.leaves.values() if stored.plane in planes]
    due = {(leaf.plane, leaf.name): leaf.problem("renouvelé à la demande") for leaf in leaves}
    for plane in planes:
        if disk.authorities[plane].pair is None:
            raise CitadelleError(f"{disk.authorities[plane].problems[0]}. Rien n'a été écrit.")
    checks.refuse_foreign(cluster.home, due)
    return _issue(cluster, disk, due, planes)


def _refuse_to_orphan(home: Home, authorities: list[Problem], now: datetime) -> None:
    """Raise CitadelleError if a CA that must be recreated still has valid certificates."""
    refusals = [
        _refusal(home, problem, unexpired)
        for problem in authorities
        if (unexpired := _unexpired(home, problem.plane, now))
    ]
    if refusals:
        raise CitadelleError("\n".join([*refusals, "Rien n'a été écrit."]))


def _planes_with_expiring_ca(
    home: Home, due: dict[tuple[str, str], Problem], now: datetime
) -> list[str]:
    """Return the planes whose CA expires soon and still has valid certificates."""
    return [
        plane
        for (plane, name), problem in due.items()
        if name == AUTHORITY and problem.kind is Kind.SOON and _unexpired(home, plane, now)
    ]


def _unexpired(home: Home, plane: str, now: datetime) -> list[str]:
    """Return the names of a plane's unexpired certificates, even those without a spec."""
    return [
        name
        for name, certificate in store.certificates(home, plane)
        if name not in (AUTHORITY, NEXT) and now < certificate.not_valid_after_utc
    ]


def _refusal(home: Home, problem: Problem, unexpired: list[str]) -> str:
    valid = (
        f"alors que des certificats de cette autorité sont encore valides ({shortened(unexpired)})"
    )
    if problem.plane == "server":  # the cluster's identity
        return f"{problem}, {valid} : restaurez ce fichier."
    return (
        f"{problem}, {valid} : restaurez ce fichier, ou déplacez "
        f"{store.directory(home, problem.plane)} ailleurs pour les renouveler tous, puis "
        "relancez « invoke certs »."
    )


def _serials(home: Home) -> set[int]:
    return {c.serial_number for plane in PLANES for _, c in store.certificates(home, plane)}


@dataclass(frozen=True)
class Issued:
    """A certificate just written, and why (French)."""

    plane: str
    name: str
    file: str
    reason: str


@dataclass(frozen=True)
class Issuer:
    """An issuer of the certificates in ``due``, which is keyed by plane and name."""

    home: Home
    settings: Settings
    disk: DiskState
    due: dict[tuple[str, str], Problem]
    serials: set[int]

    def plane(self, plane: str) -> Iterator[Issued]:
        """Issue what is due on a plane, its authority first."""
        authority = None if (plane, AUTHORITY) in self.due else self.disk.authorities[plane].pair
        if authority is None:
            authority = self._authority(plane)
            yield self._write(plane, AUTHORITY, authority)
        for spec in self.disk.leaves:
            if spec.plane == plane and (plane, spec.name) in self.due:
                yield self._write(plane, spec.name, self._leaf(spec, authority))

    def _authority(self, plane: str) -> Pair:
        name = authority_name(self.settings.cluster_name, plane)
        validity = Validity.of(self.disk.now, self.settings.ca_days)
        return policy.new_authority(name, validity, self._serial())

    def _leaf(self, spec: CertificateSpec, authority: Pair) -> Pair:
        limit = authority.certificate.not_valid_after_utc
        validity = Validity.of(self.disk.now, self.settings.cert_days, limit)
        return policy.new_leaf(spec, authority, validity, self._serial())

    def _serial(self) -> int:
        """Reserve and return a serial that no certificate on disk has (RFC 5280, 4.1.2.2)."""
        while (serial := x509.random_serial_number()) in self.serials:
            continue
        self.serials.add(serial)
        return serial

    def _write(self, plane: str, name: str, pair: Pair) -> Issued:
        store.write(self.home, plane, name, pair)
        file = f"{store.directory(self.home, plane)}/{name}.crt"
        return Issued(plane, name, file, self.due[plane, name].reason)
