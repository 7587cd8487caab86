"""Provide a cluster's files, a site CA that signs for it, and handshakes with delivered files."""

from __future__ import annotations

import contextlib
import shutil
import ssl
from dataclasses import dataclass
from pathlib import Path

from citadelle.deploy import delivery
from citadelle.model.cluster import Cluster
from citadelle.pki.site import activation, csr, imports
from citadelle.pki.site.folder import PLANES
from tests.authority import Site

# Each endpoint has a container, a certificate file and a name that clients connect to.
ENTRANCES = (
    ("pg1", "pg-server", "localhost"),
    ("pg3", "pg-server", "127.0.0.1"),
    ("pgbouncer2", "pgbouncer-server", "localhost"),
    ("haproxy1", "admin-server", "localhost"),
    ("watch1", "admin-server", "127.0.0.1"),
)


@dataclass
class Lab:
    """A cluster and the site CA that signs its certificates."""

    cluster: Cluster
    site: Site

    def ask(self, *, leaves: bool, subject: str = "", planes=PLANES) -> Path:
        """Write the signing requests into an emptied folder, and return that folder."""
        target = self.cluster.home.build / "demandes"
        shutil.rmtree(target, ignore_errors=True)
        csr.write(self.cluster, planes, target, subject, leaves=leaves)
        return target

    def adopt(self, *, leaves: bool, subject: str = "") -> None:
        """Request, sign, import and activate the site's certificates."""
        imports.run(self.cluster, self.site.answer(self.ask(leaves=leaves, subject=subject)))
        self.settle()

    def settle(self) -> int:
        """Run the activation steps as `invoke up` does, and return their number."""
        return sum(1 for _ in iter(lambda: activation.advance(self.cluster), False))

    def files(self, name: str) -> dict[str, bytes]:
        """Return what a container would be given."""
        (container,) = (c for c in self.cluster.topology.containers if c.name == name)
        return delivery.files(self.cluster, container)

    def server(self, name: str, file: str = "pg-server") -> bytes:
        """Return a container's chain and key."""
        found = self.files(name)
        return b"".join(found.get(f"tls/{file}.{end}", b"") for end in ("crt", "key", "pem"))

    def refusal(self, server: bytes, trusted: bytes, name: str, flags: int = 0) -> str:
        """Return why a client with verify-full refuses a server; empty when it does not."""
        path = self.cluster.home.path / "server.pem"
        path.write_bytes(server)
        serving, asking = map(ssl.SSLContext, (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT))
        serving.load_cert_chain(path)
        asking.load_verify_locations(cadata=trusted.decode())
        asking.verify_flags |= flags
        there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = asking.wrap_bio(back, there, server_hostname=name)
        try:
            for side in (client, serving.wrap_bio(there, back, server_side=True)):
                with contextlib.suppress(ssl.SSLWantReadError):
                    side.do_handshake()
            client.do_handshake()
        except ssl.SSLCertVerificationError as error:
            return error.verify_message
        return ""

    def site_refusals(self) -> list[str]:
        """Return each endpoint's verification error for a client that trusts only the site."""
        root = self.site.root.read_bytes()
        return [self.refusal(self.server(c, file), root, name) for c, file, name in ENTRANCES]

    def inside(self) -> tuple[bytes, bytes]:
        """Return PostgreSQL's chain and key, and the CA file that a pooler trusts."""
        return self.server("pg1"), self.files("pgbouncer1")["tls/ca-server.crt"]
