"""Rules on what /proc shows inside a container: processes, mounts and routes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from citadelle.audit.controls.rights import CAPABILITIES, Expected
from citadelle.model.network.dns_names import RESOLVER_UID

# One command reads everything. A process that exits between the listing and the read is skipped;
# `process_capabilities` checks that process 1 was read.
READ_PROC = (
    'for file in /proc/[0-9]*/status; do cat "$file" 2>/dev/null; done; '
    "echo ===; cat /proc/self/mounts; echo ===; cat /proc/net/route"
)
# These file systems belong to the kernel and the engine (OCI runtime specification, config-linux).
SYSTEM = ("/proc", "/dev", "/sys")
FILTERED = "2"  # SECCOMP_MODE_FILTER (linux/seccomp.h)
TMPFS_FLAGS = {"nosuid", "nodev", "noexec"}


@dataclass(frozen=True)
class Mount:
    """One line of /proc/self/mounts."""

    place: str
    kind: str
    options: frozenset[str]


@dataclass(frozen=True)
class ProcState:
    """What /proc shows in a container: its own processes' status, its mounts and its routes."""

    processes: tuple[dict[str, str], ...]
    mounts: tuple[Mount, ...]
    default_routes: tuple[str, ...]


KernelRule = Callable[[Expected, ProcState], Iterator[str]]


def parse_proc(text: str) -> ProcState:
    """Parse the output of the ``READ_PROC`` script."""
    statuses, mounts, routes = text.split("===\n")
    rows = (line.split() for line in mounts.splitlines())
    return ProcState(
        _descendants_of_init(
            [_status_fields(part) for part in f"\n{statuses}".split("\nName:")[1:]]
        ),
        tuple(Mount(row[1], row[2], frozenset(row[3].split(","))) for row in rows),
        tuple(row.split()[0] for row in routes.splitlines()[1:] if row.split()[1] == "0" * 8),
    )


def _status_fields(text: str) -> dict[str, str]:
    lines = (line.partition(":") for line in f"Name:{text}".splitlines())
    return {key: value.strip() for key, _, value in lines}


def _descendants_of_init(statuses: list[dict[str, str]]) -> tuple[dict[str, str], ...]:
    """Return process 1 and its descendants, which leaves out those of `docker exec`."""
    family = {"1"}
    for _ in statuses:  # the tree is at most this deep
        family |= {s["Pid"] for s in statuses if s["PPid"] in family}
    return tuple(s for s in statuses if s["Pid"] in family)


def process_accounts(expected: Expected, found: ProcState) -> Iterator[str]:
    """Yield a fault for processes with an unexpected uid, with several uids, or in group root."""
    for process in found.processes:
        if len(set(process["Uid"].split())) > 1:
            yield f"processus {process['Name']} : plusieurs comptes ({process['Uid']})"
        if process["Uid"].split()[0] != "0" and "0" in process["Gid"].split():
            yield f"processus {process['Name']} : groupe root"
    seen = {int(uid) for process in found.processes for uid in process["Uid"].split()}
    wanted = {uid for uid, _ in expected.rights.processes}
    if seen != wanted:
        yield f"comptes des processus : {sorted(seen)} au lieu de {sorted(wanted)}"


def process_capabilities(expected: Expected, found: ProcState) -> Iterator[str]:
    """Yield each process that has, or could regain, capabilities other than the listed ones."""
    for process in found.processes:
        uid = int(process["Uid"].split()[0])
        allowed = [
            _capability_mask(names) for owner, names in expected.rights.processes if owner == uid
        ]
        # The resolver passes its capability on to nft.
        exact = () if uid == RESOLVER_UID else ("CapInh", "CapAmb")
        for kind in (k for k in ("CapPrm", "CapEff", "CapInh", "CapAmb") if k not in exact):
            if (mask := int(process[kind], 16)) not in allowed:
                yield f"processus {process['Name']} (uid {uid}) : {kind} = {mask:#x}"
        passed = int(process["CapPrm"], 16) if expected.rights.ambient else 0
        rest = {
            "CapBnd": _capability_mask(expected.rights.bounding),
            **dict.fromkeys(exact, passed),
        }
        for kind, wanted in rest.items():
            if (mask := int(process[kind], 16)) != wanted:
                yield f"processus {process['Name']} : {kind} = {mask:#x} au lieu de {wanted:#x}"
    if not any(process["Pid"] == "1" for process in found.processes):
        yield "processus 1 non lu"


def no_new_privileges(_: Expected, found: ProcState) -> Iterator[str]:
    """Yield each process that could gain privileges through a setuid program."""
    for process in found.processes:
        if process["NoNewPrivs"] != "1":
            yield f"processus {process['Name']} : NoNewPrivs = {process['NoNewPrivs']}"


def seccomp(_: Expected, found: ProcState) -> Iterator[str]:
    """Yield each process that has no seccomp filter."""
    for process in found.processes:
        if process["Seccomp"] != FILTERED:
            yield f"processus {process['Name']} : Seccomp = {process['Seccomp']}"


def writable_mounts(expected: Expected, found: ProcState) -> Iterator[str]:
    """Yield each writable mount that is neither a data volume nor a listed, restricted tmpfs."""
    data = {place for _, place, writable in expected.mounts if writable}
    for mount in found.mounts:
        if mount.place.startswith(SYSTEM) or "rw" not in mount.options:
            continue
        if mount.place in expected.rights.tmpfs:
            if missing := TMPFS_FLAGS - mount.options:
                yield f"{mount.place} sans {', '.join(sorted(missing))}"
        elif mount.place not in data:
            yield f"{mount.place} inscriptible"
    if not any(mount.place == "/" for mount in found.mounts):
        yield "montage de la racine non lu"


def _capability_mask(names: frozenset[str]) -> int:
    return sum(1 << CAPABILITIES[name] for name in names)
