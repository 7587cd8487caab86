"""Declare each variable of ``.env`` as a typed field, and what derives from several of them."""

from __future__ import annotations

import dataclasses
from dataclasses import dataclass
from functools import cached_property
from ipaddress import IPv4Interface, IPv4Network

from citadelle.model.catalog import Catalog, Database
from citadelle.model.parsing import backup_keys, network_variables, variables
from citadelle.model.parsing.schedule import ScheduledJob
from citadelle.model.parsing.variables import DAYS, MB, MINUTES, SECONDS, Secret
from citadelle.model.settings.majors import MAJORS

# A pooler has this many connections for password lookups; each is a round trip to the primary.
LOOKUPS = 2
# Beyond its pool, a pooler has its lookups, a reserve of two and one statistics connection.
POOLER_EXTRA = LOOKUPS + 3
# This many connections over the limits are still read, so that an application that has used all its
# slots can cancel a statement. Cancel requests come one at a time.
SPARE = 10
# Each connection of this margin costs a gateway four open files for each load balancer.
TUNNEL_MARGIN = 250
# Every node preloads these libraries, before any other.
ALWAYS_PRELOADED = ("pg_stat_statements", "pgaudit", "announce")
# This maps the suffix of a package's name to the library that it needs preloaded.
PRELOADED = {"cron": "pg_cron", "timescaledb": "timescaledb"}
# This is the default SYSLOG_NAME; a DNS name in SYSLOG_ADDRESS takes precedence over it.
COLLECTOR = "collecteur"
# Alertmanager calls these servers, named by the prefix of their variables.
ALERT_SERVERS = ("alert_mail", "alert_webhook", "alert_heartbeat")


@dataclass(frozen=True)
class Settings:
    """One cluster's parameters; ports are TCP ports, durations carry their unit in the name."""

    cluster_name: str = variables.cluster()
    base_image: str = variables.image()
    debian_mirror: str = variables.text()
    debian_testing_mirror: str = variables.repository()
    pg_packages: str = variables.choice("debian", "pgdg")
    pgdg_mirror: str = variables.repository()
    pgdg_key: str = variables.text()
    bind_address: str = network_variables.address()
    subnet: IPv4Network = network_variables.subnet()
    server_extra_names: tuple[str, ...] = network_variables.names()
    dns_servers: tuple[str, ...] = network_variables.resolvers()
    virtual_address: IPv4Interface | None = network_variables.virtual_address()

    remote_replication: str = variables.choice("asynchrone", "secours", "synchrone")
    synchronous_strict: str = variables.choice("oui", "non")

    etcd_client_port: int = variables.port("etcd")
    etcd_peer_port: int = variables.port("etcd")
    etcd_metrics_port: int = variables.port("etcd")
    pg_port: int = variables.port("pod")
    patroni_rest_port: int = variables.port("pod")
    gateway_port: int = variables.port("pod")
    pg_metrics_port: int = variables.port("pod")
    machine_metrics_port: int = variables.port("pod")
    haproxy_rw_port: int = variables.port("haproxy")
    haproxy_ro_port: int = variables.port("haproxy")
    haproxy_admin_port: int = variables.port("haproxy")
    haproxy_metrics_port: int = variables.port("haproxy")
    pgbouncer_port: int = variables.port("pgbouncer")
    pgbouncer_metrics_port: int = variables.port("pgbouncer")
    backup_port: int = variables.port("backup")
    backup_agent_port: int = variables.port("pod")
    backup_metrics_port: int = variables.port("backup")
    watch_port: int = variables.port("watch")
    alerts_port: int = variables.integer(1024, 65535)
    alerts_peer_port: int = variables.port("watch")
    haproxy_rw_published_ports: tuple[int, ...] = variables.ports("hôte")
    haproxy_ro_published_ports: tuple[int, ...] = variables.ports("hôte")
    haproxy_admin_published_ports: tuple[int, ...] = variables.ports("hôte")
    pgbouncer_published_ports: tuple[int, ...] = variables.ports("hôte")
    watch_published_ports: tuple[int, ...] = variables.ports("hôte")

    app_database: str = variables.database()
    app_locale: str = variables.locale()
    extra_databases: tuple[str, ...] = variables.databases()
    postgres_user: str = variables.user()
    postgres_password: Secret = variables.secret(patroni_role=True)
    replicator_user: str = variables.user()
    replicator_password: Secret = variables.secret(patroni_role=True)
    rewind_user: str = variables.user()
    rewind_password: Secret = variables.secret(patroni_role=True)
    app_user: str = variables.user()
    app_password: Secret = variables.secret()
    monitoring_user: str = variables.user()
    monitoring_password: Secret = variables.secret()
    pgbouncer_auth_user: str = variables.user()
    pgbouncer_auth_password: Secret = variables.secret()
    pgbouncer_admin_user: str = variables.user()
    pgbouncer_admin_password: Secret = variables.secret()
    pgbouncer_stats_user: str = variables.user()
    pgbouncer_stats_password: Secret = variables.secret()
    patroni_rest_user: str = variables.user()
    patroni_rest_password: Secret = variables.secret()
    haproxy_admin_user: str = variables.user()
    haproxy_admin_password: Secret = variables.secret()
    watch_user: str = variables.user()
    watch_password: Secret = variables.secret(bcrypt=True)
    etcd_root_password: Secret = variables.secret(bcrypt=True)
    etcd_patroni_password: Secret = variables.secret(bcrypt=True)
    backup_key: Secret = variables.secret()
    backup_other_keys: Secret | None = backup_keys.other_keys()

    cert_days: int = variables.integer(2, 397, DAYS)
    cert_renew_days: int = variables.integer(1, 200, DAYS)
    ca_days: int = variables.integer(30, 7300, DAYS)

    patroni_ttl: int = variables.integer(20, 300, SECONDS)
    patroni_loop_wait: int = variables.integer(1, 60, SECONDS)
    patroni_retry_timeout: int = variables.integer(3, 60, SECONDS)
    pg_major: str = variables.choice(*MAJORS)
    pg_extensions: tuple[str, ...] = variables.packages()
    pg_preload: tuple[str, ...] = variables.libraries()
    pg_max_connections: int = variables.integer(50, 5000)
    pg_memory_mb: int = variables.integer(1024, 4194304, MB)
    pg_shared_buffers_mb: int = variables.integer(16, 1048576, MB)
    pg_temp_files_mb: int = variables.integer(64, 4194304, MB)
    pg_settings: tuple[tuple[str, str], ...] = variables.postgresql_settings()
    pgbouncer_pool_size: int = variables.integer(1, 1000)
    pgbouncer_sessions: int = variables.integer(1, 999)
    pgbouncer_max_clients: int = variables.integer(10, 50000)
    pgbouncer_client_address: str = variables.choice("oui", "non")
    transaction_pooling: str = variables.choice("oui", "non")
    pooled_path_between_machines: str = variables.choice("direct", "tunnel")
    proxy_threads: int = variables.integer(1, 32)

    haproxy_ro_preference: str = variables.choice("locale", "toutes")
    haproxy_ro_primary: str = variables.choice("jamais", "secours")
    haproxy_ro_max_lag_mb: int = variables.integer(1, 1048576, MB)

    pooling: str = variables.choice("souple", "strict")
    cancel_requests: str = variables.choice("souple", "strict")
    client_tls_min: str = variables.choice("1.3", "1.2")
    pg_hba_extra: tuple[str, ...] = variables.hba_rules()
    haproxy_clients_per_address: int = variables.integer(0, 4000)
    pgbouncer_clients_per_address: int = variables.integer(2, 50000)
    connections_per_second: int = variables.integer(5, 10000)
    # The upper bound, 24 days, is HAProxy's longest timeout.
    haproxy_idle_minutes: int = variables.integer(1, 34560, MINUTES)

    ldap_address: str = network_variables.server()
    ldap_port: int = variables.port("annuaire", low=1)
    ldap_name: str = network_variables.host_name(optional=True)
    ldap_ca: str = variables.text()
    ldap_user_dn: str = variables.text()
    ldap_base_dn: str = variables.text()
    ldap_filter: str = variables.text()
    ldap_bind_dn: str = variables.text()
    ldap_bind_password: Secret | None = variables.password()

    trace_reads: tuple[str, ...] = variables.tables()
    trace_writes: tuple[str, ...] = variables.tables()
    log_days: int = variables.integer(1, 3660, DAYS)
    log_max_mb: int = variables.integer(200, 1048576, MB)
    syslog_address: str = network_variables.server()
    syslog_port: int = variables.port("collecteur")
    syslog_name: str = network_variables.host_name(optional=True)
    syslog_ca: str = variables.text()

    alert_mail_address: str = network_variables.server()
    alert_mail_port: int = variables.port("alertes", low=1)
    alert_mail_name: str = network_variables.host_name(optional=True)
    alert_mail_hello: str = network_variables.host_name(optional=True)
    alert_mail_user: str = variables.text()
    alert_mail_password: Secret | None = variables.password()
    alert_mail_from: tuple[str, ...] = network_variables.mailboxes()
    alert_mail_to: tuple[str, ...] = network_variables.mailboxes()
    alert_webhook_address: str = network_variables.server()
    alert_webhook_port: int = variables.port("alertes", low=1)
    alert_webhook_name: str = network_variables.host_name(optional=True)
    alert_webhook_path: Secret = network_variables.url_path()
    alert_webhook_token: Secret | None = variables.password()
    alert_heartbeat_address: str = network_variables.server()
    alert_heartbeat_port: int = variables.port("alertes", low=1)
    alert_heartbeat_name: str = network_variables.host_name(optional=True)
    alert_heartbeat_path: Secret = network_variables.url_path()
    alert_ca: str = variables.text()

    succession_seconds: int = variables.integer(0, 300, SECONDS)
    silent_machine_seconds: int = variables.integer(0, 300, SECONDS)

    backup_schedule: tuple[ScheduledJob, ...] = variables.backup_schedule()
    backup_drill: ScheduledJob | None = variables.scheduled_job()
    backup_verify: ScheduledJob | None = variables.scheduled_job()
    backup_keep: int = variables.duration_in_days()
    backup_archive_seconds: int = variables.integer(10, 3600, SECONDS)
    backup_min_free_mb: int = variables.integer(0, 999999999, MB)
    backup_queue_mb: int = variables.integer(64, 1048576, MB)
    backup_processes: int = variables.integer(0, 64)
    backup_copy_address: str = network_variables.server()
    backup_copy_port: int = variables.port("copie", low=1)
    backup_copy_check_mb: int = variables.integer(1024, 999999999, MB)
    backup_s3_address: str = network_variables.server()
    backup_s3_port: int = variables.port("s3", low=1)
    backup_s3_name: str = network_variables.host_name(optional=True)
    backup_s3_ca: str = variables.text()
    backup_s3_region: str = variables.word()
    backup_s3_bucket: str = variables.word()
    backup_s3_key: str = variables.word()
    backup_s3_secret: Secret | None = variables.password()
    time_zone: str = variables.time_zone()

    import_address: str = network_variables.server()
    import_port: int = variables.port("ancien serveur", low=1)

    load_masked_only: str = variables.choice("non", "oui")

    # This field is not a variable: it holds the content of databases.yml.
    declared: Catalog = dataclasses.field(default_factory=Catalog, repr=False)

    @cached_property
    def catalog(self) -> Catalog:
        """Every application's database and role: those of ``.env``, then of ``databases.yml``."""
        first = Database(self.app_database, self.app_user, audited=self.audited)
        return self.declared.merged_over((first, *(Database(n, n) for n in self.extra_databases)))

    @cached_property
    def databases(self) -> dict[str, str]:
        """The owner role of each application database, by database name."""
        return {one.name: one.owner for one in self.catalog.databases}

    @property
    def preloaded(self) -> tuple[str, ...]:
        """The libraries that PostgreSQL loads at its start for PG_EXTENSIONS, then PG_PRELOAD."""
        implied = (PRELOADED[name] for name in self.pg_extensions if name in PRELOADED)
        names = dict.fromkeys((*implied, *self.pg_preload))
        return tuple(name for name in names if name not in ALWAYS_PRELOADED)

    @property
    def pool_ceiling(self) -> int:
        """The most transaction connections that one role gets at a pooler, if they are free."""
        return self.pgbouncer_pool_size - self.pgbouncer_sessions

    @property
    def pool_floor(self) -> int:
        """The transaction connections that a role is guaranteed, whatever other databases use."""
        return max(min(2, self.pool_ceiling), self.pool_ceiling // len(self.catalog.databases))

    @property
    def pg_bin(self) -> str:
        """The directory of the PostgreSQL binaries for PG_MAJOR in the images."""
        return f"/usr/lib/postgresql/{self.pg_major}/bin"

    @property
    def pooler_connections(self) -> int:
        """The connections to the primary that are reserved for one PgBouncer."""
        return self.pgbouncer_pool_size + POOLER_EXTRA

    @property
    def lookup_connections(self) -> int:
        """The part of ``pooler_connections`` that looks up clients' passwords."""
        return LOOKUPS

    @property
    def spare_connections(self) -> int:
        """The direct connections over the limits that are still read, for cancel requests."""
        return SPARE

    @property
    def pg_shm_mb(self) -> int:
        """The size of /dev/shm for parallel queries, in MiB: a quarter of the sessions' memory.

        It ignores work_mem, which only needs a reload: a new size would recreate the container.
        """
        sessions = self.pg_memory_mb - self.pg_shared_buffers_mb
        return max(256, self.pg_memory_mb // 12, sessions // 4)

    @property
    def tunnel_connections(self) -> int:
        """The most connections that one load balancer may open to a pod by each path.

        This is max_connections, plus a margin for those that are opening or closing.
        """
        return self.pg_max_connections + min(self.pg_max_connections // 2, TUNNEL_MARGIN)

    def certificate_name(self, prefix: str) -> str:
        """Return the name that a server's certificate must bear: its _NAME, else its DNS name."""
        address, name = (str(getattr(self, f"{prefix}_{end}")) for end in ("address", "name"))
        default = COLLECTOR if prefix == "syslog" else ""
        if name not in ("", default):
            return name
        return address if network_variables.is_host_name(address) else default

    @property
    def mail_hello(self) -> str:
        """The name announced to the mail relay; by default, the cluster in its sender's domain."""
        if self.alert_mail_hello:
            return self.alert_mail_hello
        domain = self.alert_mail_from[0].rpartition("@")[2]
        return f"{self.cluster_name.replace('_', '-')}.{domain}"

    @property
    def backup_stanza(self) -> str:
        """The stanza of BACKUP_KEY, which receives the new WAL and backups."""
        return backup_keys.stanza(self.backup_key)

    @property
    def backup_keys(self) -> dict[str, Secret]:
        """Every backup key, by the stanza that it opens."""
        return backup_keys.split(self.backup_other_keys) | {self.backup_stanza: self.backup_key}

    @property
    def backup_copies(self) -> dict[str, tuple[str, int]]:
        """The address and port of each server that gets a copy of the repository, by kind."""
        rows = {
            "sftp": (self.backup_copy_address, self.backup_copy_port),
            "s3": (self.backup_s3_address, self.backup_s3_port),
        }
        return {kind: server for kind, server in rows.items() if server[0]}

    @property
    def audited(self) -> tuple[tuple[str, str], ...]:
        """The tables that .env audits, each with the privileges whose use is recorded."""
        wanted = {"SELECT": self.trace_reads, "INSERT, UPDATE, DELETE": self.trace_writes}
        rows = ((table, rights) for rights, tables in wanted.items() for table in tables)
        return tuple(row for row in rows if row[0] != variables.ALL_TABLES)

    def secrets(self) -> dict[str, Secret]:
        """Return every secret by variable name; a short webhook path does not count as one.

        Each key of BACKUP_OTHER_KEYS stands alone, as « BACKUP_KEY de STANZA ».
        """
        others = backup_keys.split(self.backup_other_keys).items()
        return {
            name: secret
            for name, secret in self._secret_fields().items()
            if len(secret.reveal()) >= variables.PASSWORD_MIN_LENGTH and name != backup_keys.OTHERS
        } | {f"{backup_keys.CURRENT} de {stanza}": key for stanza, key in others}

    def _secret_fields(self) -> dict[str, Secret]:
        return {
            f.name.upper(): value
            for f in dataclasses.fields(self)
            if isinstance(value := getattr(self, f.name), Secret)
        }

    def masked(self) -> Settings:
        """Return a copy whose secrets are the names of their variables between brackets."""
        names = {name.lower(): Secret(f"[{name}]") for name in self._secret_fields()}
        return dataclasses.replace(self, **names)  # type: ignore[arg-type]  # fields are Secret


# The first start writes these into the data, so they cannot change afterwards.
FROZEN = ("APP_DATABASE", "POSTGRES_USER", "REPLICATOR_USER", "REWIND_USER", "APP_USER")

# Only `invoke upgrade` may change this variable.
MAJOR = "PG_MAJOR"

FIELDS = {field.name.upper(): field for field in dataclasses.fields(Settings) if field.metadata}
KINDS: dict[str, str] = {name: field.metadata["kind"] for name, field in FIELDS.items()}
