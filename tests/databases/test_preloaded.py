"""Test adding pg_cron, pg_partman and TimescaleDB to a running cluster, for the owner's use."""

import json

import pytest

from citadelle.audit.controls import parameters, roles
from citadelle.audit.reads import fresh
from citadelle.base.waiting import wait_until
from tests.operator import change_env

FILE = "databases:\n  mesures: {extensions: [pg_cron, pg_partman, timescaledb]}\n"
SECONDS = 90


@pytest.fixture(scope="module")
def owner(site):
    """Install the extensions, and yield a function that runs SQL as the owner."""
    change_env(site.home, PG_EXTENSIONS="cron,partman,timescaledb")
    try:
        site.apply(FILE)
        yield lambda text: site.run("mesures", "mesures", text, "pooled")
        site.sql("DROP EXTENSION pg_cron, timescaledb CASCADE;", "mesures")
    finally:
        change_env(site.home, PG_EXTENSIONS="")


def test_hypertable(owner):
    owner("CREATE TABLE pouls (at timestamptz NOT NULL)")
    owner("SELECT create_hypertable('pouls', by_range('at', interval '1 day'))")
    owner("INSERT INTO pouls SELECT now() - n * interval '1 day' FROM generate_series(1, 5) n")

    assert owner("SELECT count(*) FROM show_chunks('pouls')") == [(5,)]


def test_a_clone_has_the_hypertable_and_says_that_it_lacks_pg_cron(site, owner):
    """TimescaleDB manages the clone's chunks: it creates new ones and drops the old ones."""
    said = site.task("db.clone", "mesures", "copie")

    def clone(text):
        return site.run("copie", "copie", text)

    assert "pg_cron et ses tâches" in said
    assert " : 2 différences" in said
    assert clone("TABLE pouls ORDER BY at") == owner("TABLE pouls ORDER BY at")
    clone("INSERT INTO pouls VALUES (now() + interval '9 days')")
    assert clone("SELECT count(*) FROM drop_chunks('pouls', now() + interval '99 days')") == [(6,)]
    site.task("db.drop", "copie", "--yes")


def test_package_in_use_is_not_removed(site, owner):
    """Without its library, the hypertable could not be read."""
    before = site.home.env_file.read_bytes()
    change_env(site.home, PG_EXTENSIONS="")
    site.write("databases: {mesures: {}}")
    try:
        assert "(extension timescaledb, base mesures)" in site.task("up", code=2)
    finally:
        site.home.env_file.write_bytes(before)
        site.write(FILE)

    assert json.loads(site.task("plan", "--json"))["actions"] == []
    assert owner("SELECT count(*) FROM show_chunks('pouls')") == [(5,)]


def test_job_makes_partitions_on_the_next_primary_too(site, owner):
    """pg_cron calls pg_partman, as docs/bases.md advises."""
    owner("CREATE TABLE actes (n int NOT NULL) PARTITION BY RANGE (n)")
    owner("SELECT create_parent('public.actes', 'n', '10')")
    owner("SELECT cron.schedule('partitions', '2 seconds', 'CALL run_maintenance_proc()')")

    def extends(row):
        """Insert a row, and wait until four partitions exist ahead of it."""
        owner(f"INSERT INTO actes VALUES ({row})")  # noqa: S608  # a number
        made = f"SELECT to_regclass('actes_p{row + 40}')"
        runs = "SELECT status, return_message FROM cron.job_run_details ORDER BY runid DESC LIMIT 2"
        wait_until(lambda: None if owner(made)[0][0] else str(owner(runs)), "Partition", SECONDS)

    extends(40)
    site.task("switchover")
    extends(80)


def test_restored_database_has_its_chunks_and_runs_its_jobs(site, owner):
    owner("CREATE TABLE passages (at timestamptz)")
    owner("SELECT cron.schedule('passages', '2 seconds', 'INSERT INTO passages VALUES (now())')")
    site.task("backup")
    queries = (
        "TABLE pouls ORDER BY at",
        "SELECT show_chunks('pouls')::text ORDER BY 1",
        "SELECT parent_table, partition_interval FROM part_config",
        "SELECT jobname, schedule, command, username, active FROM cron.job ORDER BY 1",
    )
    before, moment = [*map(owner, queries)], site.sql("SELECT clock_timestamp();")
    owner("TRUNCATE pouls; SELECT cron.unschedule('passages')")

    said = site.task("restore", "--base=mesures", f"--to={moment}", "--yes")
    kept = site.sql("SELECT datname FROM pg_database WHERE datname ~ '^mesures_avant_';")
    site.task("db.drop", kept, "--yes")

    assert " : 0 différence" in said
    assert [*map(owner, queries)] == before
    owner("TRUNCATE passages; INSERT INTO pouls VALUES (now() + interval '9 days')")
    assert owner("SELECT count(*) FROM show_chunks('pouls')") == [(6,)]
    wait_until(lambda: None if owner("TABLE passages") else "aucun", "Tâche", SECONDS)


@pytest.mark.usefixtures("owner")
def test_audit_accepts_them(site):
    """Only the controls on roles and parameters are run."""
    cluster, controls = fresh(site.cluster), (*roles.CONTROLS, *parameters.CONTROLS)

    assert [found for one in controls if not (found := one.check(cluster)).ok] == []
