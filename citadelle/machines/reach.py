"""Test whether the machines reach each other on the ports of the flow table, before deployment.

Published ports take another path through the firewall than ordinary ones, so a temporary container
publishes them. Nothing listens in it: a refused connection proves that it was reached.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager

from citadelle.clients import engine, ssh
from citadelle.clients.confined import Bind, Confined
from citadelle.model.network.firewall import OpenPort
from citadelle.model.topology.machine import LocatedName, Machine

PROBE_IMAGE = "citadelle-ports"
# The image has only symlinks into the host's /usr, so nothing is downloaded or transferred.
LINKS = ("bin", "lib", "lib64")
# The container outlives all the attempts, and exits by itself if nothing removes it.
LIFE_SECONDS = 60
# A lost packet is retransmitted after one second.
TRY_SECONDS = 3
# This reads "address port" lines and prints those that got no answer. /dev/tcp needs bash.
CONNECT_SCRIPT = f"""
export LC_ALL=C
while read -r address port; do
  {{ said=$(timeout {TRY_SECONDS} bash -c "exec 3<>/dev/tcp/$address/$port" 2>&1)
    case $?$said in 0*|*refused*) ;; *) echo "$address $port" ;; esac; }} &
done
wait
"""
# This prints "address size" for each address that answers a small ping but silently drops the
# largest packet that a pod would send. An address that answers no ping is printed alone.
MTU_SCRIPT = r"""
export LC_ALL=C PATH=$PATH:/usr/sbin:/sbin
while read -r address; do
  { card=$(ip -o route get "$address" | sed 's/.* dev \([^ ]*\).*/\1/')
    mtu=$(cat "/sys/class/net/$card/mtu"); [ "$mtu" -le 1500 ] || mtu=1500
    ping -c1 -w2 "$address" >/dev/null || { echo "$address"; exit; }
      case $(ping -c1 -w3 -Mdo -s$((mtu - 28)) "$address" 2>&1) in
        *"bytes from"*|*mtu*|*"too long"*) ;; *" 0 received"*) echo "$address $mtu" ;; esac; } &
done 2>/dev/null
wait
"""
# A blocked flow is a source machine and the listener that it cannot reach.
BlockedFlow = tuple[Machine, OpenPort]


def blocked_flows(
    listeners: Sequence[OpenPort], free: Mapping[Machine, set[int]]
) -> list[BlockedFlow]:
    """Test all flows in parallel and return the blocked ones. ``free`` ports have no owner yet."""
    sources = dict.fromkeys(source for listener in listeners for source in listener.sources)
    used = {(listener.machine, listener.port) for listener in listeners}
    with ExitStack() as stack:
        for machine, ports in free.items():
            if own := [port for port in ports if (machine, port) in used]:
                stack.enter_context(_published(machine, own))
        tried = engine.each(sources, lambda source: _unreachable(source, listeners))
    return [(source, listener) for source, found in tried.items() for listener in found]


def check_mtu(source: Machine, others: Iterable[Machine]) -> tuple[list[str], bool]:
    """Return, in French, where full-size packets are lost, and whether every path was tested."""
    names = {one.address: one.name for one in others if one.address and one != source}
    output = ssh.run(
        source, MTU_SCRIPT, stdin="".join(f"{one}\n" for one in names).encode()
    ).splitlines()
    lost = [
        f"ses paquets de {size} octets se perdent vers {names[address]} : donnez aux cartes des "
        f"deux machines la MTU du lien (« tracepath {address} »)"
        for address, _, size in sorted(line.partition(" ") for line in output)
        if address in names and size
    ]
    return lost, names.keys().isdisjoint(output)


def _unreachable(source: Machine, listeners: Sequence[OpenPort]) -> list[OpenPort]:
    """Return the listeners that a machine needs and cannot reach."""
    wanted = {f"{e.machine.address} {e.port}": e for e in listeners if source in e.sources}
    output = ssh.run(source, CONNECT_SCRIPT, stdin="\n".join([*wanted, ""]).encode())
    return [wanted[line] for line in output.splitlines() if line in wanted]


@contextmanager
def _published(machine: Machine, ports: Iterable[int]) -> Iterator[None]:
    """Publish ports on a machine from an idle container."""
    image = LocatedName(PROBE_IMAGE, machine)
    published = [f"{machine.address}:{port}:{port}" for port in ports]
    idle = Confined(
        image, "bridge", 65534, mounts=[Bind("/usr", "/usr", read_only=True)], ports=published
    )
    engine.images.create(image, _links())
    try:
        container = idle.spawn("sleep", str(LIFE_SECONDS))
        try:
            yield
        finally:
            engine.containers.remove(container)
    finally:
        engine.images.remove(image)


def _links() -> bytes:
    """Return the single layer of the probe image, as a tar archive."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name in LINKS:
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, f"usr/{name}"
            tar.addfile(link)
    return archive.getvalue()
