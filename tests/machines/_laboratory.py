"""Create test servers on one network.

Their bridge is in its own network namespace. The host's firewall, which drops forwarded packets
once an engine is installed, thus never sees their traffic, and nothing remains afterwards. The host
is the operator's workstation: it has one interface on the bridge and takes no part in the traffic
between the servers.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from pathlib import Path

from citadelle.model.topology import inventory
from tests.machine import child, held
from tests.machines._server import ACCOUNT, Server

# This range is reserved for benchmarks (RFC 2544, C.2.2), so no real host uses it.
NETWORK = IPv4Network("198.18.0.0/24")
OPERATOR = NETWORK[1]
FIRST_HOST = 11
LEG = "citadelle-lab"
SWITCH = "ip link add lan type bridge && ip link set lan up && echo ready && exec sleep infinity"
# An operator would have the same entry in ~/.ssh/config.
CLIENT = """\
Host {name}
  HostName {address}
  User {user}
  IdentityFile {folder}/key
  IdentitiesOnly yes
  UserKnownHostsFile {folder}/known_hosts
"""
# OpenSSH takes the operator's home from /etc/passwd, whatever HOME says.
WRAPPER = '#!/bin/sh\nexec {ssh} -F {folder}/config "$@"\n'


class Laboratory:
    """The bridge, the operator's interface and SSH keys, and the servers.

    ``names`` maps each server's name to the system files that it must lack.
    """

    def __init__(self, folder: Path, names: Mapping[str, tuple[str, ...]], system: Path) -> None:
        self.folder, self.system = folder, system
        # This folder holds the SSH control sockets, whose paths could be too long elsewhere.
        self.temporary = Path(tempfile.mkdtemp(prefix="citadelle-lab-", dir="/tmp"))
        self.switch = held(["--net"], ["sh", "-c", SWITCH])
        self.hosts: dict[str, Server] = {}
        try:
            self._plug_operator()
            self._keys()
            for number, name in enumerate(names):
                self._add(name, NETWORK[FIRST_HOST + number], names[name])
            self.boot(*names)
        except BaseException:
            self.stop()
            raise

    @property
    def environment(self) -> dict[str, str]:
        """The variables that give a command an ``ssh`` with the laboratory's configuration."""
        return {
            "PATH": f"{self.folder}/bin:{os.environ['PATH']}",
            "TMPDIR": str(self.temporary),
        }

    def machine(self, name: str) -> inventory.Machine:
        """Return a machine as the operator describes it."""
        return inventory.Machine(name, ssh=name, address=str(self.hosts[name].address))

    def _plug_operator(self) -> None:
        space = child(self.switch.pid)
        ip("link", "add", LEG, "type", "veth", "peer", "name", "operator", "netns", str(space))
        ip("link", "set", "operator", "master", "lan", "up", space=space)
        ip("address", "add", f"{OPERATOR}/{NETWORK.prefixlen}", "dev", LEG)
        ip("link", "set", LEG, "up")
        # The host plays the clients, and ignores gratuitous ARP as a hardened one would.
        Path(f"/proc/sys/net/ipv4/conf/{LEG}/drop_gratuitous_arp").write_text("1")

    def _keys(self) -> None:
        shutil.rmtree(self.folder, ignore_errors=True)
        (self.folder / "bin").mkdir(parents=True)
        _generate(self.folder / "key")
        wrapper = self.folder / "bin" / "ssh"
        wrapper.write_text(WRAPPER.format(ssh=shutil.which("ssh"), folder=self.folder))
        wrapper.chmod(0o755)

    def _add(self, name: str, address: IPv4Address, without: tuple[str, ...]) -> None:
        """Create a server that accepts the operator's key and is in known_hosts."""
        keys = self.folder / f"{name}-ssh"
        keys.mkdir()
        _generate(keys / "ssh_host_ed25519_key")
        shutil.copy(self.folder / "key.pub", keys / "authorized_keys")
        self.learn(name, address)
        with (self.folder / "config").open("a") as config:
            config.write(
                CLIENT.format(name=name, address=address, folder=self.folder, user=ACCOUNT)
            )
        interface, switch = IPv4Interface((address, NETWORK.prefixlen)), child(self.switch.pid)
        self.hosts[name] = Server(self.system, keys, self.folder / name, interface, switch, without)

    def boot(self, *names: str) -> None:
        """Start some servers at once, and wait for them."""
        for name in names:
            self.hosts[name].power_on()
        for name in names:
            self.hosts[name].boot()

    def learn(self, name: str, address: IPv4Address) -> None:
        """Add a server's host key to the operator's known_hosts."""
        key = (self.folder / f"{name}-ssh" / "ssh_host_ed25519_key.pub").read_text()
        with (self.folder / "known_hosts").open("a") as known:
            known.write(f"{address} {key}")

    def stop(self) -> None:
        """Power off every server, and delete the disks."""
        for connection in self.temporary.glob("*/*/ssh"):
            subprocess.run(["ssh", f"-S{connection}", "-Oexit", "all"], check=False)
        shutil.rmtree(self.temporary)
        for host in self.hosts.values():
            host.cut_power()
        ip("link", "delete", LEG)  # it would otherwise outlive the switch for a while
        self.switch.kill()
        self.switch.communicate()
        shutil.rmtree(self.folder, ignore_errors=True)


def ip(*argv: str, space: int | None = None) -> None:
    """Run iproute2's command, in the network namespace of a process if one is given."""
    enter = [] if space is None else ["nsenter", f"--target={space}", "--net"]
    subprocess.run([*enter, "ip", *argv], check=True)


def _generate(path: Path) -> None:
    argv = ["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", "", "-f", str(path)]
    subprocess.run(argv, check=True)
