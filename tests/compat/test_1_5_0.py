"""Test the upgrade from 1.5.0: connection strings, monitoring, absent nodes and masks."""

import json
import subprocess
import time
from types import SimpleNamespace

import pytest

from citadelle.base.waiting import wait_until
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.model.cluster import Cluster
from tests.compat import _strings
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
from tests.compat._dumps import loaded_rows, masked_dump
from tests.compat._former import assert_release_is_refused
from tests.jobs import ELSEWHERE, Jobs
from tests.operator import change_env

RELEASE = "17ec02d1"
FILE = """
databases:
  DPI-Prod: {owner: dpi}
"""
WRITE_PEOPLE = """
CREATE TABLE personnes (id int PRIMARY KEY, naissance date);
INSERT INTO personnes SELECT n, date '1950-01-01' + n FROM generate_series(1, 2000) AS n
"""
READ_PEOPLE = "SELECT count(*), md5(string_agg(p::text, ',' ORDER BY id)) FROM personnes AS p"
WRITE_STAYS = """
CREATE TABLE sejours (personne int REFERENCES personnes, entree date);
INSERT INTO sejours SELECT id, naissance + 100 FROM personnes
"""
READ_STAYS = """
SELECT count(*), string_agg(DISTINCT (entree - naissance)::text, ',')
FROM personnes JOIN sejours ON personne = id
"""
REFUSAL_GROUPS = "SELECT rolname FROM pg_roles WHERE rolname ~ 'refuses_par'"

pytestmark = pytest.mark.disruptive


def accepted_mask(checkout, *options):
    """Add the new columns to the site's mask, accept what is proposed, and return its text."""
    file = checkout.home.path / "dpi.masque.yml"
    checkout.invoke("db.mask", "DPI-Prod", f"--to={file}", *options)
    checkout.invoke("db.mask", "DPI-Prod", f"--to={file}", "--accept=*")
    return file.read_text()


def restrict_without_the_primary(release, jobs):
    """Freeze the primary, restrict an account after the failover, then let the node return.

    Return the failover as the release reports it.
    """
    container = jobs.cluster.topology.container("pg1")
    subprocess.run(["docker", "pause", container], check=True)
    try:
        jobs.absent = ("pg1",)
        jobs.wait_members()
        jobs.declare_roles(moved={"networks": [ELSEWHERE]})
        release.invoke("up")
        status = json.loads(release.invoke("status", "--json", code=1))
    finally:
        subprocess.run(["docker", "unpause", container], check=True)
    jobs.absent = ()
    jobs.wait_members()
    return status["last_failover"]


@pytest.fixture(scope="module")
def described(described):
    described.home.databases.write_text(FILE)
    change_env(described.home, REMOTE_REPLICATION="secours")
    return described


@pytest.fixture(scope="module")
def before(old, new, reader, tmp_path_factory):
    """Upgrade while one node has yet to receive a restriction, and return what was stored."""
    home = old.home
    found = SimpleNamespace(jobs=Jobs(home), owner=account(old, "dpi"))
    for name in ("moved", "open"):
        found.jobs.take_password(name, old.invoke("db.add", name))
    sql(home, WRITE_PEOPLE, **found.owner)
    sql(home, WRITE)
    old.invoke("backup")
    found.people = sql(home, READ_PEOPLE, **found.owner)
    found.rows, found.moment = sql(home, READ), now(home)
    found.mask = accepted_mask(old, "--persons=personnes")
    found.dump = masked_dump(old, reader, found.mask, "avant")
    found.failover = restrict_without_the_primary(old, found.jobs)
    found.groups = found.jobs.values(REFUSAL_GROUPS)
    found.secrets = secrets(home)
    application = tmp_path_factory.mktemp("application")
    found.strings = _strings.given(old, application, forms=("url", "one_host"))
    found.last_scrape = time.time()
    found.said = new.invoke("certs", "up")
    return found


def test_no_outage_and_nothing_left(new, before):
    plan = json.loads(new.invoke("plan", "--json"))

    assert "Coupure du service" not in before.said
    assert (plan["actions"], plan["drift"]) == ([], [])
    assert before.secrets.items() <= secrets(new.home).items()
    assert json.loads(new.invoke("status", "--json"))["healthy"]


def test_replication_mode_and_delay_for_a_silent_machine_are_kept(new, before):
    patroni = Patroni(Cluster.load(new.home))

    assert patroni.configuration(patroni.require_leader())["silent_machine_seconds"] == 8
    assert patroni.state("pg3")["tags"].get("sync_priority")


def test_node_that_was_absent_receives_the_restriction(before):
    assert before.groups == {"citadelle_refuses_par_pg1"}
    assert before.jobs.values(REFUSAL_GROUPS) == {""}
    assert before.jobs.ways_in("moved") == set()
    assert {"haproxy1 rw", "haproxy1 ro", "pgbouncer1 pooled"} <= before.jobs.ways_in("open")


def test_last_failover_is_still_reported(new, before):
    assert before.failover["node"] == "pg2"
    assert json.loads(new.invoke("status", "--json"))["last_failover"] == before.failover


def test_single_monitoring_node_keeps_its_history_and_reads_every_source(new, before):
    cluster = Cluster.load(new.home)
    prometheus = Prometheus(cluster)

    def silent():
        sources = prometheus.query("up")
        down = [source["instance"] for source in sources if not source["value"]]
        return " ".join(down) or None

    assert list(cluster.topology.watch) == ["watch1"]
    wait_until(silent, "Sources", 120)
    earlier = prometheus.query(f"last_over_time(up[10m] @ {before.last_scrape:.0f})")
    assert {row["job"] for row in earlier} == {row["job"] for row in prometheus.query("up")}
    assert earlier


@pytest.mark.parametrize("tasks", [(), ("switchover",)], ids=["upgraded", "switched"])
def test_former_connection_strings_still_work(new, before, tasks):
    if tasks:
        new.invoke(*tasks)
    _strings.assert_urls_read(before.strings, before.owner, READ_PEOPLE, before.people)
    _strings.assert_services_read(before.strings, new.home, READ, before.rows)


def test_backup_from_before_the_failover_still_restores(new, before):
    assert restore_table(new, before.moment) == before.rows


def test_masked_dump_loads_and_the_next_has_the_same_pseudonyms(new, before, reader):
    count, checksum = loaded_rows(new, reader, before.dump, "avant", READ_PEOPLE)

    assert count == before.people[0]
    assert checksum != before.people[1]
    later = masked_dump(new, reader, before.mask, "apres")
    assert loaded_rows(new, reader, later, "apres", READ_PEOPLE) == (count, checksum)


def test_mask_still_names_its_table_of_persons(new, before, reader):
    """The dates of a new table follow their person, without `--persons`."""
    sql(new.home, WRITE_STAYS, **before.owner)

    dump = masked_dump(new, reader, accepted_mask(new), "sejours")

    assert loaded_rows(new, reader, dump, "sejours", READ_STAYS) == (before.people[0], "100")


def test_release_refuses_the_upgraded_cluster(old, before):
    assert_release_is_refused(old)
