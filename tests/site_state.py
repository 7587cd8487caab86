"""Make a running cluster look like a site in service, and record what tests must not change."""

from __future__ import annotations

import difflib
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

import psycopg
import yaml

from citadelle.base import files
from citadelle.base.workspace import Home
from citadelle.clients import connect, engine
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from tests.operator import invoke

SERVICES = ("rw", "ro", "pooled", "pooled_ro", "pooled_session")
# Besides a site's own names, these are names that a test or an example might take.
SCHEMAS = ("clinic", "citadelle", "doctor_test", "dump_of_a_test")
TABLES = ("patients", "t", "unicode", "bills_of_a_test", "probe_of_the_trail", "pgbench_accounts")
ROWS = "SELECT n AS dose, md5(n::text) AS name FROM generate_series(1, 100) AS n"
# No column uses vector, so that nothing would stop a DROP EXTENSION.
APPLICATION = """
CREATE EXTENSION IF NOT EXISTS hstore SCHEMA public;
CREATE EXTENSION IF NOT EXISTS pg_trgm SCHEMA public;
ALTER ROLE CURRENT_USER SET lock_timeout = '7s';
ALTER ROLE CURRENT_USER SET statement_timeout = '5min';
"""
DATABASE_SETTINGS = {"work_mem": "7MB", "search_path": "public, clinic"}
DUMP_SECONDS = 600

Sessions = dict[str, psycopg.Connection]


def seed(cluster: Cluster) -> None:
    """Add rows, extensions and settings. This rewrites databases.yml, and runs `up`."""
    s = cluster.settings
    schemas = (*SCHEMAS, s.app_user)
    tables = [*(f"public.{name}" for name in TABLES), *(f'"{name}".t' for name in schemas)]
    with connect.connection(cluster, "pooled_session") as session:
        for schema in schemas:
            session.execute(f'CREATE SCHEMA IF NOT EXISTS "{schema}"')
        for table in tables:
            session.execute(f"CREATE TABLE IF NOT EXISTS {table} AS {ROWS}")
        session.execute(APPLICATION)
    _declare_settings(cluster.home, s.app_database)
    for task in (["up"], ["db.extension", "vector", "--base", s.app_database]):
        done = invoke(cluster.home, *task)
        assert done.returncode == 0, done.stdout + done.stderr


def _declare_settings(home: Home, database: str) -> None:
    """Use databases.yml, because the audit reports a database's settings made by hand."""
    text = home.databases.read_text(encoding="utf-8") if home.databases.exists() else ""
    catalog = yaml.safe_load(text) or {}
    databases = catalog.get("databases") or {}
    entry = databases.get(database) or {}
    entry["settings"] = DATABASE_SETTINGS | (entry.get("settings") or {})
    catalog["databases"] = databases | {database: entry}
    home.databases.write_text(yaml.safe_dump(catalog, sort_keys=False), encoding="utf-8")


def snapshot(cluster: Cluster) -> list[str]:
    """Return the lines of pg_dumpall, then the mode and digest of each of the site's files."""
    s = cluster.settings
    primary = cluster.topology.container(Patroni(cluster).require_leader())
    login = ("--host=/run/postgresql", f"--port={s.pg_port}", f"--username={s.postgres_user}")
    dump = engine.execute(primary, "pg_dumpall", *login, seconds=DUMP_SECONDS).splitlines()
    # These two commands of psql have a new random key in each dump.
    stable = [line for line in dump if not line.startswith(("\\restrict ", "\\unrestrict "))]
    return stable + _file_digests(cluster.home)


def _file_digests(home: Home) -> list[str]:
    """Leave out the other folders, which in a checkout hold sources, caches and sandboxes."""
    paths = [*home.path.glob("*"), *home.build.glob("*"), home.signing_key]
    for folder in (home.pki, home.mirror, home.secret_settings, home.packages):
        paths += folder.rglob("*")
    return [
        f"{path.relative_to(home.path)} {path.stat().st_mode:o} {files.digest(path, 'sha256')}"
        for path in sorted(paths)
        if path.is_file() and path.suffix != ".lock"
    ]


def differences(before: list[str], after: list[str]) -> list[str]:
    """Return the unified diff of two snapshots, which is empty if they are the same."""
    return list(difflib.unified_diff(before, after, "before", "after", n=0, lineterm=""))


@contextmanager
def open_sessions(cluster: Cluster) -> Iterator[Sessions]:
    """Keep a session open through each entry of each load balancer and pooler."""
    sessions = {}
    with ExitStack() as stack:
        for service in SERVICES:
            published = service.partition("_")[0]
            for point in (one for one in cluster.topology.endpoints if one.service == published):
                place = {"host": point.host, "port": point.port}
                parameters = connect.parameters(cluster, service) | place
                session = psycopg.connect(**parameters, autocommit=True)
                stack.enter_context(closing(session)).execute("SELECT 1")
                sessions[f"{service}@{point.node}"] = session
        yield sessions


def lost(sessions: Sessions) -> dict[str, str]:
    """Return the error of each session that no longer answers."""
    errors = {}
    for name, session in sessions.items():
        try:
            session.execute("SELECT 1")
        except psycopg.Error as error:
            errors[name] = str(error)
    return errors
