"""Read a container's processes, files and sockets from the kernel.

The audit has its own readers (citadelle.audit); these give the tests an independent check.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from ipaddress import IPv4Address

from testinfra.host import Host

from tests.probes.containers import Containers

Place = tuple[str, int]

# Read errors are ignored, because a process may exit after it is listed. processes() checks that
# process 1 was read.
STATUSES = 'for file in /proc/[0-9]*/status; do cat "$file" 2>/dev/null; done; true'
CAPABILITIES = ("CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb")


@cache
def processes(container: Containers, name: str) -> tuple[dict[str, str], ...]:
    """Return /proc/<pid>/status of the container's own processes, process 1 first.

    The processes of the command that reads them are left out.
    """
    text = container(name).check_output(STATUSES)
    found = [_fields(part) for part in ("\n" + text).split("\nName:")[1:]]
    (main,) = [fields for fields in found if fields["Pid"] == "1"]
    if main["Name"] == "tini":
        # HAProxy's master is followed by its worker, and Perl copies their log.
        (master,) = [f for f in found if (f["PPid"], f["Name"]) == ("1", "haproxy")]
        copier = [f for f in found if (f["PPid"], f["Name"]) == ("1", "perl")]
        return (main, *copier, master, *(f for f in found if f["PPid"] == master["Pid"]))
    # The name is compared too, because a health check's orphans become children of process 1.
    return (main, *(f for f in found if (f["PPid"], f["Name"]) == ("1", main["Name"])))


def _fields(text: str) -> dict[str, str]:
    lines = (line.partition(":") for line in f"Name:{text}".splitlines())
    return {key: value.strip() for key, _, value in lines}


def listeners(host: Host) -> set[Place]:
    """Return the listening TCP addresses, except that of the engine's DNS resolver."""
    found = set()
    for row in host.check_output("cat /proc/net/tcp").splitlines()[1:]:
        local, _, state = row.split()[1:4]
        if state == "0A":  # TCP_LISTEN
            address, port = local.split(":")
            found.add((str(IPv4Address(bytes.fromhex(address)[::-1])), int(port, 16)))
    return {(address, port) for address, port in found if address != "127.0.0.11"}


def ipv6_sockets(host: Host) -> str:
    """Return the lines of the kernel's IPv6 socket tables, which are empty if IPv6 is unused.

    A missing table is accepted, since the kernel may lack IPv6. An unreadable one is an error.
    """
    tables = "/proc/net/tcp6 /proc/net/udp6"
    read = 'if [ -e "$table" ]; then tail -n +2 "$table"; fi'
    return str(host.check_output(f"set -e; for table in {tables}; do {read}; done"))


def strays(host: Host, owner: int) -> list[str]:
    """Return the delivered files whose mode is not 0400 or whose owner is not ``owner``."""
    query = "find /etc/citadelle -type f '(' -not -perm 0400 -o -not -uid %s ')'"
    return str(host.check_output(query, str(owner))).split()


def writable(host: Host, places: Iterable[str]) -> list[str]:
    """Return those of the directories that are not on a read-only file system.

    A directory counts as writable unless the attempt fails with "Read-only file system".
    """
    files = {place: f"{place.rstrip('/')}/probe" for place in places}
    lines = host.run(f"touch {' '.join(files.values())}").stderr.splitlines()
    refused = {line.split("'")[1] for line in lines if "Read-only file system" in line}
    return [place for place, file in files.items() if file not in refused]
