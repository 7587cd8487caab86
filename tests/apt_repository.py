"""Sign and serve apt repositories, from which tests build images."""

import hashlib
import subprocess
import threading
from contextlib import contextmanager
from email.utils import format_datetime
from http.server import ThreadingHTTPServer
from ipaddress import IPv4Network

from citadelle.clients import engine


def gpg(folder, *words):
    """Run gpg with the keys of a folder, and leave no agent behind."""
    (folder / "gnupg").mkdir(mode=0o700, exist_ok=True)
    home = f"--homedir={folder / 'gnupg'}"
    try:
        argv = ["gpg", home, "--batch", "--yes", "--passphrase=", *words]
        subprocess.run(argv, check=True, capture_output=True)
    finally:
        subprocess.run(["gpgconf", home, "--kill", "gpg-agent"], check=True)


def scan(served, pool):
    """Return the list of the packages in a folder of the repository."""
    return subprocess.check_output(
        ["dpkg-scanpackages", pool], cwd=served, stderr=subprocess.DEVNULL
    )


def publish(folder, suite, packages, date, **fields):
    """Write a suite's list of packages and its index, signed with the key of ``folder``."""
    architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    listing = f"main/binary-{architecture}/Packages"
    (suite / listing).parent.mkdir(parents=True, exist_ok=True)
    (suite / listing).write_bytes(packages)
    (suite / "Release").write_text(
        "".join(f"{name}: {value}\n" for name, value in fields.items())
        + f"Suite: {suite.name}\nCodename: {suite.name}\n"
        f"Date: {format_datetime(date, usegmt=True)}\n"
        f"Architectures: {architecture}\nComponents: main\n"
        f"SHA256:\n {hashlib.sha256(packages).hexdigest()} {len(packages)} {listing}\n"
    )
    gpg(folder, f"--output={suite / 'InRelease'}", "--clearsign", str(suite / "Release"))


@contextmanager
def served(handler, port):
    """Serve HTTP to the local containers, and yield the URL."""
    bridge = engine.api.inspect("network", "bridge")[0]["IPAM"]["Config"][0]
    # On its very first start, Docker does not record the gateway, which is the first address.
    address = bridge.get("Gateway") or str(IPv4Network(bridge["Subnet"])[1])
    with ThreadingHTTPServer((address, port), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{address}:{port}"
        finally:
            server.shutdown()
