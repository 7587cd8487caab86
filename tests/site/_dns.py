"""Run a site's DNS and the servers that it names, on this host's addresses in two test networks."""

import json
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from ipaddress import ip_network
from pathlib import Path

from citadelle.base.waiting import wait_until
from citadelle.clients import engine
from tests.confined import Confined

SCRIPT = Path(__file__).with_name("_dns_servers.py")
SECONDS = 180
# Prints the address of the server that answers, or else the error.
CALL = """
import socket, ssl, sys
try:
    raw = socket.create_connection((sys.argv[1], int(sys.argv[2])), 3)
    link = ssl._create_unverified_context().wrap_socket(raw)
    link.sendall(b"?")
    print(link.recv(99).decode())
except OSError as error:
    print(type(error).__name__)
"""


@dataclass(frozen=True)
class Servers:
    """The servers' container. The DNS listens on ``old``, and the others on both addresses."""

    container: str
    old: str
    new: str

    def publish(self, zone):
        """Give the DNS a mapping of names to addresses, or None to make it stop answering."""
        script = "rm /tmp/zone" if zone is None else "cat > /tmp/new && mv /tmp/new /tmp/zone"
        engine.execute(self.container, "sh", "-c", script, stdin=json.dumps(zone).encode())

    def said(self):
        """Return the servers' output."""
        return engine.logs(self.container)


def until(condition, what):
    """Wait until the condition is true."""
    wait_until(lambda: None if condition() else "pas encore", what, SECONDS)


def call(container, host, port):
    """Connect from a container, and return the address that answers or the error's name."""
    return engine.execute(container, "/usr/bin/python3", "-c", CALL, host, str(port)).strip()


@contextmanager
def running(name, image, pki, ports):
    """Run the servers on two new networks; each connection reads ``pki``/collector.crt."""
    with ExitStack() as stack:
        addresses = []
        for network in (f"{name}-old", f"{name}-new"):
            engine.cli.docker("network", "create", network)
            stack.callback(engine.cli.docker, "network", "rm", network)
            (found,) = engine.api.inspect("network", network)
            addresses.append(str(ip_network(found["IPAM"]["Config"][0]["Subnet"])[1]))
        yield stack.enter_context(serving(name, image, pki, ports, addresses))


@contextmanager
def serving(name, image, pki, ports, addresses):
    """Run the servers on addresses that the host already has."""
    with ExitStack() as stack:
        options = [f"--volume={pki}:/pki:ro", "--tmpfs=/tmp"]
        # Clear the image's label, or the audit would count this container as the cluster's.
        options.append("--label=fr.citadelle.cluster=")
        rights = ("NET_BIND_SERVICE", "DAC_READ_SEARCH")
        arguments = (SCRIPT.read_text(), ",".join(addresses), ",".join(map(str, ports)))
        confined = Confined(image, network="host", user=0, rights=rights, options=options)
        confined.detach(name, "/usr/bin/python3", "-uc", *arguments)
        stack.callback(engine.cli.docker, "rm", "--force", name)
        servers = Servers(name, addresses[0], addresses[-1])
        until(lambda: "PRET" in servers.said(), "Serveur DNS")
        yield servers
