"""Test that each container of ``build/compose.yaml`` is as confined as the design says."""

from __future__ import annotations

import pytest
import yaml

from citadelle.deploy import render
from citadelle.model.topology import NETWORKS
from citadelle.model.topology.roles import TOOLS
from tests.laboratory import CONTAINERS, ETCD, HOLDERS, PG
from tests.unit.composed import SERVICES, SOURCE, VALUES, VARIABLES, WITH_DATA, WITH_LOG, composed
from tests.unit.factory import CLUSTER

LOGS = ("pg1-log", "pg2-log", "pg3-log")
KEPT = {
    "pg1-log": ("etcd1", "etcd2", "pg1", "pg1-gw", "haproxy1", "pgbouncer1"),
    "pg2-log": ("pg2", "pg2-gw"),
    "pg3-log": ("etcd3", "pg3", "pg3-gw", "haproxy2", "pgbouncer2"),
}
# What each kind may do beyond an ordinary process, and nothing more.
CAPABILITIES = {
    **{name: ["NET_ADMIN", "SETUID", "SETGID", "SETPCAP"] for name in (*HOLDERS, *LOGS)},
    **{f"pg{number}-gw": ["NET_RAW", "SETUID", "SETGID"] for number in (1, 2, 3)},
}
# Values that compose.yaml has no use for today, and why they are there.
UNUSED = {
    "ETCD_PEER_PORT",  # these are in delivered files only
    "GATEWAY_PORT",
    "PG_PORT",
    "BACKUP_PORT",
    "BACKUP_AGENT_PORT",
    "GENERATION",  # for `roll`, which compares
    "UID_ETCD",  # no tmpfs: the image gives the account
    "UID_VIP",  # only with a virtual address
    "UID_GATEWAY",  # the same account as HAProxy
    "UID_AGENT",  # these two the same as the repository
    "UID_JOBS",
    "UID_MIRROR",  # only where .env names a second repository
    "UID_S3",
    "BACKUP_S3_PORT",
    "UID_METRICS",  # no tmpfs: the image gives these three the account
    "UID_DISK",
    "UID_WATCH",
    "ETCD_METRICS_PORT",
    "PG_METRICS_PORT",
    "MACHINE_METRICS_PORT",
    "HAPROXY_METRICS_PORT",
    "PGBOUNCER_METRICS_PORT",
    "BACKUP_METRICS_PORT",
}

# An agent reads its PostgreSQL's data; who receives archives cannot change a backup.
REPOSITORY = (
    "archive-backup1:/var/lib/pgbackrest/archive",
    "backup-backup1:/var/lib/pgbackrest/backup",
)
SAVED = {
    **{f"{node}-agent": [f"data-{node}:/var/lib/citadelle:ro"] for node in PG},
    "backup1": [REPOSITORY[0], f"{REPOSITORY[1]}:ro"],
    "backup1-jobs": [
        *REPOSITORY,
        "drill-backup1:/var/lib/pgbackrest/drill:ro",
        "copies-backup1:/var/lib/copies:ro",
    ],
    "backup1-drill": [*(f"{v}:ro" for v in REPOSITORY), "drill-backup1:/var/lib/pgbackrest/drill"],
    # Their disks are measured, by an account that reads nothing there.
    **{f"{node}-metrics": [f"data-{node}:/var/lib/citadelle:ro"] for node in PG},
    "backup1-metrics": [f"{REPOSITORY[1]}:ro"],
}

every_service = pytest.mark.parametrize("name", SERVICES)


def test_services_are_those_of_the_topology() -> None:
    """No container that the rest of the code does not know."""
    assert set(SERVICES) == {*(c.name for c in CONTAINERS), TOOLS}


@every_service
@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("cap_drop", ["ALL"]),
        ("read_only", True),
        ("security_opt", ["no-new-privileges:true"]),
        ("pull_policy", "never"),
    ],
)
def test_service_is_hardened(name: str, key: str, value: object) -> None:
    """An intruder gains no right, writes nothing that lasts, is replaced by no pulled image."""
    assert SERVICES[name].get(key) == value


@every_service
@pytest.mark.parametrize("key", ["mem_limit", "pids_limit"])
def test_service_is_bounded(name: str, key: str) -> None:
    """A container that runs wild cannot take the machine's memory or processes."""
    assert SERVICES[name].get(key)


@pytest.mark.parametrize("name", ETCD)
def test_members_have_the_memory_for_a_full_base(name: str) -> None:
    """LeaseGrant asks no password: who fills the base with leases must not kill the members.

    Measured with etcd 3.5.30, 34,000 leases: 78 bytes of base each, up to 1,500 of memory; and 100
    Mio for what Patroni and etcd themselves need.
    """
    member = next(container for container in CONTAINERS if container.name == name)
    found = yaml.safe_load(render.files(CLUSTER.topology, member, "")["etcd.yml"])
    leases = found["quota-backend-bytes"] / 78

    assert leases * 1500 + 100 * 2**20 < int(SERVICES[name]["mem_limit"].removesuffix("m")) * 2**20


@every_service
@pytest.mark.parametrize("key", ["privileged", "devices", "pid", "ipc", "userns_mode", "cgroup"])
def test_service_shares_nothing_of_the_host(name: str, key: str) -> None:
    """Each of these would open the host to an intruder."""
    assert key not in SERVICES[name]


@every_service
def test_service_restarts_after_a_crash(name: str) -> None:
    """Except the operator's tools, which live as long as a command."""
    assert SERVICES[name]["restart"] == ("no" if name == TOOLS else "unless-stopped")


@every_service
def test_service_adds_only_its_capabilities(name: str) -> None:
    """Only holders (routes) and gateways (usesrc) need any."""
    assert SERVICES[name].get("cap_add", []) == CAPABILITIES.get(name, [])


@every_service
def test_service_mounts_its_own_volumes_only(name: str) -> None:
    """Files delivered read-only, data where there are some: no other container's, no host path."""
    expected = [f"conf-{name}:/etc/citadelle:ro"]
    expected += [f"data-{name}:/var/lib/citadelle"] if name in WITH_DATA else []
    expected += [f"log-{name[:3]}:/var/log/citadelle"] if name in WITH_LOG else []
    expected += SAVED.get(name, [])
    kept = KEPT.get(name, ())
    if any(name in names for names in KEPT.values()):
        expected.append(f"spool-{name}:/var/spool/citadelle")
    if kept or name in [f"{node}-metrics" for node in PG]:
        expected.append(f"journal-{name[:3]}:/var/lib/journal{'' if kept else ':ro'}")
    expected += [f"spool-{one}:/var/spool/citadelle/{one}" for one in kept]

    assert SERVICES[name].get("volumes", []) == expected


@every_service
def test_service_publishes_on_the_bind_address_only(name: str) -> None:
    """Without an address Docker opens every interface of the host, past its firewall."""
    ports = SERVICES[name].get("ports", [])

    assert [port for port in ports if not port.startswith("192.0.2.7:")] == []


@pytest.mark.parametrize("network", NETWORKS)
def test_inner_networks_have_no_way_out(network: str) -> None:
    """Nor in: only those that serve clients, or send the log, are anything else."""
    internal = composed()["networks"][network].get("internal", False)

    assert internal is (network not in ("front", "out"))


def test_front_does_not_masquerade() -> None:
    """It is published, but what is inside cannot reach out."""
    options = composed()["networks"]["front"]["driver_opts"]

    assert options == {"com.docker.network.bridge.enable_ip_masquerade": "false"}


def test_wal_is_received_with_everybody_s_share() -> None:
    """Seen with crun 1.21 in cgroup v2: shares of 0, 1024 and 128 weigh 100, 39 and 5."""
    shares = {name: one.get("cpu_shares", 0) for name, one in composed()["services"].items()}

    assert (shares["backup1"], {*shares.values()}) == (0, {0, 128})


def test_variables_are_the_values() -> None:
    """An unknown variable would be empty; a value that nothing reads would be a lie."""
    assert set(VALUES) == VARIABLES | UNUSED
    assert VARIABLES.isdisjoint(UNUSED)


@pytest.mark.parametrize("name", CLUSTER.settings.secrets())
def test_no_secret_reaches_compose(name: str) -> None:
    """What compose knows, ``docker inspect`` shows."""
    secret = CLUSTER.settings.secrets()[name].reveal()

    assert name not in SOURCE
    assert [key for key, value in VALUES.items() if secret in value] == []
