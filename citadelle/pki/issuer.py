"""Issue and write the CAs and leaf certificates that are due."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from cryptography import x509

from citadelle.base.workspace import Home
from citadelle.model.settings import Settings
from citadelle.model.topology.certificate_specs import CertificateSpec
from citadelle.pki import policy, store
from citadelle.pki.checks import DiskState, authority_name
from citadelle.pki.policy import Pair, Validity
from citadelle.pki.store import AUTHORITY, Problem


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
