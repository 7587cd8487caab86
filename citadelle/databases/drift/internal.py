"""The facts that the cluster's own roles and objects must show.

They mirror config/postgresql/schema.sql.j2, and what Patroni grants at bootstrap. A new cluster
has no drift, which tests/e2e checks.
"""

from __future__ import annotations

import hashlib
import re

from citadelle.databases.drift.live import YES, Fact, Facts, Topic
from citadelle.deploy import render
from citadelle.model.catalog import DBA, LISTING_DATABASE
from citadelle.model.settings import Settings
from citadelle.model.topology.credentials import BACKUP_ROLE

SCHEMA = "postgresql/schema.sql.j2"
AUDIT_ROLE = "citadelle_audit"
DATABASES = ("postgres", LISTING_DATABASE)
LOOKUP = "FUNCTION citadelle.pgbouncer_lookup(text)"
END_SESSIONS = "FUNCTION citadelle.end_lost_sessions(integer[],timestamp with time zone)"
LOGIN_TRIGGER = "FUNCTION citadelle.spare_patroni()"
ACCESS_VIEW = "TABLE citadelle.database_access"
BACKUP_FUNCTIONS = (
    "pg_backup_start(text,boolean)",
    "pg_backup_stop(boolean)",
    "pg_switch_wal()",
    "pg_create_restore_point(text)",
)
REWIND_FUNCTIONS = (
    "pg_ls_dir(text,boolean,boolean)",
    "pg_stat_file(text,boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text,bigint,bigint,boolean)",
)
PG_MONITOR = ("pg_read_all_settings", "pg_read_all_stats", "pg_stat_scan_tables")


def service_roles(s: Settings) -> tuple[str, ...]:
    """Return the roles as which the components log in, except the superuser."""
    return s.monitoring_user, s.replicator_user, s.rewind_user, s.pgbouncer_auth_user, BACKUP_ROLE


def roles(s: Settings) -> tuple[str, ...]:
    """Return every role that belongs to the cluster."""
    return s.postgres_user, *service_roles(s), AUDIT_ROLE, DBA


def settings(s: Settings) -> dict[tuple[str, str], dict[str, str]]:
    """Return the settings of the cluster's roles, by role and database (empty for all)."""
    empty, traced = {"search_path": '""'}, {"pgaudit.log": "all"}
    timeouts = ("statement", "lock", "transaction", "idle_session")
    patient = {f"{name}_timeout": "0" for name in timeouts}
    superuser = {"log_min_duration_statement": "-1", "default_transaction_read_only": "off"}
    return {
        **{(role, ""): empty for role in service_roles(s)},
        (s.postgres_user, ""): empty | traced | patient | superuser,
        (s.rewind_user, ""): empty | traced,
        (s.monitoring_user, ""): empty | {"citadelle.hide_queries": "on"},
        (BACKUP_ROLE, ""): empty | patient,
        (s.postgres_user, "postgres"): {"search_path": "public"},
        (s.monitoring_user, "postgres"): {"search_path": "public"},
    }


def facts(s: Settings) -> Facts:
    """Return the expected facts, except those that depend on databases.yml."""
    services = service_roles(s)
    memberships = [
        *((role, "pg_use_reserved_connections") for role in services),
        *((BACKUP_ROLE, group) for group in ("pg_read_all_settings", "pg_checkpoint")),
        *(("pg_monitor", group) for group in PG_MONITOR),
        (s.monitoring_user, "pg_monitor"),
    ]
    grants = [
        *((BACKUP_ROLE, f"FUNCTION {name}", "EXECUTE") for name in BACKUP_FUNCTIONS),
        *((s.rewind_user, f"FUNCTION {name}", "EXECUTE") for name in REWIND_FUNCTIONS),
        (s.pgbouncer_auth_user, "SCHEMA citadelle", "USAGE"),
        (s.pgbouncer_auth_user, LOOKUP, "EXECUTE"),
        (s.pgbouncer_auth_user, END_SESSIONS, "EXECUTE"),
        (s.monitoring_user, "SCHEMA citadelle", "USAGE"),
        (s.monitoring_user, ACCESS_VIEW, "SELECT"),
    ]
    present = [
        *(Fact(Topic.ROLE, role) for role in (*services, AUDIT_ROLE)),
        *(Fact(Topic.LOGIN, role) for role in (s.postgres_user, *services)),
        Fact(Topic.POWER, s.replicator_user, detail="REPLICATION"),
        *(Fact(Topic.MEMBERSHIP, role, detail=group) for role, group in memberships),
        *(Fact(Topic.DATABASE_GRANT, role, "postgres", "CONNECT") for role in services),
        *(Fact(Topic.GRANT, *grant) for grant in grants),
    ]
    return {
        **dict.fromkeys(present, YES),
        Fact(Topic.ROLE_LIMIT, BACKUP_ROLE): "10",
        Fact(Topic.DATABASE_FLAG, place=LISTING_DATABASE, detail="IS_TEMPLATE"): "true",
        **{Fact(Topic.OBJECT, place=name): value for name, value in _objects(s).items()},
        **{
            Fact(Topic.SETTING, role, database, name): value
            for (role, database), values in settings(s).items()
            for name, value in values.items()
        },
    }


def schema_digest(s: Settings) -> str:
    """Return the digest that citadelle.schema_version holds once schema.sql has been applied."""
    return hashlib.sha256(render.template(SCHEMA, s=s, digest="").encode()).hexdigest()


def _objects(s: Settings) -> dict[str, str]:
    """Return each object's fingerprint, as live.QUERY computes it."""
    text = render.template(SCHEMA, s=s, digest="")
    bodies = re.findall(r"(?s)FUNCTION citadelle\.(\w+)\([^;]*?\nAS \$\$(.*?)\$\$", text)
    digests = {name: hashlib.sha256(body.encode()).hexdigest() for name, body in bodies}
    path = "search_path=pg_catalog, pg_temp"
    return {
        LOOKUP: f"{digests['pgbouncer_lookup']} t {path}",
        END_SESSIONS: f"{digests['end_lost_sessions']} t {path}",
        LOGIN_TRIGGER: f"{digests['spare_patroni']} f {path}",
        "EVENT TRIGGER citadelle_patroni": "O",
        **dict.fromkeys((ACCESS_VIEW, "TABLE citadelle.declared", "TABLE citadelle.revoked"), YES),
        "EXTENSION pg_stat_statements": YES,
    }
