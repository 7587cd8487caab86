"""Test the running containers, with the audit's controls and then independently of the audit.

tests/unit/audit/test_containers.py shows what each rule refuses, on altered descriptions. The audit
uses its own table (citadelle/audit/inspection/privileges.py) and its own readers. The second half
of this file uses neither, and deliberately restates what each container is allowed.
"""

from __future__ import annotations

import pytest

from citadelle.audit.control import Control
from citadelle.audit.controls.containers import CONTROLS
from citadelle.audit.inspection import confinement, isolation
from citadelle.audit.inspection.privileges import expected_containers
from citadelle.model.cluster import Cluster
from citadelle.model.topology.roles import UID, Role
from tests.conftest import Containers
from tests.laboratory import CONTAINERS, ETCD, HOLDERS, PG
from tests.probes import kernel


@pytest.mark.parametrize("control", CONTROLS, ids=lambda control: control.identifier)
def test_control_holds(audited: Cluster, control: Control) -> None:
    """An intruder in a container finds no power, no way out and nothing of the machine."""
    finding = control.check(audited)
    assert finding.ok, f"{control.title}\n{finding.seen}"


def test_kernel_was_asked_in_every_container(audited: Cluster) -> None:
    """A container that is not read would pass every rule about its inside."""
    assert set(confinement.proc_states(audited)) == {
        row.name for row in expected_containers(audited.topology)
    }


def test_trial_of_a_way_out_sees_an_open_door(audited: Cluster) -> None:
    """The same trial from the same place, towards a member that must be reached: it tells."""
    neighbour = (str(audited.topology.address(ETCD[1], "dcs")), audited.settings.etcd_client_port)
    said = isolation.probe_from(audited, ETCD[:1], neighbour)
    assert isolation.got_out(said[ETCD[0]])


def test_trial_of_a_way_out_sees_a_refusal(audited: Cluster) -> None:
    """A closed port of a machine that is reached is a way out too: packets came back."""
    closed = (str(audited.topology.address(ETCD[1], "dcs")), audited.settings.pgbouncer_port)
    said = isolation.probe_from(audited, ETCD[:1], closed)
    assert isolation.got_out(said[ETCD[0]])


# --- What the kernel says ------------------------------------------------------------------------

GATEWAYS = [c.name for c in CONTAINERS if c.role is Role.GATEWAY]
# PostgreSQL's image; pgBackRest keeps its locks in /tmp, a tmpfs from which nothing runs.
SAVERS = [c.name for c in CONTAINERS if c.role in (Role.AGENT, Role.BACKUP, Role.JOBS, Role.COPY)]
ACCOUNTS = {c.name: UID[c.role] for c in CONTAINERS if c.role in UID}
ACCOUNTS |= dict.fromkeys(HOLDERS, 65534)  # asleep as nobody
ROOT = 0
# linux/capability.h; the setters are how the master makes a worker of another account.
NET_RAW, SETTERS = 1 << 13, 1 << 6 | 1 << 7
PROGRAMS = ("/", "/var/tmp", "/etc/citadelle", "/usr/bin", "/usr/sbin")

# Started as root, who keeps no right there, not even to read what is delivered.
ENTERED = {c.name: UID[c.role] for c in CONTAINERS if c.role is Role.LOG}

everywhere = pytest.mark.parametrize("name", ACCOUNTS)


@everywhere
def test_serves_from_its_own_account(container: Containers, name: str) -> None:
    """Real, effective, saved and file-system user: no root to climb back to."""
    serving = kernel.processes(container, name)[-1]
    assert set(serving["Uid"].split()) == {str(ACCOUNTS[name])}


@pytest.mark.parametrize("name", [name for name in ACCOUNTS if name not in GATEWAYS])
@pytest.mark.parametrize("kind", kernel.CAPABILITIES)
def test_has_no_capability(container: Containers, name: str, kind: str) -> None:
    """A flaw gives no power over the kernel, not even through a set-uid program."""
    assert {int(status[kind], 16) for status in kernel.processes(container, name)} == {0}


@pytest.mark.parametrize("name", GATEWAYS)
@pytest.mark.parametrize("kind", ["CapPrm", "CapEff"])
def test_gateway_s_worker_has_net_raw_alone(container: Containers, name: str, kind: str) -> None:
    """What `usesrc` needs, and nothing that would change routes or users."""
    assert int(kernel.processes(container, name)[-1][kind], 16) == NET_RAW


@pytest.mark.parametrize("name", GATEWAYS)
def test_gateway_can_never_have_more(container: Containers, name: str) -> None:
    """The bounding set of the root master too: no NET_ADMIN, no right over others' files."""
    bounds = {int(status["CapBnd"], 16) for status in kernel.processes(container, name)}
    assert bounds == {NET_RAW | SETTERS}


@everywhere
@pytest.mark.parametrize(("field", "value"), [("NoNewPrivs", "1"), ("Seccomp", "2")])
def test_kernel_confines_it(container: Containers, name: str, field: str, value: str) -> None:
    """A set-uid program gives nothing; unusual system calls are filtered (mode 2)."""
    assert {status[field] for status in kernel.processes(container, name)} == {value}


@everywhere
def test_file_system_is_read_only(container: Containers, name: str) -> None:
    """An attacker has nowhere to leave a program, nor can he change the configuration."""
    more = ("/usr/lib/postgresql", "/opt/patroni") if name in (*PG, *SAVERS) else ("/tmp",)
    assert kernel.writable(container(name, ENTERED.get(name)), (*PROGRAMS, *more)) == []


@pytest.mark.parametrize("name", [c.name for c in CONTAINERS])
def test_delivered_files_are_its_own_only(container: Containers, name: str) -> None:
    """Keys and configuration: 0400; of root where the process that serves must read no key."""
    owner = ROOT if name in (*GATEWAYS, *HOLDERS) else ACCOUNTS[name]
    assert kernel.strays(container(name, ENTERED.get(name)), owner) == []
