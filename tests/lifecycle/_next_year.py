"""Serve a Debian mirror whose testing has gone through library transitions.

Its etcd, PgBouncer and pgBackRest ask for a glibc that Debian 13 lacks. The last two also load
``libssl.so.4``, which is testing's OpenSSL under another name. It has no PostgreSQL 18. Requests
for Debian 13 are redirected to this machine's mirror.
"""

import os
import re
from datetime import UTC, datetime
from http.server import SimpleHTTPRequestHandler

from citadelle.base.workspace import SITE
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import Bind, Confined, Tmpfs
from citadelle.deploy.images import debian, indexes
from tests import apt_repository

FOLDER, PORT = SITE / "build" / "next-year", 18779
SERVED, KEY = FOLDER / "apt", FOLDER / "base" / "key.gpg"
BASE = "citadelle-next-year:base"
REPACK = r"""
echo 'APT::Sandbox::User "root";' >> /tmp/apt.conf
mkdir /tmp/archives && cd /tmp
apt-get update >&2
apt-get download patchelf >&2 && dpkg-deb -x patchelf_*.deb /tmp && PATH=/tmp/usr/bin:$PATH
apt-get install -y --download-only -t forky -o Dir::State::Status=/dev/null \
  -o Debug::NoLocking=1 pgbouncer pgbackrest >&2
cd archives
apt-get download -t forky etcd-server etcd-client >&2
for file in *.deb; do mv "$file" "/pool/$(echo "${file%%_*}" | tr + p).deb"; done
pack() { dpkg-deb --root-owner-group -Zzstd -z1 --build $1 /pool/$1.deb >&2; }

for name in etcd-server etcd-client pgbouncer pgbackrest; do
  dpkg-deb --raw-extract /pool/$name.deb $name
  sed -Ei 's/libc6 \(>= [0-9.]+\)/libc6 (>= 2.42)/; s/libssl3t64 \([^)]*\)/libssl4/' \
    $name/DEBIAN/control
  case $name in pg*) patchelf --replace-needed libssl.so.3 libssl.so.4 $name/usr/*bin/$name; esac
  pack $name
done

dpkg-deb --raw-extract /pool/libssl3t64.deb old
library=$(cd old && dirname usr/lib/*/libssl.so.3)/libssl.so
install -D old/$library.3 libssl4/$library.4
install -D old/usr/share/doc/libssl3t64/copyright libssl4/usr/share/doc/libssl4/copyright
patchelf --set-soname libssl.so.4 libssl4/$library.4
mkdir libssl4/DEBIAN
{
  printf 'Package: libssl4\nVersion: 4.0.0-1\nDepends: libssl3t64, libc6 (>= 2.42)\n'
  dpkg-deb --field /pool/libssl3t64.deb Architecture Maintainer Description
} > libssl4/DEBIAN/control
pack libssl4
"""
# Like Debian's own image, this one has its sources in debian.sources. They lead nowhere.
DOCKERFILE = f"""
ARG BASE
FROM $BASE
COPY key.gpg /tmp/
RUN keyring=$(realpath {debian.KEYRING}) && dpkg-divert --no-rename --add $keyring \\
 && cat /tmp/key.gpg >> $keyring && rm -f /etc/apt/sources.list \\
 && printf 'Types: deb\\nURIs: file:/nowhere\\nSuites: trixie\\nComponents: main\\n' \\
    > /etc/apt/sources.list.d/debian.sources
"""


def prepare(settings, apt_image):
    """Fill the mirror with the apt of an image, and build a base image that trusts its key."""
    pool = SERVED / "debian" / "next"
    if not KEY.is_file():
        for folder in (pool, KEY.parent):
            folder.mkdir(parents=True, exist_ok=True)
        mounts = [Tmpfs(options="exec"), Bind(str(pool), "/pool")]
        user = f"{os.getuid()}:{os.getgid()}"
        container = Confined(apt_image, "bridge", user, mounts=mounts, downloads=True)
        container.run("sh", "-c", indexes.APT + REPACK)
        apt_repository.gpg(FOLDER, "--quick-generate-key", "Next year", "ed25519", "sign", "never")
        apt_repository.gpg(FOLDER, f"--output={KEY}", "--export")
    suite = pool.parent / "dists" / indexes.TESTING
    apt_repository.publish(FOLDER, suite, _packages(), datetime.now(UTC), Origin="Debian")
    publish_fixes()
    (KEY.parent / "Dockerfile").write_text(DOCKERFILE)
    engine.images.build(KEY.parent, BASE, arguments={"BASE": debian.base_image(settings)})


def _packages():
    return apt_repository.scan(SERVED / "debian", "next")


def publish_fixes(*names):
    """List later versions of these packages in testing's security archive."""
    chosen = [one for one in _packages().decode().split("\n\n") if one and one.split()[1] in names]
    listing = re.sub(r"(?m)^Version: .*", r"\g<0>+deb14u1", "\n\n".join([*chosen, ""])).encode()
    suite = SERVED / "debian-security" / "dists" / f"{indexes.TESTING}-security"
    fields = {"Origin": "Debian", "Label": "Debian-Security"}
    apt_repository.publish(FOLDER, suite, listing, datetime.now(UTC), **fields)


def served(settings):
    """Serve the mirror, and yield its URL, under which are /debian and /debian-security."""
    real = [line.split()[1].rstrip("/") for line in debian.sources(settings)]
    upstream = {"debian": real[0], "debian-security": real[-1]}

    class Handler(SimpleHTTPRequestHandler):
        def __init__(self, *arguments):
            super().__init__(*arguments, directory=SERVED)

        def do_GET(self):
            _, archive, path = self.path.split("/", 2)
            if path.startswith(("next/", f"dists/{indexes.TESTING}")) or archive not in upstream:
                super().do_GET()
                return
            self.send_response(302)
            self.send_header("Location", f"{upstream[archive]}/{path}")
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            """Keep the requests out of the tests' output."""

    return apt_repository.served(Handler, PORT)
