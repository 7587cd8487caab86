"""Test the upgrade from 942d7a4, with databases.yml, a logical slot, dedicated disks, an export."""

import json
import os
from types import SimpleNamespace

import pytest

from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from citadelle.model.topology import inventory
from tests.compat._data import READ, WRITE, account, secrets, sql
from tests.probes.slots import consuming
from tests.site import _loops

RELEASE = "942d7a4"
FILE = """
databases:
  DPI-Prod:
    owner: dpi
    extensions: [pg_trgm]
    settings: {work_mem: 7MB}
    slots: {entrepot: {role: cdc, plugin: test_decoding}}
"""

pytestmark = [
    pytest.mark.disruptive,
    pytest.mark.skipif(os.geteuid() != 0, reason="monter un disque demande root"),
]


@pytest.fixture(scope="module")
def disk(new, tmp_path_factory):
    """Yield a dedicated disk, which is unmounted once the cluster is removed."""
    with _loops.disk(tmp_path_factory.mktemp("disques"), "pg", 8192) as made:
        yield made.path
        sandbox.remove(new.home)


@pytest.fixture(scope="module")
def described(described, disk):
    """Declare the database and the disks before the release's first `up`."""
    home, disks = described.home, {"disks": {"data": str(disk), "wal": str(disk)}}
    home.databases.write_text(FILE)
    home.machines.write_text(inventory.fill_example(home.machines.read_text(), {"pg1": disks}))
    return described


@pytest.fixture(scope="module")
def before(old, new, tmp_path_factory):
    """Store data with the release, then upgrade the cluster while the slot is being read."""
    home, owner, export = old.home, account(old, "dpi"), tmp_path_factory.mktemp("export")
    sql(home, WRITE)
    sql(home, "CREATE TABLE actes AS SELECT 1 AS n", **owner)
    old.invoke("backup.export", f"--to={export}")
    found = SimpleNamespace(rows=sql(home, READ), owner=owner, export=export, secrets=secrets(home))
    reader = Cluster.load(home).with_settings(**account(old, "cdc"))
    with consuming(reader, "entrepot") as found.consumer:
        found.said = new.invoke("certs", "up")
        yield found


def test_node_by_node(new, before):
    """The upgrade starts from the applied state that the release left in etcd."""
    assert "Coupure du service" not in before.said
    assert "Bascule par Patroni" in before.said
    assert json.loads(new.invoke("plan", "--json"))["actions"] == []
    assert new.home.databases.read_text() == FILE
    assert before.secrets.items() <= secrets(new.home).items()


@pytest.mark.parametrize("service", ["rw", "ro", "pooled"])
def test_declared_database_is_whole(new, before, service):
    """It keeps its row, its setting, its extension and its owner's password."""
    query = "SELECT n, current_setting('work_mem'), similarity('été', 'été') FROM actes"

    assert sql(new.home, query, service, **before.owner) == (1, "7MB", 1)


def test_slot_goes_on(new, before):
    """The upgrade has moved the primary to another node."""
    sql(new.home, "INSERT INTO actes VALUES (2)", **before.owner)

    before.consumer.wait_for({1, 2})


def test_node_is_still_on_its_disk(new, before, disk):
    """Its data were not moved: a table that it creates now has its file there."""
    cluster = Cluster.load(new.home)
    if Patroni(cluster).leader() != "pg1":
        new.invoke("switchover", "--to", "pg1")
    made = "CREATE TABLE public.lits (n int); SELECT pg_relation_filepath('public.lits');"
    file = postgres.run_sql(cluster.topology, "pg1", made).strip()

    assert [*disk.glob(f"{cluster.name}/data-pg1/**/{file}")]
    assert sorted(one.name for one in (disk / cluster.name).iterdir()) == ["data-pg1", "wal-pg1"]


def test_old_export_restores(new, before):
    """The rows are only in the export's WAL."""
    sql(new.home, "DROP TABLE patients")
    new.invoke("restore", "--aside", f"--from={before.export}", "--to=dernier", "--table=patients")

    assert sql(new.home, READ) == before.rows
