"""Build valid settings and inventories for tests, without ``.env`` or ``machines.yml``.

``factory.cluster(CERT_DAYS="90", pg3={"priority": 0})`` returns the default cluster with one
variable of ``.env`` and one value of ``machines.yml`` replaced.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from citadelle.base.workspace import Home
from citadelle.model import env as env_
from citadelle.model import settings
from citadelle.model.catalog import catalog_file
from citadelle.model.cluster import Cluster, validated_topology
from citadelle.model.env import env_file
from citadelle.model.topology import Topology, inventory

NOWHERE = Home(Path(__file__).parent / "absent")
# These values cannot be derived from the variable's kind: they depend on other variables, or the
# kind has several uses.
VALUES = {
    "CLUSTER_NAME": "citadelle",
    "BASE_IMAGE": "registre.test/debian@sha256:" + "0" * 64,
    "DEBIAN_MIRROR": "",
    "DEBIAN_TESTING_MIRROR": "",
    "PG_PACKAGES": "debian",
    "PGDG_MIRROR": "",
    "PGDG_KEY": "",
    "SERVER_EXTRA_NAMES": "",
    "DNS_SERVERS": "",
    "VIRTUAL_ADDRESS": "",
    "APP_DATABASE": "app",
    "APP_LOCALE": "fr-FR",
    "EXTRA_DATABASES": "",
    "REMOTE_REPLICATION": "asynchrone",
    "SYNCHRONOUS_STRICT": "oui",
    "HAPROXY_RO_MAX_LAG_MB": "16",
    "HAPROXY_RO_PREFERENCE": "locale",
    "HAPROXY_RO_PRIMARY": "jamais",
    "ETCD_CLIENT_PORT": "2379",
    "ETCD_PEER_PORT": "2380",
    "PG_PORT": "5432",
    "PATRONI_REST_PORT": "8008",
    "GATEWAY_PORT": "8443",
    # These ports are below those of sandbox.py, because `invoke up` checks that they are free.
    "HAPROXY_RW_PUBLISHED_PORTS": "19001,19011",
    "HAPROXY_RO_PUBLISHED_PORTS": "19002,19012",
    "HAPROXY_ADMIN_PUBLISHED_PORTS": "19003,19013",
    "PGBOUNCER_PUBLISHED_PORTS": "19004,19014",
    "WATCH_PUBLISHED_PORTS": "19005",
    "WATCH_USER": "supervision",
    "CERT_DAYS": "90",
    "CERT_RENEW_DAYS": "30",
    "CA_DAYS": "3650",
    "PATRONI_TTL": "30",
    "PATRONI_LOOP_WAIT": "10",
    "PATRONI_RETRY_TIMEOUT": "10",
    "PG_MAX_CONNECTIONS": "200",
    "PG_MEMORY_MB": "3072",
    "PG_SHARED_BUFFERS_MB": "128",
    "PG_TEMP_FILES_MB": "10240",
    "PG_SETTINGS": "",
    "PGBOUNCER_POOL_SIZE": "20",
    "PGBOUNCER_SESSIONS": "5",
    "PGBOUNCER_MAX_CLIENTS": "1000",
    "PGBOUNCER_CLIENT_ADDRESS": "oui",
    "TRANSACTION_POOLING": "oui",
    "POOLED_PATH_BETWEEN_MACHINES": "direct",
    "PROXY_THREADS": "1",
    "LOAD_MASKED_ONLY": "non",
    "POOLING": "souple",
    "CANCEL_REQUESTS": "souple",
    "CLIENT_TLS_MIN": "1.3",
    "PG_MAJOR": "17",
    "PG_EXTENSIONS": "",
    "PG_PRELOAD": "",
    "PG_HBA_EXTRA": "",
    "HAPROXY_CLIENTS_PER_ADDRESS": "30",
    "PGBOUNCER_CLIENTS_PER_ADDRESS": "500",
    "CONNECTIONS_PER_SECOND": "100",
    "HAPROXY_IDLE_MINUTES": "34560",
    **{name: "" for name in settings.FIELDS if name.startswith("LDAP_")},
    "LDAP_PORT": "636",
    "LDAP_FILTER": "(uid=$username)",
    "TRACE_READS": "",
    "TRACE_WRITES": "",
    "LOG_DAYS": "365",
    "LOG_MAX_MB": "2000",
    "SYSLOG_ADDRESS": "",
    "SYSLOG_NAME": "collecteur",
    "SYSLOG_CA": "",
    **{name: "" for name in settings.FIELDS if name.startswith("ALERT_")},
    "ALERTS_PORT": "9093",
    "ALERTS_PEER_PORT": "9094",
    "ALERT_MAIL_PORT": "465",
    "ALERT_WEBHOOK_PORT": "443",
    "ALERT_WEBHOOK_PATH": "/",
    "ALERT_HEARTBEAT_PORT": "443",
    "ALERT_HEARTBEAT_PATH": "/",
    "SUCCESSION_SECONDS": "2",
    "SILENT_MACHINE_SECONDS": "8",
    "BACKUP_SCHEDULE": "complète le dimanche à 2 h, différentielle chaque jour à 2 h",
    "BACKUP_DRILL": "le lundi à 5 h",
    "BACKUP_VERIFY": "le samedi à 5 h",
    "BACKUP_KEEP": "4 semaines",
    "BACKUP_OTHER_KEYS": "",
    "BACKUP_ARCHIVE_SECONDS": "60",
    "BACKUP_MIN_FREE_MB": "0",
    "BACKUP_QUEUE_MB": "1024",
    "BACKUP_COPY_CHECK_MB": "102400",
    "BACKUP_PROCESSES": "0",
    "BACKUP_COPY_ADDRESS": "",
    "BACKUP_COPY_PORT": "22",
    "BACKUP_S3_ADDRESS": "",
    "BACKUP_S3_PORT": "443",
    "BACKUP_S3_NAME": "",
    "BACKUP_S3_CA": "",
    "BACKUP_S3_REGION": "us-east-1",
    "BACKUP_S3_BUCKET": "",
    "BACKUP_S3_KEY": "",
    "BACKUP_S3_SECRET": "",
    "TIME_ZONE": "Europe/Paris",
    "IMPORT_ADDRESS": "",
    "IMPORT_PORT": "5432",
}

NAMES = list(settings.FIELDS)
EXAMPLE = env_.MACHINES.read_text(encoding="utf-8")
# The layout is the example's, except that the second datacentre is named dc2 and that pg1 and pg2
# have the same priority.
PLACES: dict[str, Any] = {
    "datacenters": ["dc1", "dc2"],
    "pg2": {"priority": 100},
    **{
        name: {"datacenter": "dc2"}
        for name in ("etcd3", "pg3", "haproxy2", "pgbouncer2", "backup1", "watch1")
    },
}
KINDS: dict[str, Callable[[str], str]] = {
    "address": lambda _: "127.0.0.1",
    "cluster": lambda _: "citadelle",
    "database": lambda _: "application",
    "port": lambda name: str(20000 + NAMES.index(name)),
    "secret": lambda name: f"fictif.{name}.0123456789",
    "subnet": lambda _: "10.209.64.0/22",
    "user": lambda name: name.lower().removesuffix("_user"),
}


def _value(name: str) -> str:
    kind = settings.FIELDS[name].metadata["kind"].partition("/")[0]
    return VALUES[name] if name in VALUES else KINDS[kind](name)


def env(**overrides: str) -> dict[str, str]:
    """Return the variables of a valid ``.env``, some replaced."""
    return {name: _value(name) for name in NAMES} | overrides


def machines(**changes: object) -> str:
    """Return the text of a valid ``machines.yml``, some values replaced."""
    merged = PLACES | {
        name: PLACES.get(name, {}) | change if isinstance(change, dict) else change
        for name, change in changes.items()
    }
    return inventory.fill_example(EXAMPLE, merged)


# Topologies are immutable and most tests use the same few, so they are cached.
_TOPOLOGIES: dict[str, Topology] = {}


def topology(**overrides: object) -> Topology:
    """Return the topology for these variables (in capitals), inventory values and ``databases``."""
    key = repr(overrides)
    if key not in _TOPOLOGIES:
        _TOPOLOGIES[key] = _parsed(overrides)
    return _TOPOLOGIES[key]


def _parsed(overrides: dict[str, object]) -> Topology:
    variables = {name: str(value) for name, value in overrides.items() if name.isupper()}
    changes = {name: value for name, value in overrides.items() if not name.isupper()}
    declared = catalog_file.parse(str(changes.pop("databases", "")))
    found = replace(env_file.parse(env(**variables)), declared=declared)
    return validated_topology(found, inventory.parse(machines(**changes)))


def cluster(home: Home = NOWHERE, **overrides: object) -> Cluster:
    """Return the cluster of these values, whose files lie in this home."""
    return Cluster(topology(**overrides), home)


CLUSTER = cluster()
# These overrides put every node in one datacentre.
ONE_SITE: dict[str, Any] = {
    "datacenters": ["dc1"],
    **{node: {"datacenter": "dc1"} for node in CLUSTER.topology.nodes},
}
