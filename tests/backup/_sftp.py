"""Run rclone's SFTP server in a container, on the address of Docker's bridge."""

import os
import secrets
import socket
from collections.abc import Callable
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Bind, Confined

# A container without capabilities reads the test's private folders only under the test's account.
OWN_ACCOUNT = f"{os.getuid()}:{os.getgid()}"
CONFIGURATION = """
[copie]
type = sftp
host = {address}
port = {port}
user = citadelle
key_file = /etc/citadelle/id_ed25519
known_hosts_file = /etc/citadelle/known_hosts
shell_type = none
"""
Key = Ed25519PrivateKey | ec.EllipticCurvePrivateKey
# A server has a host key of each kind, and any of them may be negotiated.
HOST_KEYS: dict[str, Callable[[], Key]] = {
    "ed25519": Ed25519PrivateKey.generate,
    "ecdsa": lambda: ec.generate_private_key(ec.SECP256R1()),
}


def _write(path: Path, key: Key) -> str:
    """Write an SSH key; return its public half, as `authorized_keys` has it."""
    shape = serialization.PrivateFormat.OpenSSH
    pem = key.private_bytes(serialization.Encoding.PEM, shape, serialization.NoEncryption())
    path.write_bytes(pem)
    path.chmod(0o600)
    public = serialization.PublicFormat.OpenSSH
    return key.public_key().public_bytes(serialization.Encoding.OpenSSH, public).decode()


@dataclass(frozen=True)
class Sftp:
    """A server of the folder ``root``."""

    address: str
    port: int
    root: Path
    host_keys: list[str]

    def describe(self, folder, port):
        """Write the files with which rclone reaches the server by a port."""
        known = "".join(f"[{self.address}]:{port} {key}\n" for key in self.host_keys)
        (folder / "known_hosts").write_text(known)
        (folder / "rclone.conf").write_text(CONFIGURATION.format(address=self.address, port=port))
        (folder / "id_ed25519").touch(0o600)
        (folder / "id_ed25519").write_bytes((self.root / "client").read_bytes())


@contextmanager
def running(image, root):
    """Serve a folder, which also holds the keys."""
    # This address of the host remains when the cluster's networks are removed.
    (bridge,) = engine.api.inspect("network", "bridge")
    address = str(ip_network(bridge["IPAM"]["Config"][0]["Subnet"])[1])
    with socket.create_server((address, 0)) as free:
        port = free.getsockname()[1]
    host_keys = [_write(root / kind, new()) for kind, new in HOST_KEYS.items()]
    (root / "authorized_keys").write_text(_write(root / "client", Ed25519PrivateKey.generate()))
    options = [f"--addr={address}:{port}", *(f"--key=/house/{kind}" for kind in HOST_KEYS)]
    # Tests write in its folder too: it must not answer from its cache.
    options += ["--authorized-keys=/house/authorized_keys", "--dir-cache-time=0s"]
    name = f"citadelle-sftp-{secrets.token_hex(4)}"
    mounts = [Bind(str(root), "/house")]
    server = Confined(image, "host", OWN_ACCOUNT, mounts=mounts, labels=UNLISTED)
    server.detach(name, "rclone", "serve", "sftp", "/house", *options)

    def refusal():
        with socket.socket() as client:
            return "pas de réponse" if client.connect_ex((address, port)) else None

    try:
        wait_until(refusal, "Serveur SFTP", 60)
        yield Sftp(address, port, root, host_keys)
    finally:
        engine.cli.docker("rm", "--force", name)
