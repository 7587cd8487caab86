"""Test the upgrade from c34f391: no machines.yml, backups or monitoring, and other networks."""

import json
import shutil
from types import SimpleNamespace

import pytest

from citadelle.clients.oneoff.confined import owned
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests.compat._data import READ, WRITE, now, restore_table, secrets, sql
from tests.compat._releases import COMMITS
from tests.compat.conftest import PURPOSE
from tests.operator import started

RELEASE = COMMITS["format-1"]

pytestmark = pytest.mark.disruptive


@pytest.fixture(scope="module")
def before(old):
    """Write rows with the release, after a switchover."""
    old.invoke("switchover")
    sql(old.home, WRITE)
    return SimpleNamespace(rows=sql(old.home, READ), secrets=secrets(old.home))


def test_down_stops_it_and_the_release_starts_it_again(old, new, before):
    """`down` converts the folder alone, and the release still runs from its former files."""
    assert '"leader": "pg' in new.invoke("status", "--json", code=1)
    # This file is missing when build/ was restored from a copy of the certificates.
    new.home.compose_env.unlink()
    new.invoke("down")
    cluster = Cluster.load(new.home)
    left = owned(cluster, "container") + owned(cluster, "network")
    new.home.machines.unlink()
    shutil.copy(new.home.former_formats / "avant-10/.env", new.home.env_file)
    old.invoke("up")

    assert left == []
    assert sql(old.home, READ) == before.rows


@pytest.fixture(scope="module")
def upgraded(new, before):
    """Upgrade the running cluster; the first `up` is killed once it has stopped the cluster."""
    # The default port of the monitoring page may be that of the user's own cluster.
    port = sandbox.overrides(PURPOSE)["WATCH_PUBLISHED_PORTS"]
    with new.home.env_file.open("a") as file:
        file.write(f"WATCH_PUBLISHED_PORTS={port}\n")
    new.invoke("certs")
    said = SimpleNamespace(plan=new.invoke("plan", "--json"))
    said.switchover = new.invoke("switchover", code=2)
    with started(new.home, "up") as up:
        up.until("✔ Arrêt du cluster")
    said.first, said.second = up.said, new.invoke("up")
    return said


def test_one_outage_is_planned_and_announced_first(upgraded):
    outages = [action for action in json.loads(upgraded.plan)["actions"] if action["outage"]]

    assert [action["kind"] for action in outages] == ["replace_all"]
    assert outages[0]["changes"][0]["old"] == "antérieure à 1.6.0"
    assert upgraded.first.index("Coupure du service") < upgraded.first.index("Arrêt du cluster")
    assert "Arrêt du cluster" not in upgraded.second


def test_other_changes_wait_for_the_upgrade(upgraded):
    assert "date d'avant la version 1.6.0" in upgraded.switchover


@pytest.mark.parametrize("service", ["rw", "ro", "pooled"])
def test_rows_are_there(new, before, upgraded, service):
    """The passwords are unchanged too."""
    assert sql(new.home, READ, service) == before.rows
    assert before.secrets.items() < secrets(new.home).items()


def test_it_has_backups_now(new, before, upgraded):
    """The release wrote its data with permissions that kept the backup agent out."""
    assert restore_table(new, now(new.home)) == before.rows


def test_nothing_is_left_to_do(new, upgraded):
    """A second `up` causes no outage, and no restart is pending."""
    assert "Coupure" not in new.invoke("certs", "up")
    new.invoke("switchover", "status")
