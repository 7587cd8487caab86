"""What lies in ``build/pki/site-<plane>/``, and what each entrance shows because of it.

Each state is one file of certificates, replaced at once; the keys that go with them never move.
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
from citadelle.model.topology.certificate_specs import Certificate, certificates
from citadelle.model.topology.roles import Role
from citadelle.pki import chains, store
from citadelle.pki.chains import Chain
from citadelle.pki.store import AUTHORITY, NEXT

PLANES = ("server", "admin")
# What was imported, and what is delivered: the same once everybody inside can verify it.
WANTED, SERVED = "wanted", "served"
# What components trust besides the plane's authority, and what all were last seen to run with.
ANCHORS, HELD = "anchors", "held"
# Derived from the others: the intermediate's leaves; what the operator's tools trust; what clients
# are given.
ISSUED, TRUST, CLIENTS = "issued", "trust", "clients"
# In the name of a key whose certificate has not come back yet.
REQUESTED = "request"


@dataclass(frozen=True)
class Shown:
    """An entrance's chain, root included, and its key."""

    chain: Chain
    key: Path


@dataclass(frozen=True)
class Folder:
    """One plane's; absent as long as the site was asked for nothing."""

    home: Home
    plane: str

    @property
    def path(self) -> Path:
        """Where it is."""
        return self.home.pki / f"site-{self.plane}"

    def file(self, state: str) -> Path:
        """Return where a state is written."""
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
        """Replace a state, unless it is that already."""
        path, data = self.file(state), chains.pem(dict.fromkeys(content))
        if not data:
            path.unlink(missing_ok=True)
        elif not path.exists() or path.read_bytes() != data:
            self.path.mkdir(mode=0o700, exist_ok=True)
            files.replace(path, data)

    def key(self, name: str, certificate: x509.Certificate | None = None) -> Path:
        """Return where the key of an imported certificate lies, or that of an open request."""
        which = chains.key_digest(certificate.public_key()) if certificate else REQUESTED
        return self.path / f"{name}.{which}.key"

    def owners(self) -> dict[str, str]:
        """Return the name that each key here was made for, by the digest of its public half."""
        found = {}
        for path in self.path.glob("*.key"):
            name, _, which = path.stem.rpartition(".")
            key = store.private_key(path) if which == REQUESTED else None
            found[chains.key_digest(key.public_key()) if key else which] = name
        for name in (NEXT, AUTHORITY):  # during a handover, both are the one that issues
            if own := store.read(self.home, self.plane, name).certificate:
                found[chains.key_digest(own.public_key())] = name
        return found

    def signed(self, pool: Sequence[x509.Certificate]) -> dict[str, Chain]:
        """Return, by name, the chains of those that are for a key of ours; the first one counts."""
        owners = self.owners() if pool else {}
        found: dict[str, Chain] = {}
        for one in pool:
            name = owners.get(chains.key_digest(one.public_key()))
            if name and name not in found and not chains.is_root(one):
                found[name] = chains.build((one,), pool)
        return found

    def shown(self, name: str, state: str = SERVED) -> Shown | None:
        """Return what an entrance shows in a state; None for Citadelle's own certificate."""
        signed = self.signed(self.read(state))
        if name in signed:
            return Shown(signed[name], self.key(name, signed[name][0]))
        own = store.read(self.home, self.plane, name).certificate if AUTHORITY in signed else None
        number = serial(own, signed[AUTHORITY]) if own else None
        for leaf in self.read(ISSUED) if own else ():
            if leaf.serial_number == number:
                return Shown((leaf, *signed[AUTHORITY]), self.home.pki / self.plane / f"{name}.key")
        return None


def folders(home: Home) -> list[Folder]:
    """Return those that exist."""
    return [one for plane in PLANES if (one := Folder(home, plane)).path.is_dir()]


def serial(own: x509.Certificate, issuer: Chain) -> int:
    """Return the serial of an own certificate's copy under an intermediate.

    Another chain makes another leaf: a handshake then tells whether a server has reloaded it.
    """
    return int.from_bytes(hashlib.sha256(chains.pem((own, *issuer))).digest()[:19], "big")


def is_entrance(spec: Certificate) -> bool:
    """Tell whether applications or browsers see this certificate."""
    return spec.plane == "server" or spec.file == "admin-server"


def entrances(topology: Topology, plane: str) -> list[Certificate]:
    """Return those of a plane."""
    return [spec for spec in certificates(topology) if spec.plane == plane and is_entrance(spec)]


def shown(home: Home, spec: Certificate) -> Shown | None:
    """Return what the site signed for a certificate of the inventory, if it is in service."""
    return Folder(home, spec.plane).shown(spec.name) if is_entrance(spec) else None


def delivered(home: Home, spec: Certificate) -> tuple[bytes, Path]:
    """Return the certificates that a container is given, without the root, and where its key is."""
    if found := shown(home, spec):
        return chains.pem(found.chain[:-1]), found.key
    own = home.pki / spec.plane
    return (own / f"{spec.name}.crt").read_bytes(), own / f"{spec.name}.key"


def trusted_by(home: Home, plane: str, role: Role) -> bytes:
    """Return the authorities of a plane that a container is given."""
    own = (home.pki / plane / f"{AUTHORITY}.crt").read_bytes()
    # Of plane `admin`, the other roles verify clients: nothing of the site's may pass for one.
    verifies_servers = plane == "server" or (plane == "admin" and role is Role.WATCH)
    return own + chains.pem(Folder(home, plane).read(ANCHORS)) if verifies_servers else own


def trust_file(home: Home, plane: str) -> Path:
    """Return the authorities by which the operator's own tools verify a plane."""
    folder = Folder(home, plane)
    anchored = folder.file(ANCHORS).exists()
    return folder.file(TRUST) if anchored else home.pki / plane / f"{AUTHORITY}.crt"


def clients_file(home: Home, plane: str = "server") -> Path:
    """Return the authorities to give to clients: Citadelle's, and the site's root if it signs."""
    folder = Folder(home, plane)
    used = folder.file(WANTED).exists() or folder.file(SERVED).exists()
    return folder.file(CLIENTS) if used else home.pki / plane / f"{AUTHORITY}.crt"
