"""Test the running containers, with the audit's controls and then independently of the audit.

tests/unit/audit/test_containers.py shows what each rule refuses, on altered descriptions. The audit
uses its own table (citadelle/audit/inspection/privileges.py) and its own readers. The second half
of this file uses neither, and deliberately restates what each container is allowed.
"""

from __future__ import annotations

import re

import pytest

from citadelle.audit.control import Control
from citadelle.audit.controls.containers import CONTROLS
from citadelle.audit.inspection import confinement, isolation
from citadelle.audit.inspection.privileges import expected_containers
from citadelle.clients import engine
from citadelle.clients.oneoff.confined import UNLISTED, Confined
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from tests.probes import audit, kernel
from tests.probes.containers import Containers
from tests.target import CONTAINERS, ETCD, HOLDERS, PG


@pytest.mark.parametrize("control", CONTROLS, ids=lambda control: control.identifier)
def test_control_holds(audited: Cluster, control: Control) -> None:
    """An intruder in a container must find no privilege, outbound route or access to the host."""
    audit.assert_holds(audited, control)


def test_kernel_was_asked_in_every_container(audited: Cluster) -> None:
    """A container that was not inspected would pass every rule about its processes."""
    assert set(confinement.proc_states(audited)) == {
        row.name for row in expected_containers(audited.topology)
    }


def test_egress_probe_detects_an_open_port(audited: Cluster) -> None:
    """This is the probe's positive control, aimed at a member that must be reachable."""
    address = audited.topology.seen(ETCD[-1], "dcs", ETCD[0])
    neighbour = (str(address), audited.settings.etcd_peer_port)
    said = isolation.probe_from(audited, ETCD[:1], neighbour)
    assert isolation.got_out(said[ETCD[0]])


def test_egress_probe_detects_a_refused_connection(audited: Cluster) -> None:
    """A refusal shows that packets reach their target and come back."""
    closed = (str(audited.topology.address(ETCD[0], "dcs")), audited.settings.pgbouncer_port)
    said = isolation.probe_from(audited, ETCD[:1], closed)
    assert isolation.got_out(said[ETCD[0]])


# --- What the kernel says ------------------------------------------------------------------------

GATEWAYS = [c.name for c in CONTAINERS if c.role is Role.GATEWAY]
# These use PostgreSQL's image. pgBackRest keeps its locks in /tmp, a noexec tmpfs.
SAVERS = [c.name for c in CONTAINERS if c.role in (Role.AGENT, Role.BACKUP, Role.JOBS, Role.COPY)]
COPIERS = [c.name for c in CONTAINERS if c.role in (Role.MIRROR, Role.S3)]
KEEPALIVED = [c.name for c in CONTAINERS if c.role is Role.VIP]
ACCOUNTS = {c.name: UID[c.role] for c in CONTAINERS if c.role in UID}
# These read their files as root, then sleep as the user nobody.
SLEEPERS = [*HOLDERS, *(c.name for c in CONTAINERS if c.role is Role.IMPORT)]
ACCOUNTS |= dict.fromkeys(SLEEPERS, 65534)
ROOT = 0
# From linux/capability.h. The master needs SETGID and SETUID to start an unprivileged worker.
NET_ADMIN, NET_RAW, SETTERS = 1 << 12, 1 << 13, 1 << 6 | 1 << 7
PROGRAMS = ("/", "/var/tmp", "/etc/citadelle", "/usr/bin", "/usr/sbin")
CORE_LIMITS = r"Max core file size +(\S+) +(\S+)"

# Root cannot read the delivered files in these containers, so the tests use the service's account.
STARTED_AS_ROOT = (Role.LOG, Role.MIRROR, Role.S3, Role.VIP)
ENTERED = {c.name: UID[c.role] for c in CONTAINERS if c.role in STARTED_AS_ROOT}

everywhere = pytest.mark.parametrize("name", ACCOUNTS)


@everywhere
def test_serves_from_its_own_account(container: Containers, name: str) -> None:
    """All four user IDs are checked, since a saved root ID would allow a return to root."""
    serving = kernel.processes(container, name)[-1]
    assert set(serving["Uid"].split()) == {str(ACCOUNTS[name])}


@pytest.mark.parametrize("name", [name for name in ACCOUNTS if name not in GATEWAYS + KEEPALIVED])
@pytest.mark.parametrize("kind", kernel.CAPABILITIES)
def test_has_no_capability(container: Containers, name: str, kind: str) -> None:
    """An exploit must gain no kernel capability, even through a set-uid program."""
    assert {int(status[kind], 16) for status in kernel.processes(container, name)} == {0}


@pytest.mark.parametrize("name", GATEWAYS)
@pytest.mark.parametrize("kind", ["CapPrm", "CapEff"])
def test_gateway_s_worker_has_net_raw_alone(container: Containers, name: str, kind: str) -> None:
    """`usesrc` needs NET_RAW, which allows no change of routes or users."""
    assert int(kernel.processes(container, name)[-1][kind], 16) == NET_RAW


@pytest.mark.parametrize("name", GATEWAYS + KEEPALIVED)
def test_can_never_have_more(container: Containers, name: str) -> None:
    """Even a gateway's root master lacks NET_ADMIN, and keepalived cannot change its user."""
    bounds = {int(status["CapBnd"], 16) for status in kernel.processes(container, name)}
    assert bounds == {NET_RAW | (SETTERS if name in GATEWAYS else NET_ADMIN)}


@everywhere
@pytest.mark.parametrize(("field", "value"), [("NoNewPrivs", "1"), ("Seccomp", "2")])
def test_kernel_confines_it(container: Containers, name: str, field: str, value: str) -> None:
    """NoNewPrivs disables set-uid programs, and seccomp mode 2 filters system calls."""
    assert {status[field] for status in kernel.processes(container, name)} == {value}


@everywhere
def test_can_write_no_core_file(cluster: Cluster, name: str) -> None:
    """The reader is started by `docker exec`, as many of the operator's programs are."""
    paths = ("/proc/1/limits", "/proc/self/limits")
    limits = engine.execute(cluster.topology.container(name), "cat", *paths)
    assert re.findall(CORE_LIMITS, limits) == [("1", "1")] * len(paths)


def test_one_off_container_can_write_no_core_file(cluster: Cluster) -> None:
    image = engine.containers.get(cluster.topology.container(PG[0])).image_id
    limits = Confined(image, labels=UNLISTED).run("cat", "/proc/self/limits")
    assert re.findall(CORE_LIMITS, limits) == [("1", "1")]


@everywhere
def test_file_system_is_read_only(container: Containers, name: str) -> None:
    """An attacker must not be able to install a program or change the configuration."""
    more = ("/usr/lib/postgresql", "/opt/patroni") if name in (*PG, *SAVERS) else ("/tmp",)
    if name in COPIERS:  # rclone has a tmpfs there too
        more = ()
    assert kernel.writable(container(name, ENTERED.get(name)), (*PROGRAMS, *more)) == []


@pytest.mark.parametrize("name", [c.name for c in CONTAINERS])
def test_delivered_files_are_its_own_only(container: Containers, name: str) -> None:
    """The files have mode 0400, and belong to root where the service must not read its keys."""
    owner = ROOT if name in (*GATEWAYS, *SLEEPERS) else ACCOUNTS[name]
    assert kernel.strays(container(name, ENTERED.get(name)), owner) == []
