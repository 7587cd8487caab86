"""Render the templates of ``config/`` to text. No configuration file is written here.

A container's role determines its files. An undefined name in a template is an error.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import replace
from functools import cache

import bcrypt
from jinja2 import Environment, FileSystemBytecodeCache, FileSystemLoader, StrictUndefined
from passlib.hash import sha512_crypt

from citadelle.base.workspace import ROOT
from citadelle.deploy import context
from citadelle.model.network import ldap_auth
from citadelle.model.parsing import passwords, quoting
from citadelle.model.settings import tuning
from citadelle.model.topology import Topology
from citadelle.model.topology.roles import Container, Role
from citadelle.shared import thresholds

# For each role: the file in /etc/citadelle and its template below config/.
TEMPLATES = {
    Role.ETCD: {"etcd.yml": "etcd/etcd.yml.j2"},
    Role.PG: {
        "patroni.yml": "patroni/patroni.yml.j2",
        "pg_hba.conf": "postgresql/pg_hba.conf.j2",
        "pg_ident.conf": "postgresql/pg_ident.conf.j2",
        "postgresql.base.conf": "postgresql/postgresql.base.conf.j2",
        "pgbackrest.conf": "backup/archive.conf.j2",
        "restore.conf": "backup/restore.conf.j2",
        "processes.conf": "backup/processes.conf.j2",
    },
    Role.GATEWAY: {"haproxy.cfg": "gateway/haproxy.cfg.j2"},
    Role.HAPROXY: {
        "haproxy.cfg": "haproxy/haproxy.cfg.j2",
        "cancel.lua": "haproxy/cancel.lua.j2",
        "checks.lua": "haproxy/checks.lua.j2",
    },
    Role.PGBOUNCER: {
        "pgbouncer.ini": "pgbouncer/pgbouncer.ini.j2",
        "databases.ini": "pgbouncer/databases.ini.j2",
        "pools.ini": "pgbouncer/pools.ini.j2",
        "pgbouncer_hba.conf": "pgbouncer/pgbouncer_hba.conf.j2",
        "userlist.txt": "pgbouncer/userlist.txt.j2",
    },
    Role.HOLDER: {"nftables.conf": "pod/nftables.conf.j2"},
    Role.GUARD: {"nftables.conf": "pgbouncer/nftables.conf.j2"},
    Role.VIP: {
        "keepalived.conf": "keepalived/keepalived.conf.j2",
        "nftables.conf": "keepalived/nftables.conf.j2",
        "vip.ini": "keepalived/vip.ini.j2",
    },
    Role.LOG: {"log.ini": "log/log.ini.j2"},
    Role.AGENT: {
        "pgbackrest.conf": "backup/agent.conf.j2",
        "openssl.cnf": "backup/openssl.cnf.j2",
    },
    Role.BACKUP: {
        "pgbackrest.conf": "backup/repository.conf.j2",
        "openssl.cnf": "backup/openssl.cnf.j2",
    },
    Role.JOBS: {
        "pgbackrest.conf": "backup/jobs.conf.j2",
        "schedule.ini": "backup/schedule.ini.j2",
        "processes.conf": "backup/processes.conf.j2",
    },
    Role.MIRROR: {"mirror.ini": "backup/mirror.ini.j2"},
    Role.S3: {"mirror.ini": "backup/mirror.ini.j2", "rclone.conf": "backup/s3.conf.j2"},
    Role.IMPORT: {"nftables.conf": "pod/import.conf.j2"},
    Role.COPY: {
        "pgbackrest.conf": "backup/copy.conf.j2",
        "restore.conf": "backup/restore.conf.j2",
        "processes.conf": "backup/processes.conf.j2",
        "pg_hba.conf": "backup/copy_hba.conf.j2",
        "pg_ident.conf": "backup/copy_ident.conf.j2",
    },
    Role.METRICS: {
        "web.yml": "watch/mesures.yml.j2",
        "environment": "watch/environment.j2",
        "pgpass": "watch/pgpass.j2",
    },
    Role.DISK: {"web.yml": "watch/mesures.yml.j2", "environment": "watch/disque.j2"},
    Role.WATCH: {
        "prometheus.yml": "watch/prometheus.yml.j2",
        "web.yml": "watch/page.yml.j2",
        "alertes.yml": "watch/alertes.yml.j2",
        "amtool.yml": "watch/amtool.yml.j2",
    },
    Role.ALERTS: {
        "alertmanager.yml": "watch/envoi.yml.j2",
        "web.yml": "watch/reception.yml.j2",
        "amtool.yml": "watch/amtool.yml.j2",
        "pair.yml": "watch/pair.yml.j2",
    },
    Role.TOOLS: {
        "patronictl.yml": "tools/patronictl.yml.j2",
        "etcd_users": "tools/etcd_users.j2",
        "pgpass": "tools/pgpass.j2",
        "collector.conf": "tools/collector.conf.j2",
    },
}


def _bytecode_cache() -> FileSystemBytecodeCache | None:
    """Return Jinja's bytecode cache, in a temporary folder that Jinja checks to be private."""
    try:
        return FileSystemBytecodeCache()
    except (OSError, RuntimeError):
        return None


@cache
def _environment() -> Environment:
    # Configuration files, not HTML: escaping would corrupt them.
    found = Environment(  # noqa: S701
        loader=FileSystemLoader([ROOT / "config", ROOT / "docker"]),
        undefined=StrictUndefined,
        bytecode_cache=_bytecode_cache(),
        keep_trailing_newline=True,
        trim_blocks=True,
        lstrip_blocks=True,
    )
    found.globals["thresholds"] = thresholds
    found.filters.update(pgpass=passwords.pgpass, userlist=passwords.userlist)
    for quote in (quoting.identifier, quoting.literal, quoting.entry, quoting.pooler_value):
        found.filters[quote.__name__] = quote
    return found


def template(name: str, **values: object) -> str:
    """Render a template of ``config/`` or ``docker/``; an undefined name raises UndefinedError."""
    return _environment().get_template(name).render(**values)


@cache  # `up` compares, counts and delivers the same texts
def files(topology: Topology, container: Container, ca_fingerprint: str) -> Mapping[str, str]:
    """Return the container's rendered files, by name below ``/etc/citadelle``."""
    values = context.variables(topology, container)
    if container.role is Role.PG:
        values["dcs"] = dynamic_configuration(topology)
    if container.role is Role.HAPROXY:
        values["admin_hash"] = admin_hash(topology, ca_fingerprint)
    if container.role is Role.WATCH:
        values["page_hash"] = page_hash(topology, ca_fingerprint)
    return {path: template(name, **values) for path, name in TEMPLATES[container.role].items()}


@cache
def stanza_files(topology: Topology, container: Container) -> Mapping[str, str]:
    """Return pgbackrest.conf once for each backup key (docker/backup/repository/stanzas.py)."""
    if container.role not in (Role.BACKUP, Role.JOBS, Role.COPY):
        return {}
    s, values = topology.settings, context.variables(topology, container)
    name = TEMPLATES[container.role]["pgbackrest.conf"]
    return {
        f"pgbackrest-{stanza}.conf": template(name, **values | {"s": replace(s, backup_key=key)})
        for stanza, key in s.backup_keys.items()
    }


def ldap_configuration(topology: Topology) -> str:
    """Return libldap's settings."""
    return template("postgresql/ldap.conf.j2", s=topology.settings, ldap=ldap_auth)


def dynamic_configuration(topology: Topology) -> str:
    """Return Patroni's shared configuration (YAML), kept in etcd."""
    nodes = topology.synchronous_nodes
    s = topology.settings
    return template("patroni/dcs.yml.j2", s=s, pg_shared=tuning.shared(s), synchronous_nodes=nodes)


def admin_hash(topology: Topology, ca_fingerprint: str) -> str:
    """Return the SHA-512 crypt of the HAProxy administrator's password.

    The salt derives from the cluster's authority: another cluster has another salt, and the
    same cluster renders the same file twice.
    """
    crypt = sha512_crypt.using(salt=ca_fingerprint[:16], rounds=5000)
    return str(crypt.hash(topology.settings.haproxy_admin_password.reveal()))


def page_hash(topology: Topology, ca_fingerprint: str) -> str:
    """Return the hash of the monitoring page's password, in bcrypt as Prometheus requires."""
    salt = hashlib.sha256(ca_fingerprint.encode()).hexdigest()[:21]
    password = topology.settings.watch_password.reveal().encode()
    return bcrypt.hashpw(password, f"$2b$10${salt}.".encode()).decode()
