"""Test that a stalled load and a stalled dump lock nobody out, and leave nothing partial."""

import signal
from contextlib import contextmanager

import pyrage
import pytest

from citadelle.base.waiting import wait_until
from tests.operator import started

pytestmark = [pytest.mark.disruptive, pytest.mark.lengthy]

# The load waits in a transaction until the role `pendant` exists.
SCRIPT = """
CREATE TABLE lignes AS SELECT generate_series(1, 1000) AS n;
DO $$ BEGIN
  WHILE NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname = 'pendant') LOOP
    PERFORM pg_catalog.pg_sleep(1);
  END LOOP;
END $$;
"""
STALLED = (
    "SELECT 1 FROM pg_stat_activity WHERE usename = 'citadelle_load' AND wait_event = 'PgSleep';"
)


@contextmanager
def stalled_load(site, path):
    with started(site.home, "db.load", str(path), "--script", "--base=longue") as load:
        wait_until(lambda: None if site.sql(STALLED) else "pas commencé", "Chargement", 120)
        yield load


def test_operations_run_during_a_dump_and_a_load(site, tmp_path):
    script, file = tmp_path / "longue.sql", tmp_path / "app.dump.age"
    script.write_text(SCRIPT)
    key, app = pyrage.x25519.Identity.generate().to_public(), site.cluster.settings.app_database
    command = ("db.dump", app, f"--recipient={key}", f"--to={file}")
    with started(site.home, *command) as dump:
        dump.until("WAL rejoué")
        dump.process.send_signal(signal.SIGSTOP)

        with stalled_load(site, script) as load:
            assert "« invoke db.load »" in site.task("db.add", "longue", code=2)
            site.task("backup", "restore.drop", "restart", "pgbouncer2", "switchover")
            assert load.end() == 2
        assert not site.sql("SELECT 1 FROM pg_database WHERE datname = 'longue';")

        with stalled_load(site, script) as load:
            site.apply("databases:\n  pendant: {}\n")
            assert load.end() == 0
        assert site.sql("SELECT count(*) FROM public.lignes;", "longue") == "1000"
        assert "pendant" in site.home.databases.read_text()
        assert "Rien à faire" in site.task("plan")

        dump.process.send_signal(signal.SIGCONT)
        if code := dump.end():  # one of its timeouts may have passed while it was suspended
            assert code == 2
            assert not [*tmp_path.glob("app.*")]
            site.task(*command)
    assert file.read_bytes().startswith(b"age-encryption.org/")
