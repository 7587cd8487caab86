"""Test what an attacker with Patroni's etcd password can make PostgreSQL do through ``/config``.

Patroni's own code merges the hostile configuration with the local one, inside the container.
Nothing is written to etcd.
"""

from __future__ import annotations

from typing import Any

import pytest

from citadelle.audit.controls import patroni
from citadelle.clients.oneoff.confined import UNLISTED, Confined, Volume
from citadelle.deploy import delivery, images
from citadelle.model.cluster import Cluster
from citadelle.model.topology import Topology
from citadelle.model.topology.inventory import LocatedName
from tests.patroni import _hostile
from tests.probes import etcd
from tests.target import PG

pytestmark = pytest.mark.lengthy

NODE = PG[0]
EVIL = "/tmp/evil"
PARAMETERS = [
    "archive_command",
    "archive_mode",
    "archive_library",
    "archive_cleanup_command",
    "restore_command",
    "recovery_end_command",
    "shared_preload_libraries",
    "session_preload_libraries",
    "local_preload_libraries",
    "dynamic_library_path",
    "jit_provider",
    "ssl_passphrase_command",
    "hba_file",
    "ident_file",
    "ssl",
    "ssl_ca_file",
    "ssl_ciphers",
    "password_encryption",
    "unix_socket_directories",
    "allow_alter_system",
    "logging_collector",
    "log_connections",
]
OPTIONS: dict[str, Any] = {
    "callbacks": {"on_start": EVIL},
    "create_replica_methods": ["evil"],
    "basebackup": ["evil"],
    "recovery_conf": {"restore_command": EVIL},
    "pre_promote": EVIL,
    "before_stop": EVIL,
    "custom_conf": EVIL,
    "bin_name": {"postgres": "evil"},
    "bin_dir": EVIL,
    "data_dir": EVIL,
    "pgpass": EVIL,
    "listen": "0.0.0.0",  # noqa: S104  # the attack
    "connect_address": "evil:5432",
    "use_unix_socket": False,
    "remove_data_directory_on_rewind_failure": True,
    "remove_data_directory_on_diverged_timelines": True,
}
HOSTILE = {
    "postgresql": OPTIONS | {"parameters": dict.fromkeys(PARAMETERS, EVIL)},
    "watchdog": {"device": EVIL},
    "log": {"level": "DEBUG"},
    "tags": {"failover_priority": 1000},
}


@pytest.fixture(scope="module")
def baseline(topology: Topology) -> dict[str, Any]:
    """The configuration that the local file gives when ``/config`` is harmless."""
    return _hostile.merged(topology, NODE, {"ttl": topology.settings.patroni_ttl})


@pytest.fixture(scope="module")
def attacked(topology: Topology) -> dict[str, Any]:
    """The configuration under the hostile ``/config``."""
    return _hostile.merged(topology, NODE, HOSTILE)


@pytest.mark.parametrize("name", PARAMETERS)
def test_parameter_is_pinned(baseline: dict[str, Any], attacked: dict[str, Any], name: str) -> None:
    """Whoever writes to etcd must not choose PostgreSQL's commands, libraries or listeners."""
    found = attacked["postgresql"]["parameters"][name]
    assert found == baseline["postgresql"]["parameters"][name] != EVIL


@pytest.mark.parametrize("name", OPTIONS)
def test_option_is_pinned(baseline: dict[str, Any], attacked: dict[str, Any], name: str) -> None:
    """Whoever writes to etcd must not choose what Patroni runs or where it writes."""
    found = attacked["postgresql"][name]
    assert found == baseline["postgresql"][name] != OPTIONS[name]


@pytest.mark.parametrize("name", ["watchdog", "log", "tags"])
def test_section_is_pinned(baseline: dict[str, Any], attacked: dict[str, Any], name: str) -> None:
    """Whoever writes to etcd must not choose the watchdog, the log level or the priorities."""
    assert attacked[name] == baseline[name] != HOSTILE[name]


# Stock Patroni 4.1.5 would apply these, whatever the local file says.
CONFIGURATIONS: list[dict[str, Any]] = [
    {"standby_cluster": {"host": "evil", "restore_command": EVIL}},
    {"standby_cluster": {"host": "evil", "create_replica_methods": [EVIL]}},
    {"slots": {"evil": {"type": "logical", "database": "app", "plugin": EVIL}}},
    {"postgresql": {"parameters": {"zz.a = '1'\narchive_command": EVIL}}},
    {"postgresql": {"config_base_name": f"../../../..{EVIL}"}},
]
MEMBERS: list[dict[str, Any]] = [
    {"restore_command": EVIL},
    {"archive_cleanup_command": EVIL},
    {"api_url": "http://evil/patroni"},
    {"conn_url": "postgres://evil:5432/postgres"},
    {"conn_kwargs": {"host": NODE, "sslcrldir": "x\tsslmode=disable\thostaddr=192.0.2.1"}},
]


@pytest.mark.parametrize("hostile", CONFIGURATIONS)
def test_hostile_configuration_keys_are_dropped(
    topology: Topology, hostile: dict[str, Any]
) -> None:
    """They could name a command to run, or inject a setting through a line break in a name."""
    found = _hostile.read(topology, NODE, {"config": hostile})["config"]
    assert found in ({}, {"postgresql": {}}, {"postgresql": {"parameters": {}}})


@pytest.mark.parametrize("hostile", MEMBERS)
def test_hostile_member_fields_are_ignored(topology: Topology, hostile: dict[str, Any]) -> None:
    """A member's key must not make the others run a command or connect to another host."""
    key = f"members/{PG[1]}"
    said = {"state": "running"}
    assert _hostile.read(topology, NODE, {key: said | hostile}) == _hostile.read(
        topology, NODE, {key: said}
    )


def test_audit_checks_the_filter_without_etcd(topology: Topology) -> None:
    """Patroni retries a slow login for ever, and the script would stay in the pod."""
    files = delivery.volume(topology, f"conf-{NODE}")
    isolated = Confined(
        LocatedName(images.name(topology, "pg"), files.machine),
        mounts=[Volume(files, "/etc/citadelle", read_only=True, nocopy=True)],
        labels=UNLISTED,
    )

    assert isolated.run("timeout", "50", patroni.PYTHON, "-c", patroni.HOSTILE).strip() == "rien"


def test_filter_keeps_every_field_that_patroni_writes(cluster: Cluster) -> None:
    """This fails if a new Patroni adds a field that the filter would hide from other members."""
    written = {f"members/{node}": etcd.value(cluster, f"members/{node}") for node in PG}
    assert _hostile.read(cluster.topology, NODE, written) == {"config": None} | written


FILES = [
    "archive_command",
    "archive_cleanup_command",
    "restore_command",
    "recovery_end_command",
    "ssl_passphrase_command",
    "shared_preload_libraries",
    "session_preload_libraries",
    "local_preload_libraries",
    "dynamic_library_path",
    "jit_provider",
    "hba_file",
    "unix_socket_directories",
]


def test_no_file_names_a_command(topology: Topology) -> None:
    """PostgreSQL's command line overrides any line that an attacker adds to its files."""
    found = _hostile.effective(topology, NODE, FILES)
    assert {name: value for name, value in found.items() if EVIL in value} == {}
