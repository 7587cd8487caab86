"""Serve a signed repository that stands in for PGDG: Debian's packages, with PGDG's version suffix.

``python -m tests.resilience._pgdg`` builds beforehand the images that CITADELLE_HOME's cluster
would take from it. The packages and the key stay in build/pgdg, so the build cache stays valid.
"""

import hashlib
import os
import subprocess
import threading
from contextlib import contextmanager
from datetime import UTC, datetime
from email.utils import format_datetime
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Network

from citadelle.base.progress import Steps
from citadelle.base.workspace import SITE, home
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Bind, Confined, Tmpfs
from citadelle.deploy import images
from citadelle.deploy.images import image_build, indexes
from citadelle.model.cluster import Cluster

FOLDER, PORT = SITE / "build" / "pgdg", 18778
KEY, SERVED = FOLDER / "key.asc", FOLDER / "apt"
SUITE, LISTING = SERVED / "dists" / indexes.PGDG, "main/binary-amd64/Packages"
# The pin must leave this package to Debian, although the repository has a later version.
DECOY = "zstd"
PACKAGES = (
    *("postgresql-17", "postgresql-client-17", "postgresql-server-dev-17", "libpq5"),
    *("postgresql-17-pgaudit", "postgresql-17-hypopg", "postgresql-17-pgvector"),
    *("pgbouncer/forky", "pgbackrest/forky", "libxml2-16/forky", DECOY),
)
REPACK = r"""
echo 'APT::Sandbox::User "root";' >> /tmp/apt.conf
cd /tmp
apt-get update >&2
apt-get download "$@" >&2
for file in *.deb; do
  dpkg-deb --raw-extract "$file" one
  sed -i '/^Version:/s/$/.pgdg13+1/; /^Depends:/s/(= /(>= /g' one/DEBIAN/control
  dpkg-deb --root-owner-group -Zzstd -z1 --build one "/pool/${file%%_*}.deb" >&2
  rm -r one
done
"""


def _gpg(*words):
    argv = ["gpg", f"--homedir={FOLDER / 'gnupg'}", "--batch", "--yes", "--passphrase=", *words]
    subprocess.run(argv, check=True, capture_output=True)


def _fill(image):
    """Repack the packages with the apt of an image that has Debian testing, and create a key."""
    for folder in (SERVED / "pool", (SUITE / LISTING).parent):
        folder.mkdir(parents=True, exist_ok=True)
    mounts, user = [Tmpfs(), Bind(str(SERVED / "pool"), "/pool")], f"{os.getuid()}:{os.getgid()}"
    container = Confined(image, "bridge", user, mounts=mounts, downloads=True, low_priority=True)
    container.run("sh", "-c", indexes.APT + REPACK, "repack", *PACKAGES)
    scan = subprocess.run(
        ["dpkg-scanpackages", "pool"], cwd=SERVED, check=True, capture_output=True
    )
    (SUITE / LISTING).write_bytes(scan.stdout)
    (FOLDER / "gnupg").mkdir(mode=0o700, exist_ok=True)
    _gpg("--quick-generate-key", "Stand-in for PGDG", "ed25519", "sign", "never")
    _gpg("--armor", f"--output={KEY}", "--export")


def sign(date):
    """Publish the index with this date; like PGDG's, it states no end of validity."""
    listing = (SUITE / LISTING).read_bytes()
    (SUITE / "Release").write_text(
        f"Origin: apt.postgresql.org\nSuite: {indexes.PGDG}\nCodename: {indexes.PGDG}\n"
        f"Date: {format_datetime(date, usegmt=True)}\nArchitectures: amd64\nComponents: main\n"
        f"SHA256:\n {hashlib.sha256(listing).hexdigest()} {len(listing)} {LISTING}\n"
    )
    _gpg(f"--output={SUITE / 'InRelease'}", "--clearsign", str(SUITE / "Release"))


@contextmanager
def served(image):
    """Serve the repository to local containers, and yield the .env variables that select it."""
    if not KEY.is_file():
        _fill(image)
    sign(datetime.now(UTC))
    bridge = engine.api.inspect("network", "bridge")[0]["IPAM"]["Config"][0]
    # On its very first start, Docker does not record the gateway, which is the first address.
    address = bridge.get("Gateway") or str(IPv4Network(bridge["Subnet"])[1])
    handler = partial(SimpleHTTPRequestHandler, directory=SERVED)
    with ThreadingHTTPServer((address, PORT), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            mirror = f"http://{address}:{PORT}"
            yield {"PG_PACKAGES": "pgdg", "PGDG_MIRROR": mirror, "PGDG_KEY": str(KEY)}
        finally:
            server.shutdown()
            stop = ["gpgconf", f"--homedir={FOLDER / 'gnupg'}", "--kill", "gpg-agent"]
            subprocess.run(stop, check=False)


if __name__ == "__main__":
    cluster = Cluster.load(home())
    image_build.build(cluster, Steps())
    with served(images.name(cluster.topology, "etcd")) as variables:
        chosen = {name.lower(): value for name, value in variables.items()}
        image_build.build(cluster.with_settings(**chosen), Steps())
