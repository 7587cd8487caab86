"""Test the audit rules on what the kernel reports inside a sound or an altered container."""

from __future__ import annotations

import pytest

from citadelle.audit.inspection import confinement
from citadelle.audit.inspection.confinement import KernelRule
from citadelle.audit.inspection.privileges import (
    CAPABILITIES,
    NOBODY,
    PRIVILEGES,
    Expected,
    expected_containers,
)
from citadelle.base.errors import CitadelleError
from citadelle.model.topology.roles import UID, Role
from citadelle.shared.data_paths import DATA
from tests.laboratory import HOLDERS
from tests.unit import factory

ROWS = {row.name: row for row in expected_containers(factory.topology())}
KERNEL_RULES: tuple[KernelRule, ...] = (
    confinement.process_accounts,
    confinement.process_capabilities,
    confinement.no_new_privileges,
    confinement.seccomp,
    confinement.writable_mounts,
    confinement.core_files,
)
every_container = pytest.mark.parametrize("name", ROWS)
ZERO = "0000000000000000"
LIMITS = "===\nMax core file size  1  1  bytes\n"


def status(pid: int, parent: int, uid: int, *, caps: int = 0, bounding: int = 0) -> str:
    """Return /proc/<pid>/status of a process."""
    ids = f"Uid:\t{uid}\t{uid}\t{uid}\t{uid}\nGid:\t{uid}\t{uid}\t{uid}\t{uid}\n"
    sets = f"CapInh:\t{ZERO}\nCapPrm:\t{caps:016x}\nCapEff:\t{caps:016x}\n"
    rest = f"CapBnd:\t{bounding:016x}\nCapAmb:\t{ZERO}\nNoNewPrivs:\t1\nSeccomp:\t2\n"
    return f"Name:\tprogramme\nPid:\t{pid}\nPPid:\t{parent}\n{ids}{sets}{rest}"


def mask(names: frozenset[str]) -> int:
    """Return the kernel's number for some capabilities (linux/capability.h)."""
    return sum(1 << CAPABILITIES[name] for name in names)


def healthy(row: Expected) -> str:
    """Return what READ prints in a compliant container."""
    bounding = mask(row.rights.bounding)
    processes = [
        status(pid, pid - 1, uid, caps=mask(names), bounding=bounding)
        for pid, (uid, names) in enumerate(sorted(row.rights.processes), start=1)
    ]
    # A process started by `docker exec` is no child of process 1, and has the container's
    # capabilities.
    processes.append(status(99, 0, 0, caps=mask(row.rights.added), bounding=bounding))
    mounts = ["overlay / overlay ro,relatime 0 0", "tmpfs /dev tmpfs rw,nosuid 0 0"]
    mounts += [f"tmpfs {at} tmpfs rw,nosuid,nodev,noexec 0 0" for at in row.rights.tmpfs]
    mounts += [f"disque {at} ext4 {'rw' if rw else 'ro'} 0 0" for _, at, rw in row.mounts]
    return "".join(processes) + "===\n" + "\n".join(mounts) + "\n" + LIMITS


def kernel_faults(row: Expected, text: str) -> list[str]:
    """Return the faults that all the kernel rules report."""
    found = confinement.parse_proc(row.name, text)
    return [fault for rule in KERNEL_RULES for fault in rule(row, found)]


@every_container
def test_sound_inside_is_silent(name: str) -> None:
    assert kernel_faults(ROWS[name], healthy(ROWS[name])) == []


ALTERED = {
    "root process": ("Uid:\t902\t902\t902\t902", "Uid:\t0\t0\t0\t0", "comptes des processus"),
    "root to climb back to": ("Uid:\t902\t902\t902", "Uid:\t902\t902\t0", "plusieurs comptes"),
    "group of root": ("Gid:\t902", "Gid:\t0", "groupe root"),
    "effective capability": (f"CapEff:\t{ZERO}", "CapEff:\t0000000000200000", "CapEff"),
    "permitted capability": (f"CapPrm:\t{ZERO}", "CapPrm:\t0000000000200000", "CapPrm"),
    "ambient capability": (f"CapAmb:\t{ZERO}", "CapAmb:\t0000000000002000", "CapAmb"),
    "capability to regain": (f"CapBnd:\t{ZERO}", "CapBnd:\t00000000a80425fb", "CapBnd"),
    "privileges to gain": ("NoNewPrivs:\t1", "NoNewPrivs:\t0", "NoNewPrivs = 0"),
    "no filter": ("Seccomp:\t2", "Seccomp:\t0", "Seccomp = 0"),
    "writable root": ("overlay / overlay ro", "overlay / overlay rw", "/ inscriptible"),
    "writable configuration": ("/etc/citadelle ext4 ro", "/etc/citadelle ext4 rw", "/etc/cit"),
    "programs in a tmpfs": ("nosuid,nodev,noexec", "nosuid,nodev", "sans noexec"),
    "core limit to raise": ("size  1  1", "size  1  unlimited", "fichiers core"),
    "core sent to a pipe": ("size  1  1", "size  0  0", "fichiers core"),
}


@pytest.mark.parametrize(("before", "after", "words"), ALTERED.values(), ids=ALTERED)
def test_altered_inside_is_reported(before: str, after: str, words: str) -> None:
    """The kernel must enforce what the engine claims to have configured."""
    text = healthy(ROWS["pg1"])
    assert before in text

    assert any(words in fault for fault in kernel_faults(ROWS["pg1"], text.replace(before, after)))


@pytest.mark.parametrize(
    ("before", "after", "words"),
    [
        ("Pid:\t1\nPPid:\t0", "Pid:\t3\nPPid:\t2", "processus 1"),
        ("overlay / overlay ro,relatime 0 0\n", "", "montage de la racine"),
        (LIMITS, "===\n", "limites du processus 1"),
    ],
)
def test_incomplete_read_is_unverifiable(before: str, after: str, words: str) -> None:
    """The rules on seccomp and on new privileges find no fault in an empty list of processes."""
    with pytest.raises(CitadelleError, match=words):
        kernel_faults(ROWS["pg1"], healthy(ROWS["pg1"]).replace(before, after))


def test_gateway_s_worker_may_not_keep_the_master_s_powers() -> None:
    """The worker may keep only NET_RAW, and no capability to change its user."""
    gateway = ROWS["pg1-gw"]
    worker, master = UID[Role.GATEWAY], mask(PRIVILEGES[Role.GATEWAY].added)
    extra = status(7, 1, worker, caps=master, bounding=master)

    assert any(
        f"uid {worker}" in fault for fault in kernel_faults(gateway, extra + healthy(gateway))
    )


@pytest.mark.parametrize("name", HOLDERS)
def test_network_holder_runs_as_nobody_without_capabilities(name: str) -> None:
    """The holder of a pod's network starts with NET_ADMIN, and must drop every capability."""
    rights = ROWS[name].rights
    assert {(uid, len(names)) for uid, names in rights.processes} == {(NOBODY, 0)}
    assert not rights.bounding


def test_only_data_may_be_written() -> None:
    """HAProxy has no data, so a writable data mount in its container is a fault."""
    text = healthy(ROWS["haproxy1"]).replace(LIMITS, f"x {DATA} ext4 rw 0 0\n{LIMITS}")
    assert kernel_faults(ROWS["haproxy1"], text) == [f"{DATA} inscriptible"]
