"""Test the upgrade from 1.6.0: two monitoring nodes, a silence, backups' ages, libpq's URIs."""

import json
import time
from types import SimpleNamespace

import pytest
import yaml

from citadelle.base.waiting import wait_until
from citadelle.clients import engine, pgbackrest
from citadelle.clients.prometheus import Prometheus
from citadelle.lab import sandbox
from citadelle.machines import coexistence
from citadelle.model.cluster import Cluster
from citadelle.observe import alerts
from tests.compat import _strings
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
from tests.compat._former import assert_release_is_refused
from tests.compat._releases import COMMITS
from tests.operator import change_env
from tests.resilience._clients import served

RELEASE = COMMITS["1.6.0"]
FILE = """
databases:
  DPI-Prod: {owner: dpi}
"""
MONITORS = ("watch1", "watch2")
READ_AGES = """
import json
from backup.repository import contents, retention
print(json.dumps(retention.ages(contents.state())))
"""
READ_UNSEEN = """
from backup import keeper
from backup.repository import contents
last = contents.state()["backups"][-1]
metric = 'citadelle_backup_last_timestamp_seconds{{type="{type}"}} {stop}'.format_map(last)
if metric not in keeper.MEASURES.read_text().splitlines():
    print(last["label"])
"""

pytestmark = pytest.mark.disruptive


def run_in_repository(home, program):
    jobs = pgbackrest.jobs_container(Cluster.load(home).topology)
    return engine.execute(jobs, "/usr/bin/python3", "-c", program).strip()


def counted_ages(home):
    """Return for how long the repository has kept each backup, in seconds, by label.

    The keeper starts the count again when it sees the first backups, up to one tick after them.
    """
    wait_until(lambda: run_in_repository(home, READ_UNSEEN) or None, "Sauvegarde comptée", 60)
    return json.loads(run_in_repository(home, READ_AGES))


def silences(home, node):
    """Return the end and the comment of each silence that a monitoring node has, by its id."""
    listing = alerts._amtool(Cluster.load(home), [node], "--output=json", "silence", "query")
    return {row["id"]: (row["endsAt"], row["comment"]) for row in json.loads(listing) or []}


@pytest.fixture(scope="module")
def described(described):
    home = described.home
    home.databases.write_text(FILE)
    # The other published ports come from the start of this range.
    free = filter(coexistence.port_is_free, reversed(sandbox.PUBLISHED_PORTS))
    change_env(home, WATCH_PUBLISHED_PORTS=f"{next(free)},{next(free)}")
    inventory = yaml.safe_load(home.machines.read_text())
    inventory["machines"]["laboratoire"]["nodes"]["watch2"] = {"datacenter": "dc1"}
    home.machines.write_text(yaml.safe_dump(inventory, sort_keys=False))
    return described


@pytest.fixture(scope="module")
def before(old, new, tmp_path_factory):
    """Upgrade while an alert is silenced, and return what was stored."""
    home = old.home
    found = SimpleNamespace(owner=account(old, "dpi"))
    sql(home, WRITE, **found.owner)
    sql(home, WRITE)
    old.invoke("backup")
    found.rows, found.moment = sql(home, READ), now(home)
    old.invoke("watch.silence", "EtcdLent", "--hours=8", "--why=disque à changer")
    found.silences = silences(home, "watch1")
    application = tmp_path_factory.mktemp("application")
    found.strings = _strings.given(old, application, forms=("libpq", "libpq_one_host"))
    found.secrets = secrets(home)
    found.ages = counted_ages(home)
    found.counted_at = time.monotonic()
    found.last_scrape = time.time()
    with served(Cluster.load(home)) as found.loads:
        found.said = new.invoke("certs", "up")
    return found


def test_no_outage_and_nothing_left(new, before):
    plan = json.loads(new.invoke("plan", "--json"))

    assert "Coupure du service" not in before.said
    assert (plan["actions"], plan["drift"]) == ([], [])
    assert before.secrets.items() <= secrets(new.home).items()
    assert json.loads(new.invoke("status", "--json"))["healthy"]


def test_images_are_replaced_without_an_error_for_pooled_clients(before):
    assert "Bascule par Patroni" in before.said
    assert [load.result.errors for load in before.loads] == [(), ()]


@pytest.mark.parametrize("node", MONITORS)
def test_monitoring_node_keeps_its_history_and_the_silence(new, before, node):
    prometheus = Prometheus(Cluster.load(new.home), node=node)

    def missing_silence():
        return None if silences(new.home, node) == before.silences else "pas encore"

    assert [comment for _, comment in before.silences.values()] == ["disque à changer"]
    wait_until(missing_silence, "Silence", 60)
    assert prometheus.query(f"last_over_time(up[10m] @ {before.last_scrape:.0f})")


def test_backups_keep_their_counted_age(new, before):
    """A count that started again would delay their expiry."""
    elapsed = time.monotonic() - before.counted_at
    ages = counted_ages(new.home)

    assert before.ages
    for label, age in before.ages.items():
        assert ages[label] >= age + elapsed, label


def test_connection_strings_still_work(new, before):
    _strings.assert_urls_read(before.strings, before.owner, READ, before.rows)
    _strings.assert_services_read(before.strings, new.home, READ, before.rows)


def test_monitoring_role_still_passes_through_pgbouncer(new, before):
    """It was in userlist.txt, which now has the console's own account instead."""
    s = Cluster.load(new.home).settings
    login = {"app_user": s.monitoring_user, "app_password": s.monitoring_password}

    assert sql(new.home, "SELECT current_user", **login) == (s.monitoring_user,)


def test_backup_still_restores(new, before):
    assert restore_table(new, before.moment) == before.rows


def test_release_refuses_the_upgraded_cluster(old, before):
    assert_release_is_refused(old)


def test_cluster_returns_to_an_instant_before_the_upgrade(new, before):
    """The restored data have the release's internal objects, which are brought up to date."""
    sql(new.home, "DELETE FROM patients")

    new.invoke("restore", "--to", before.moment, "--confirm", Cluster.load(new.home).name)

    assert sql(new.home, READ) == before.rows
    plan = json.loads(new.invoke("plan", "--json"))
    assert (plan["actions"], plan["drift"]) == ([], [])
