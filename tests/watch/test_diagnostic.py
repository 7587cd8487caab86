"""Test that a blocked session shows on the live page and in `invoke top`, then in the report."""

from __future__ import annotations

import os
import pty
import re
import select
import subprocess
import sys
import termios
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psycopg
import pytest

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT
from citadelle.clients import connect, postgres
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from tests import operator
from tests.watch import _browser

pytestmark = pytest.mark.disposable(reason="They end the first blocking session listed.")

INVOKE = (sys.executable, "-m", "invoke")
# This runs a task with another folder of reports, since all clusters share the operator's.
WITH_REPORTS = """
import pathlib, runpy, sys
from citadelle.base import pages
pages.REPORTS = pathlib.Path(sys.argv.pop(1))
runpy.run_module("invoke", run_name="__main__")
"""
# This allows two rounds of the least frequent scrape.
ROUNDS_SECONDS = 130
SCREEN_SECONDS = 60
# The second session to run this waits for the first, and neither commits.
LOCK = "BEGIN; CREATE TABLE attente_du_diagnostic ()"
ODD = "<b>x</b> DPI-Prod"
DOWN = b"\x1b[B"


def invoke(*arguments: str) -> str:
    """Run a task without a terminal; return all that it said."""
    done = subprocess.run(
        [*INVOKE, *arguments], cwd=ROOT, input="", capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout + done.stderr


@contextmanager
def blocked(cluster: Cluster, leader: str) -> Iterator[tuple[int, psycopg.Connection[Any]]]:
    """Have one session wait for another; yield the blocker's pid and the one that waits."""
    waiter = connect.connection(cluster, "pooled_session")
    holder = connect.connection(cluster, "pooled_session")
    waits = "SELECT count(*) FROM pg_locks WHERE NOT granted;"
    try:
        holder.execute(LOCK)
        [(pid,)] = holder.execute("SELECT pg_backend_pid()").fetchall()
        # This escape sequence would clear the screen.
        holder.execute("SELECT 'bloqueur\x1b[2J'")
        waiter.pgconn.send_query(LOCK.encode())
        wait_until(
            lambda: None if int(postgres.run_sql(cluster.topology, leader, waits)) else "aucune",
            "Attente de verrou",
            SCREEN_SECONDS,
        )
        yield pid, waiter
    finally:
        holder.close()
        waiter.close()


def test_listing_names_the_blocker(cluster: Cluster, leader: str) -> None:
    """`top` prints a listing when it has no terminal."""
    with blocked(cluster, leader) as (pid, _):
        assert f"bloquée par {pid}\n    {LOCK}" in invoke("top")


def test_top_ends_the_blocker(cluster: Cluster, leader: str) -> None:
    """The test types the keys of docs/supervision.md. Polling stays out of the audit trail."""
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (40, 250))
    argv = [*INVOKE, "top", "--base", cluster.settings.app_database]

    def shown(text: str) -> bytes:
        screen = b""
        while text.encode() not in screen:
            assert select.select([ours], [], [], SCREEN_SECONDS)[0], screen[-2000:]
            screen += os.read(ours, 1 << 16)
            assert len(screen) < 1 << 19, screen[-2000:]
        return screen

    with blocked(cluster, leader) as (pid, waiter):
        top = subprocess.Popen(argv, cwd=ROOT, stdin=theirs, stdout=theirs, stderr=theirs)
        try:
            shown("RUNNING QUERIES")
            os.write(ours, b"3")
            shown("BLOCKING QUERIES")
            shown("bloqueur\N{REPLACEMENT CHARACTER}[2J")
            os.write(ours, DOWN + b"K")
            shown(f"process {pid}")
            os.write(ours, b"y")
            assert select.select([waiter], [], [], SCREEN_SECONDS)[0], "toujours bloquée"
            os.write(ours, b"q")
            assert top.wait(SCREEN_SECONDS) == 0
        finally:
            top.terminate()
            os.close(ours)
            os.close(theirs)
            top.wait()

    reads = operator.invoke(cluster.home, "trace", "--since", "1h", "--kind", "lecture")
    assert reads.returncode in (0, 1), reads.stderr
    assert " pg_activity : " not in reads.stdout


def test_report_has_the_slow_query(cluster: Cluster, leader: str, tmp_path: Path) -> None:
    """The query is escaped, the file is private, and the page fetches nothing."""
    sql = "SET pgaudit.log = none; SET log_min_duration_statement = 50;\n"
    postgres.run_sql(cluster.topology, leader, sql + "SELECT pg_sleep(0.1), '<b>lente</b>';")
    argv = [sys.executable, "-c", WITH_REPORTS, str(tmp_path), "pgbadger", "--since", "1h"]
    subprocess.run(argv, cwd=ROOT, input=b"", check=True)
    path = tmp_path / "pgbadger.html"
    page = path.read_text(encoding="utf-8")

    assert "&lt;b&gt;lente" in page
    assert "<b>lente" not in page
    assert not re.search(r"<(?:script|link|img)\b[^>]* (?:src|href)=\"(?:https?:)?//", page)
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
@pytest.mark.skipif(not _browser.installed(), reason="apt install chromium")
def test_page_shows_every_database(
    cluster: Cluster, leader: str, prometheus: Prometheus, tmp_path: Path
) -> None:
    """A new database appears whatever its name, and the one with a lock wait comes first."""
    app = cluster.settings.app_database
    measured = (
        f'citadelle_database_lock_waits{{datname="{app}"}} > 0 '
        f'and on () pg_database_size_bytes{{datname="{ODD}"}}'
    )
    postgres.run_sql(cluster.topology, leader, f'CREATE DATABASE "{ODD}";')
    try:
        with blocked(cluster, leader), _browser.browser(prometheus) as browser:
            wait_until(
                lambda: None if prometheus.query(measured) else "absentes", app, ROUNDS_SECONDS
            )
            content, console = browser.open(tmp_path)
    finally:
        postgres.run_sql(cluster.topology, leader, f'DROP DATABASE "{ODD}" WITH (FORCE);')
    first, *others = re.findall(r"<bdi>(.*?)</bdi>(.*?)</tr>", content)

    assert first[0] == app
    assert first[1].endswith('<td class="attente">1</td>')
    assert "&lt;b&gt;x&lt;/b&gt; DPI-Prod" in dict(others)
    assert console == ""
