"""Read and write ``build/pki/site-<plane>/``, and find the chain that each endpoint presents.

Each state is one file of certificates, replaced atomically; their keys stay in separate files.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model.topology import Topology
from citadelle.model.topology.certificate_specs import CertificateSpec, certificates
from citadelle.model.topology.roles import Role
from citadelle.pki import chains, store
from citadelle.pki.chains import Chain
from citadelle.pki.store import AUTHORITY, NEXT

PLANES = ("server", "admin")
# WANTED was imported and SERVED is delivered; they are equal once all components can verify it.
WANTED, SERVED = "wanted", "served"
# Components trust ANCHORS besides the plane's CA; all were last seen to run with HELD.
ANCHORS, HELD = "anchors", "held"
# These are derived from the others: the leaves issued under the intermediate, the CAs that the
# operator's tools trust, and the CAs given to clients.
ISSUED, TRUST, CLIENTS = "issued", "trust", "clients"
# This is in the file name of a key whose certificate the site has not returned yet.
REQUESTED = "request"


@dataclass(frozen=True)
class ServedChain:
    """The chain that an endpoint presents, root included, and the path of its key."""

    chain: Chain
    key: Path


@dataclass(frozen=True)
class Folder:
    """A plane's directory of site certificates; it is absent until the site's CA is used."""

    home: Home
    plane: str

    @property
    def path(self) -> Path:
        """The directory's path."""
        return self.home.pki / f"site-{self.plane}"

    def file(self, state: str) -> Path:
        """Return the file that holds a state."""
        return self.path / f"{state}.crt"

    def read(self, state: str) -> list[x509.Certificate]:
        """Return a state's certificates; none when its file is absent."""
        try:
            return chains.parse(self.file(state).read_bytes())
        except FileNotFoundError:
            return []
        except ValueError:
            raise CitadelleError(f"{self.file(state)} illisible : remettez-le du coffre.") from None

    def write(self, state: str, content: Iterable[x509.Certificate]) -> None:
        """Write a state's certificates if they changed; an empty state has no file."""
        path = self.file(state)
        data = chains.pem(dict.fromkeys(content))
        if not data:
            path.unlink(missing_ok=True)
        elif not path.exists() or path.read_bytes() != data:
            self.path.mkdir(mode=0o700, exist_ok=True)
            files.replace(path, data)

    def key(self, name: str, certificate: x509.Certificate | None = None) -> Path:
        """Return the path of an imported certificate's key, or else of a pending request's key."""
        which = chains.key_digest(certificate.public_key()) if certificate else REQUESTED
        return self.path / f"{name}.{which}.key"

    def owners(self) -> dict[str, str]:
        """Return the certificate name that each of our keys is for, by public key digest."""
        found = {}
        for path in self.path.glob("*.key"):
            name, _, which = path.stem.rpartition(".")
            key = store.private_key(self.home, path) if which == REQUESTED else None
            found[chains.key_digest(key.public_key()) if key else which] = name
        for name in (NEXT, AUTHORITY):  # during a handover, both have the issuing key
            if own := store.read(self.home, self.plane, name).certificate:
                found[chains.key_digest(own.public_key())] = name
        return found

    def signed(self, pool: Sequence[x509.Certificate]) -> dict[str, Chain]:
        """Return, by name, the chain of the first certificate in the pool for each of our keys."""
        owners = self.owners() if pool else {}
        found: dict[str, Chain] = {}
        for one in pool:
            name = owners.get(chains.key_digest(one.public_key()))
            if name and name not in found and not chains.is_root(one):
                found[name] = chains.build((one,), pool)
        return found

    def shown(self, name: str, state: str = SERVED) -> ServedChain | None:
        """Return the chain that an endpoint presents in a state; None for Citadelle's own."""
        signed = self.signed(self.read(state))
        if name in signed:
            return ServedChain(signed[name], self.key(name, signed[name][0]))
        own = store.read(self.home, self.plane, name).certificate if AUTHORITY in signed else None
        number = serial(own, signed[AUTHORITY]) if own else None
        for leaf in self.read(ISSUED) if own else ():
            if leaf.serial_number == number:
                return ServedChain(
                    (leaf, *signed[AUTHORITY]), self.home.pki / self.plane / f"{name}.key"
                )
        return None


def folders(home: Home) -> list[Folder]:
    """Return the site folders that exist."""
    possible = [Folder(home, plane) for plane in PLANES]
    return [folder for folder in possible if folder.path.is_dir()]


def serial(own: x509.Certificate, issuer: Chain) -> int:
    """Derive the serial of one of our certificates when reissued under an intermediate.

    It depends on the chain, so a handshake shows whether a server has reloaded a new one.
    """
    return int.from_bytes(hashlib.sha256(chains.pem((own, *issuer))).digest()[:19], "big")


def is_endpoint(spec: CertificateSpec) -> bool:
    """Tell whether applications or browsers see this certificate."""
    return spec.plane == "server" or spec.file == "admin-server"


def endpoint_specs(topology: Topology, plane: str) -> list[CertificateSpec]:
    """Return the specs of a plane's certificates that applications or browsers see."""
    return [spec for spec in certificates(topology) if spec.plane == plane and is_endpoint(spec)]


def shown(home: Home, spec: CertificateSpec) -> ServedChain | None:
    """Return the site-signed chain that is in service for a spec, if there is one."""
    return Folder(home, spec.plane).shown(spec.name) if is_endpoint(spec) else None


def delivered(home: Home, spec: CertificateSpec) -> tuple[bytes, Path]:
    """Return the PEM chain delivered to a container, without the root, and its key's path."""
    if found := shown(home, spec):
        return chains.pem(found.chain[:-1]), found.key
    own = home.pki / spec.plane
    return (own / f"{spec.name}.crt").read_bytes(), own / f"{spec.name}.key"


def trusted_by(home: Home, plane: str, role: Role) -> bytes:
    """Return the PEM bundle of a plane's CAs that is delivered to a role."""
    own = (home.pki / plane / f"{AUTHORITY}.crt").read_bytes()
    # In plane `admin`, other roles verify clients, and no site certificate may pass for one.
    verifies_servers = plane == "server" or (plane == "admin" and role is Role.WATCH)
    return own + chains.pem(Folder(home, plane).read(ANCHORS)) if verifies_servers else own


def trust_file(home: Home, plane: str) -> Path:
    """Return the CA file with which the operator's tools verify a plane."""
    folder = Folder(home, plane)
    anchored = folder.file(ANCHORS).exists()
    return folder.file(TRUST) if anchored else home.pki / plane / f"{AUTHORITY}.crt"


def clients_file(home: Home, plane: str = "server") -> Path:
    """Return the CA file for clients: Citadelle's CAs, and the site's root if it is used."""
    folder = Folder(home, plane)
    used = folder.file(WANTED).exists() or folder.file(SERVED).exists()
    return folder.file(CLIENTS) if used else home.pki / plane / f"{AUTHORITY}.crt"
