"""Whether each machine reaches the others on the ports of the flow table, before anything listens.

A published port does not pass by the firewall that a program's own port passes by: a container
publishes them, for as long as they are tried. Nobody listens in it: that its kernel refuses the
connection shows that it was reached. A firewall on the way that refuses as a kernel does (a reset)
is taken for an open port; one that drops, or says that it refuses, is not.
"""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager

from citadelle.clients import engine, ssh
from citadelle.clients.confined import Bind, Confined
from citadelle.model.network.firewall import Entrance
from citadelle.model.topology.machine import LocatedName, Machine

IMAGE = "citadelle-ports"
# It holds only links into /usr, which is the machine's own: nothing to fetch, nothing to send.
LINKS = ("bin", "lib", "lib64")
# Longer than all attempts, so that it ends even if nobody is left to end it.
LIFE_SECONDS = 60
# One lost packet is sent again after one second.
TRY_SECONDS = 3
# Reads « address port » lines, and repeats those that nobody answered for. (/dev/tcp is bash's.)
TRY = f"""
export LC_ALL=C
while read -r address port; do
  {{ said=$(timeout {TRY_SECONDS} bash -c "exec 3<>/dev/tcp/$address/$port" 2>&1)
    case $?$said in 0*|*refused*) ;; *) echo "$address $port" ;; esac; }} &
done
wait
"""
# Repeats the addresses that answer a small ping and lose, without a word, the largest packet that
# a pod sends there; with its size. Those that answer no ping come alone.
MTU = r"""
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
# Who does not get in, and where.
Closed = tuple[Machine, Entrance]


def closed(entrances: Sequence[Entrance], free: Mapping[Machine, set[int]]) -> list[Closed]:
    """Return the ways that are closed, tried all at once; nobody has the ``free`` ports yet."""
    sources = dict.fromkeys(source for entrance in entrances for source in entrance.sources)
    used = {(entrance.machine, entrance.port) for entrance in entrances}
    with ExitStack() as stack:
        for machine, ports in free.items():
            if own := [port for port in ports if (machine, port) in used]:
                stack.enter_context(_published(machine, own))
        tried = engine.each(sources, lambda source: _try(source, entrances))
    return [(source, entrance) for source, found in tried.items() for entrance in found]


def oversized(source: Machine, others: Iterable[Machine]) -> tuple[list[str], bool]:
    """Return, in French, where its full-size packets are lost; and whether all could be tried."""
    names = {one.address: one.name for one in others if one.address and one != source}
    said = ssh.run(source, MTU, stdin="".join(f"{one}\n" for one in names).encode()).splitlines()
    lost = [
        f"ses paquets de {size} octets se perdent vers {names[address]} : donnez aux cartes des "
        f"deux machines la MTU du lien (« tracepath {address} »)"
        for address, _, size in sorted(line.partition(" ") for line in said)
        if address in names and size
    ]
    return lost, names.keys().isdisjoint(said)


def _try(source: Machine, entrances: Sequence[Entrance]) -> list[Entrance]:
    """Return the entrances that a machine cannot reach, of those that it will use."""
    wanted = {f"{e.machine.address} {e.port}": e for e in entrances if source in e.sources}
    said = ssh.run(source, TRY, stdin="\n".join([*wanted, ""]).encode())
    return [wanted[line] for line in said.splitlines() if line in wanted]


@contextmanager
def _published(machine: Machine, ports: Iterable[int]) -> Iterator[None]:
    """Have a container publish ports of a machine, and do nothing."""
    image = LocatedName(IMAGE, machine)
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
    """Return an image's only layer."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name in LINKS:
            link = tarfile.TarInfo(name)
            link.type, link.linkname = tarfile.SYMTYPE, f"usr/{name}"
            tar.addfile(link)
    return archive.getvalue()
