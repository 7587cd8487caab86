"""Run keepalived in the host's network, and remove its address and table when it exits.

Killed, keepalived cannot take the address off the interface, and two machines would answer for it.
So the address is given a short lifetime, renewed while keepalived says MASTER: the kernel removes
it when nobody does.
"""

from __future__ import annotations

import configparser
import json
import os
import select
import signal
import socket
import subprocess
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path

CONF = Path("/etc/citadelle")
RUN = Path("/run/keepalived")
KEEPALIVED = (
    "/usr/sbin/keepalived",
    "--dont-fork",
    "--log-console",
    "--no-syslog",
    "--vrrp",
    # Otherwise keepalived needs a PID file for its BFD process, in the read-only /run.
    "--no_bfd",
    # keepalived exits if its VRRP process dies, and the engine then restarts the container.
    "--dont-respawn",
    f"--use-file={CONF}/keepalived.conf",
    f"--pid={RUN}/keepalived.pid",
    f"--vrrp_pid={RUN}/vrrp.pid",
)
IP, NFT = "/usr/sbin/ip", "/usr/sbin/nft"
# Four renewals may come late on a busy machine.
RENEW_SECONDS, LIFE_SECONDS = 1, 5
# The table is checked once in this many rounds, since a firewall reload may flush every table.
TABLE_ROUNDS = 5
# RFC 826: its EtherType, and the start of a request for IPv4 on Ethernet.
ARP, ARP_REQUEST = 0x0806, bytes.fromhex("0001080006040001")


def run(*argv: str, check: bool = True) -> subprocess.CompletedProcess[bytes]:
    """Run a command; where it must succeed, its errors go to the container's log."""
    errors = None if check else subprocess.DEVNULL
    return subprocess.run(argv, stdout=subprocess.PIPE, stderr=errors, check=check)


def interface(own: str) -> str:
    """Return the interface that has the machine's address; exit when none has it yet."""
    for link in json.loads(run(IP, "-json", "-4", "address").stdout):
        if any(one.get("local") == own for one in link.get("addr_info", ())):
            return str(link["ifname"])
    sys.exit(f"Aucune carte n'a {own} : voir « address » dans machines.yml.")


def announce(device: str, address: str, own: str) -> None:
    """Send an ordinary ARP request from the address: hardened clients drop gratuitous ones."""
    with suppress(OSError), socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as link:
        link.bind((device, 0))
        sender = link.getsockname()[4] + socket.inet_aton(address)
        request = ARP_REQUEST + sender + bytes(6) + socket.inet_aton(own)
        link.sendto(request, (device, ARP, 0, 0, b"\xff" * 6))


def follow(
    keepalived: subprocess.Popen[bytes],
    states: int,
    place: list[str],
    vip: configparser.SectionProxy,
) -> None:
    """Keep the table loaded, and the address alive while it is ours, until keepalived ends."""
    master, life, table = False, str(LIFE_SECONDS), vip["table"]
    for number in count(1):
        if select.select([states], [], [], RENEW_SECONDS)[0]:
            # Whole lines, such as: INSTANCE "citadelle" MASTER 100
            # MASTER_RX_LOWER_PRI also means that it is still the master (keepalived.conf(5)).
            was, master = master, os.read(states, 65536).split()[-2].startswith(b"MASTER")
            if was and not master:  # a renewal may have come just after keepalived removed it
                run(IP, "address", "delete", *place, check=False)
        if keepalived.poll() is not None:
            return
        if master:
            run(IP, "address", "change", *place, "valid_lft", life, "preferred_lft", life)
            announce(place[-1], vip["address"], vip["machine"])
        if not number % TABLE_ROUNDS and run(NFT, "list table ip", table, check=False).returncode:
            run(NFT, "--file", f"{CONF}/nftables.conf")


def main() -> int:
    """Return keepalived's exit code."""
    settings = configparser.ConfigParser()
    settings.read(CONF / "vip.ini", encoding="utf-8")
    vip = settings["vip"]
    device = interface(vip["machine"])
    place = [f"{vip['address']}/32", "dev", device]
    (RUN / "interface.conf").write_text(f"$INTERFACE={device}\n")
    os.mkfifo(RUN / "states", 0o600)
    states = os.open(RUN / "states", os.O_RDWR)  # O_RDWR prevents an end of file
    run(NFT, "--file", f"{CONF}/nftables.conf")
    keepalived = subprocess.Popen(KEEPALIVED)
    # On SIGTERM keepalived notifies its peers, and one of them takes the address at once.
    signal.signal(signal.SIGTERM, lambda *_: keepalived.terminate())
    try:
        follow(keepalived, states, place, vip)
    finally:
        keepalived.terminate()
        keepalived.wait()
        # Either may be gone already; an address that stayed would expire by itself.
        run(IP, "address", "delete", *place, check=False)
        run(NFT, "delete table ip", vip["table"], check=False)
    return keepalived.returncode


if __name__ == "__main__":
    sys.exit(main())
