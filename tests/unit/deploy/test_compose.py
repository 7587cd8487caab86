"""Test that each container of ``build/compose.yaml`` is as confined as the design says."""

from __future__ import annotations

import pytest
import yaml

from citadelle.deploy import compose, render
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
# These are the only capabilities that each kind of container may add.
CAPABILITIES = {
    **{name: ["NET_ADMIN", "SETUID", "SETGID", "SETPCAP"] for name in (*HOLDERS, *LOGS)},
    **{f"pg{number}-gw": ["NET_RAW", "SETUID", "SETGID"] for number in (1, 2, 3)},
}
# The default compose.yaml does not use these values, for the reasons given beside them.
UNUSED = {
    "ALERTS_PORT",  # these serve a second monitoring node
    "ALERTS_PEER_PORT",
    "UID_ALERTS",  # it is the image's account
    "ETCD_PEER_PORT",  # these are in delivered files only
    "GATEWAY_PORT",
    "PG_PORT",
    "BACKUP_PORT",
    "BACKUP_AGENT_PORT",
    "GENERATION",  # `roll` compares it
    "UID_ETCD",  # no tmpfs: the image gives the account
    "UID_VIP",  # only with a virtual address
    "UID_GATEWAY",  # the same account as HAProxy
    "UID_AGENT",  # these two use the repository's account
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

# An agent only reads its node's data, and the container that receives WAL cannot change a backup.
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
    # Exporters measure these disks with an account that cannot read their files.
    **{f"{node}-metrics": [f"data-{node}:/var/lib/citadelle:ro"] for node in PG},
    "backup1-metrics": [f"{REPOSITORY[1]}:ro"],
}

every_service = pytest.mark.parametrize("name", SERVICES)


def test_services_are_those_of_the_topology() -> None:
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
    """An intruder gains no privilege and cannot change the image, which is never pulled."""
    assert SERVICES[name].get(key) == value


@every_service
def test_service_can_write_no_core_file(name: str) -> None:
    """A service that sets other limits replaces the whole mapping, and could lose this one."""
    assert SERVICES[name]["ulimits"]["core"] == 1


@every_service
@pytest.mark.parametrize("key", ["mem_limit", "pids_limit"])
def test_service_is_bounded(name: str, key: str) -> None:
    """A runaway container must not exhaust the machine's memory or processes."""
    assert SERVICES[name].get(key)


@pytest.mark.parametrize("name", ETCD)
def test_members_have_the_memory_for_a_full_base(name: str) -> None:
    """LeaseGrant needs no password, so filling etcd with leases must not kill its members.

    With etcd 3.5.30 and 34,000 leases, each took 78 bytes in the database and up to 1,500 in
    memory. Another 100 MiB is allowed for the needs of Patroni and of etcd itself.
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
    """The operator's tools are the exception, since they last for one command."""
    assert SERVICES[name]["restart"] == ("no" if name == TOOLS else "unless-stopped")


@every_service
def test_service_adds_only_its_capabilities(name: str) -> None:
    """Only pause containers, log containers and gateways (for usesrc) need any."""
    assert SERVICES[name].get("cap_add", []) == CAPABILITIES.get(name, [])


@every_service
def test_service_mounts_its_own_volumes_only(name: str) -> None:
    """Delivered files are read-only, and no host path is mounted."""
    expected = [f"conf-{name}:/etc/citadelle:ro"]
    expected += [f"data-{name}:/var/lib/citadelle"] if name in WITH_DATA else []
    expected += [f"log-{name[:3]}:/var/log/citadelle"] if name in WITH_LOG else []
    expected += ["silences-watch1:/var/lib/citadelle"] if name == "watch1-alerts" else []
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
    """Only the networks for clients and for outgoing traffic are not internal."""
    internal = composed()["networks"][network].get("internal", False)

    assert internal is (network not in ("front", "out"))


def test_front_does_not_masquerade() -> None:
    """Its ports are published, but its containers cannot connect to the outside."""
    options = composed()["networks"]["front"]["driver_opts"]

    assert options == {"com.docker.network.bridge.enable_ip_masquerade": "false"}


def test_backup_container_keeps_the_default_cpu_share() -> None:
    """With crun 1.21 and cgroup v2, shares of 0, 1024 and 128 gave weights of 100, 39 and 5."""
    shares = {name: one.get("cpu_shares", 0) for name, one in composed()["services"].items()}

    assert (shares["backup1"], {*shares.values()}) == (0, {0, 128})


def test_compose_variables_match_the_provided_values() -> None:
    """An unknown variable would be empty, and an unused value would be misleading."""
    assert set(VALUES) == VARIABLES | UNUSED | {*compose.TAG_VARIABLES.values()}
    assert VARIABLES.isdisjoint(UNUSED)


@pytest.mark.parametrize("name", CLUSTER.settings.secrets())
def test_no_secret_reaches_compose(name: str) -> None:
    """``docker inspect`` shows every value that Compose receives."""
    secret = CLUSTER.settings.secrets()[name].reveal()

    assert name not in SOURCE
    assert [key for key, value in VALUES.items() if secret in value] == []
