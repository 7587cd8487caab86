"""Test PG_PRELOAD on a running cluster: refusals, three libraries together, a drill, removal."""

import psycopg
import pytest

from citadelle.audit.controls import parameters
from citadelle.audit.reads import fresh
from citadelle.base import pages
from citadelle.base.progress import Steps
from citadelle.clients import postgres
from citadelle.deploy import containers
from citadelle.lab import restore_drill
from citadelle.model.cluster import Cluster
from tests.operator import change_env

pytestmark = [pytest.mark.disruptive, pytest.mark.slow, pytest.mark.lengthy]

OURS, THEIRS = "pg_stat_statements,pgaudit,announce", "auto_explain,credcheck,pg_wait_sampling"
PACKAGES = "credcheck,pg-wait-sampling"
SETTINGS = "auto_explain.log_min_duration=400ms; credcheck.password_min_length=70"
WAITS = """
CREATE EXTENSION pg_wait_sampling;
SELECT sum(count) > 0 FROM pg_wait_sampling_profile WHERE event = 'PgSleep';
DROP EXTENSION pg_wait_sampling;
"""


def loaded(cluster):
    """Return the distinct lists of libraries that the nodes run with."""
    show = "SHOW shared_preload_libraries;"
    return {postgres.run_sql(cluster.topology, node, show).strip() for node in cluster.pg}


def starts(cluster):
    """Return when each container started."""
    return {name: one.started for name, one in containers.inspected(cluster).items()}


@pytest.mark.parametrize(
    ("variables", "why"),
    [
        ({"PG_SETTINGS": "auto_explain.log_min_duration=400ms"}, "PG_PRELOAD=auto_explain"),
        ({"PG_PRELOAD": "credcheck"}, "PG_EXTENSIONS=credcheck"),
        # It is in the image, but is not a module of PostgreSQL.
        ({"PG_PRELOAD": "read_hook"}, "missing magic block"),
    ],
)
def test_refused_before_any_node_changes(site, variables, why):
    before, started = site.home.env_file.read_bytes(), starts(site.cluster)
    change_env(site.home, **variables)
    try:
        assert why in site.task("up", code=2)
    finally:
        site.home.env_file.write_bytes(before)

    assert starts(site.cluster) == started
    assert '"actions": []' in site.task("plan", "--json")


@pytest.fixture(scope="module")
def said(site):
    """Yield the output of the `up` that adds packages, libraries and settings at once."""
    before = site.home.env_file.read_bytes()
    change_env(site.home, PG_EXTENSIONS=PACKAGES, PG_PRELOAD=THEIRS, PG_SETTINGS=SETTINGS)
    try:
        yield site.apply("databases: {essais: {}}")
    finally:
        site.home.env_file.write_bytes(before)


def test_each_library_works(site, said):
    """The slow query goes through a transaction pool, whose sessions our own library resets."""
    assert f"En vigueur : shared_preload_libraries = {OURS},{THEIRS}" in said
    assert loaded(site.cluster) == {f"{OURS},{THEIRS}"}

    # The role's password was sent as a verifier, which credcheck refuses from anybody else.
    site.run("essais", "essais", "SELECT count(*) FROM pg_sleep(1) AS sieste", "pooled")
    with pytest.raises(psycopg.Error, match="password_min_length"):
        site.run("essais", "essais", "ALTER ROLE essais PASSWORD 'trop-court'")
    assert "t" in site.sql(WAITS).split()
    site.task("pgbadger", "--base", "essais")
    assert "Function Scan on pg_sleep sieste" in (pages.REPORTS / "pgbadger.html").read_text()

    cluster = fresh(site.cluster)
    found = {one.identifier: one.check(cluster) for one in parameters.CONTROLS}
    assert [one for one in found.values() if not one.ok] == []
    assert "des données vont au journal : auto_explain.log_min_duration" in found["PG-21"].seen


@pytest.mark.usefixtures("said")
def test_restore_drill_follows(site, monkeypatch):
    """The copy runs with the same libraries."""
    seen, wait = [], restore_drill.Copy.wait

    def wait_and_look(copy, *arguments):
        result = wait(copy, *arguments)
        seen.append(copy.sql("SHOW shared_preload_libraries;", "postgres").strip())
        return result

    monkeypatch.setattr(restore_drill.Copy, "wait", wait_and_look)

    assert restore_drill.run(site.cluster, Steps()).problems == []
    assert {*seen} == {f"pg_stat_statements,pgaudit,{THEIRS},announce"}


@pytest.mark.usefixtures("said")
def test_removal(site):
    """A single `up` removes the packages, the libraries and the settings."""
    change_env(site.home, PG_EXTENSIONS="", PG_PRELOAD="", PG_SETTINGS="")

    assert f"En vigueur : shared_preload_libraries = {OURS} " in site.task("up")
    assert loaded(Cluster.load(site.home)) == {OURS}
