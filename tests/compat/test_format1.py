"""Test the upgrade from c34f391: no machines.yml, backups or monitoring, and other networks."""

from types import SimpleNamespace

import pytest

from citadelle.clients.oneoff.confined import owned
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests.compat._data import READ, WRITE, now, restore_table, secrets, sql
from tests.compat.conftest import PURPOSE

RELEASE = "c34f391"

pytestmark = pytest.mark.disruptive


@pytest.fixture(scope="module")
def before(old):
    """Rows, on a primary that is no longer the first."""
    old.invoke("switchover")
    sql(old.home, WRITE)
    return SimpleNamespace(rows=sql(old.home, READ), secrets=secrets(old.home))


def test_down_stops_it_and_the_release_starts_it_again(old, new, before):
    """Looking at it or stopping it migrates nothing."""
    assert '"leader": "pg' in new.invoke("status", "--json", code=1)
    # As when build/ came back from a copy of its certificates.
    new.home.compose_env.unlink()
    new.invoke("down")
    cluster = Cluster.load(new.home)
    left = owned(cluster, "container") + owned(cluster, "network")
    old.invoke("up")

    assert left == []
    assert sql(old.home, READ) == before.rows


@pytest.fixture(scope="module")
def upgraded(new, before):
    """What `invoke certs up` said to the running cluster."""
    # The default port of the monitoring page may be that of the user's own cluster.
    port = sandbox.overrides(PURPOSE)["WATCH_PUBLISHED_PORTS"]
    with new.home.env_file.open("a") as file:
        file.write(f"WATCH_PUBLISHED_PORTS={port}\n")
    return new.invoke("certs", "up")


def test_outage_is_announced_first(upgraded):
    """Before anything stops."""
    assert upgraded.index("Coupure du service") < upgraded.index("Arrêt du cluster")


@pytest.mark.parametrize("service", ["rw", "ro", "pooled"])
def test_rows_are_there(new, before, upgraded, service):
    """With the same passwords."""
    assert sql(new.home, READ, service) == before.rows
    assert before.secrets.items() < secrets(new.home).items()


def test_it_has_backups_now(new, before, upgraded):
    """Of data that the backup agent had no right to read."""
    assert restore_table(new, now(new.home)) == before.rows


def test_nothing_is_left_to_do(new, upgraded):
    """No second outage, no pending restart."""
    assert "Coupure" not in new.invoke("certs", "up")
    new.invoke("switchover", "status")
