"""Read this node's settings, and connect to PostgreSQL and Patroni."""

from __future__ import annotations

import base64
import http.client
import json
import os
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

import psycopg
import yaml
from failover.others import tls
from psycopg.conninfo import make_conninfo
from psycopg.rows import DictRow, dict_row

from citadelle.shared import data_paths
from citadelle.shared.wal import TRIAL_COPY, WAL_GONE

CONFIGURATION = Path("/etc/citadelle/patroni.yml")
PGDATA = Path(data_paths.PGDATA)
Connection = psycopg.Connection[DictRow]
# By this name docker/extension/probe.c leaves the login out of the log.
NAME = "citadelle-monitor"
OPTIONS = (
    "-c search_path=pg_catalog -c synchronous_commit=local -c event_triggers=off"
    " -c log_disconnections=off -c pgaudit.log=ddl,role"
)
ANSWER_SECONDS = 10
READ_FILES = r"""
WITH RECURSIVE files (path, folder) AS (
    SELECT '.', true
    UNION ALL
    SELECT entry, (pg_stat_file(entry, true)).isdir
    FROM (SELECT path || '/' || pg_ls_dir(path, true, false) AS entry FROM files WHERE folder) AS e
    WHERE %s OR entry !~ '^\./base/\d+/\d')
SELECT count(pg_read_binary_file(path, 0, 0, true)) FROM files WHERE NOT folder
"""


class Node:
    """The node as patroni.yml describes it now; `invoke rotate` changes its passwords."""

    def __init__(self) -> None:
        self.settings = yaml.safe_load(CONFIGURATION.read_text(encoding="utf-8"))
        self.name: str = self.settings["name"]
        self.prefix = f"{self.settings['namespace']}{self.settings['scope']}/"
        postgresql, ctl = self.settings["postgresql"], self.settings["ctl"]
        self.archives: bool = postgresql["parameters"]["archive_mode"] != "off"
        self._port = postgresql["listen"].rpartition(":")[2]
        self._accounts = postgresql["authentication"]
        self._files = ctl["cacert"], ctl["certfile"], ctl["keyfile"]

    def connect(self, seconds: int = ANSWER_SECONDS, database: str = "postgres") -> Connection:
        """Log in to the local PostgreSQL."""
        return Connection.connect(
            host="/run/postgresql",
            port=self._port,
            user=self._accounts["superuser"]["username"],
            dbname=database,
            application_name=NAME,
            options=OPTIONS,
            connect_timeout=seconds,
            autocommit=True,
            row_factory=dict_row,
        )

    def remote(self, primary: str, role: str, **options: Any) -> Connection:  # noqa: ANN401  # libpq's
        """Log in to the primary as Patroni does for a ``replication`` or a ``rewind``."""
        account = dict(self._accounts[role])
        return Connection.connect(
            host=primary,
            port=self._port,
            user=account.pop("username"),
            client_encoding="utf8",
            connect_timeout=ANSWER_SECONDS,
            tcp_user_timeout=1000 * ANSWER_SECONDS,
            autocommit=True,
            row_factory=dict_row,
            **account,
            **options,
        )

    def identify(self, primary: str) -> DictRow:
        """Return the primary's IDENTIFY_SYSTEM and ``history``, over a replication connection."""
        with self.remote(primary, "replication", replication="true") as connection:
            found = connection.execute("IDENTIFY_SYSTEM").fetchall()[0] | {"history": ""}
            if (timeline := int(found["timeline"])) > 1:
                file = connection.execute(f"TIMELINE_HISTORY {timeline}".encode()).fetchall()[0]
                found["history"] = file["content"]
        return found

    def unreadable(self, primary: str, *, relations: bool) -> str:
        """Return the primary's error for a file that would end a copy or a rewind halfway."""
        with self.remote(primary, "rewind", dbname="postgres") as connection:
            try:
                connection.execute("SET statement_timeout = 0; SET jit = off")
                connection.execute(READ_FILES, [relations])
            except psycopg.errors.InsufficientPrivilege as error:
                return str(error.diag.message_primary)
        return ""

    def base_backup_error(self, primary: str) -> str:
        """Run a base backup that is discarded, checksums verified; return its error."""
        account = dict(self._accounts["replication"])
        account |= {"user": account.pop("username"), "host": primary, "port": self._port}
        environment = os.environ | {"PGPASSWORD": account.pop("password")}
        conninfo = make_conninfo(connect_timeout=ANSWER_SECONDS, keepalives_idle=60, **account)
        argv = [*TRIAL_COPY, f"--dbname={conninfo}"]
        done = subprocess.run(
            argv, env=environment, capture_output=True, text=True, errors="replace", check=False
        )
        if not done.returncode or WAL_GONE.match(done.stderr):
            return ""
        return " ".join(done.stderr.split())[-200:] or f"code {done.returncode}"

    def ask(
        self, host: str, path: str, order: dict[str, Any] | None = None, method: str = "POST"
    ) -> int:
        """Return the HTTP status of a GET to Patroni, or of a request that sends ``order``."""
        rest = self.settings["restapi"]
        port = int(rest["listen"].rpartition(":")[2])
        context = tls(*self._files)
        connection = http.client.HTTPSConnection(
            host, port, timeout=ANSWER_SECONDS, context=context
        )
        with closing(connection):
            if order is None:
                connection.request("GET", path)
            else:
                login = "{username}:{password}".format(**rest["authentication"]).encode()
                headers = {"Authorization": f"Basic {base64.b64encode(login).decode()}"}
                connection.request(method, path, json.dumps(order), headers)
            return connection.getresponse().status


def wake_patroni() -> None:
    """Make Patroni run its HA loop now, as it does after any PATCH, even without a change."""
    Node().ask("localhost", "/config", {"no_such_key": None}, "PATCH")


def control_data() -> dict[str, str]:
    """Return what pg_controldata says; nothing when the file is absent or damaged."""
    argv = ["pg_controldata", str(PGDATA)]
    done = subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False)
    rows = (line.partition(":") for line in done.stdout.splitlines())
    return {} if done.stderr else {name: value.strip() for name, _, value in rows}
