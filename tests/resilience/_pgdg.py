"""Serve a signed repository that stands in for PGDG: Debian's packages, with PGDG's version suffix.

``python -m tests.resilience._pgdg`` builds beforehand the images that CITADELLE_HOME's cluster
would take from it. The packages and the key stay in build/pgdg, so the build cache stays valid.
"""

import os
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from http.server import SimpleHTTPRequestHandler

from citadelle.base.progress import Steps
from citadelle.base.workspace import SITE, home
from citadelle.clients.oneoff.confined import Bind, Confined, Tmpfs
from citadelle.deploy import images
from citadelle.deploy.images import image_build, indexes
from citadelle.model.cluster import Cluster
from tests import apt_repository

FOLDER, PORT = SITE / "build" / "pgdg", 18778
KEY, SERVED = FOLDER / "key.asc", FOLDER / "apt"
SUITE = SERVED / "dists" / indexes.PGDG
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


def _fill(image):
    """Repack the packages with the apt of an image that has Debian testing, and create a key."""
    (SERVED / "pool").mkdir(parents=True, exist_ok=True)
    mounts, user = [Tmpfs(), Bind(str(SERVED / "pool"), "/pool")], f"{os.getuid()}:{os.getgid()}"
    container = Confined(image, "bridge", user, mounts=mounts, downloads=True, low_priority=True)
    container.run("sh", "-c", indexes.APT + REPACK, "repack", *PACKAGES)
    name = "Stand-in for PGDG"
    apt_repository.gpg(FOLDER, "--quick-generate-key", name, "ed25519", "sign", "never")
    apt_repository.gpg(FOLDER, "--armor", f"--output={KEY}", "--export")


def sign(date):
    """Publish the index with this date; like PGDG's, it states no end of validity."""
    packages = apt_repository.scan(SERVED, "pool")
    apt_repository.publish(FOLDER, SUITE, packages, date, Origin="apt.postgresql.org")


@contextmanager
def served(image):
    """Serve the repository to local containers, and yield the .env variables that select it."""
    if not KEY.is_file():
        _fill(image)
    sign(datetime.now(UTC))
    handler = partial(SimpleHTTPRequestHandler, directory=SERVED)
    with apt_repository.served(handler, PORT) as mirror:
        yield {"PG_PACKAGES": "pgdg", "PGDG_MIRROR": mirror, "PGDG_KEY": str(KEY)}


if __name__ == "__main__":
    cluster = Cluster.load(home())
    image_build.build(cluster, Steps())
    with served(images.name(cluster.topology, "etcd")) as variables:
        chosen = {name.lower(): value for name, value in variables.items()}
        image_build.build(cluster.with_settings(**chosen), Steps())
