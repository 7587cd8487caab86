"""Test the upgrade from d460831, with an extra database, an extension, a backup and a vault."""

import json
import re
from dataclasses import replace
from types import SimpleNamespace

import pytest

from citadelle.backup import vault
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from tests.compat._data import READ, WRITE, now, restore_table, secrets, sql
from tests.resilience._clients import served

RELEASE = "d460831"
PASSPHRASE = "quatre mots pour un essai\n"

pytestmark = pytest.mark.disruptive


def vault_files(home):
    """Return the files that a vault holds."""
    return {name: path.read_bytes() for name, path in vault.contents(home).items()}


@pytest.fixture(scope="module")
def before(old, new):
    """Store data with the release, upgrade the cluster, and return what was stored."""
    home = old.home
    sql(home, WRITE)
    password = re.search(r"seule fois : (\w+)", old.invoke("db.add", "dossiers"))[1]
    extra = {"app_database": "dossiers", "app_user": "dossiers", "app_password": Secret(password)}
    old.invoke("db.extension", "vector", "--base", "dossiers")
    sql(home, "CREATE TABLE plongements AS SELECT '[3,4]'::ext_vector.vector AS v", **extra)
    old.invoke("backup")
    old.invoke("vault.export", f"--to={home.path / 'coffre.age'}", stdin=PASSPHRASE)
    found = SimpleNamespace(
        rows=sql(home, READ),
        extra=extra,
        moment=now(home),
        secrets=secrets(home),
        files=vault_files(home),
    )
    new.invoke("backup")
    with served(Cluster.load(home)) as found.loads:
        found.said = new.invoke("certs", "up")
    return found


def test_node_by_node(before):
    """Every image is replaced, without any error for the pooled clients."""
    assert "Coupure du service" not in before.said
    assert "Bascule par Patroni" in before.said
    assert [load.result.errors for load in before.loads] == [(), ()]


@pytest.mark.parametrize("service", ["rw", "ro", "pooled"])
def test_rows_are_there(new, before, service):
    """Both databases keep their rows and passwords, and the extension works."""
    norm = "SELECT ext_vector.vector_norm(v) FROM plongements"

    assert sql(new.home, READ, service) == before.rows
    assert sql(new.home, norm, service, **before.extra) == (5,)
    assert before.secrets.items() <= secrets(new.home).items()


def test_old_backup_restores(new, before):
    """The target is a time before the upgrade."""
    assert restore_table(new, before.moment) == before.rows


def test_old_backups_are_built_on_and_verified(new, before):
    """A later pgBackRest adds block incremental backups to them."""
    assert "Rien n'est abîmé" in new.invoke("backup", "backup.verify")
    assert restore_table(new, now(new.home)) == before.rows


def test_old_vault_opens(new, before, tmp_path):
    """Another workstation gets the same files, byte for byte."""
    other = replace(new, home=Home(tmp_path))
    other.invoke("vault.import", str(new.home.path / "coffre.age"), stdin=PASSPHRASE)

    assert [
        name for name, data in before.files.items() if vault_files(other.home)[name] != data
    ] == []
    assert Cluster.load(other.home).settings == Cluster.load(new.home).settings


def test_old_audit_log_is_read(new, before):
    assert "CREATE TABLE" in new.invoke("trace", "--about", "plongements", code=1)


def test_nothing_is_left_to_do(new, before):
    """A second `up` causes no outage, and no restart is pending."""
    assert "Coupure" not in new.invoke("certs", "up")
    new.invoke("switchover", "status")


def test_database_returns_to_an_instant_before_the_upgrade(new, before):
    sql(new.home, "DELETE FROM plongements", **before.extra)

    new.invoke("restore", "--base", "dossiers", "--to", before.moment, "--yes")

    assert sql(new.home, "SELECT count(*) FROM plongements", **before.extra) == (1,)


def test_cluster_returns_to_an_instant_before_the_upgrade(new, before):
    """The restored data have the release's internal objects, which are brought up to date."""
    sql(new.home, "DELETE FROM patients")

    new.invoke("restore", "--to", before.moment, "--confirm", Cluster.load(new.home).name)

    assert sql(new.home, READ) == before.rows
    assert sql(new.home, "SELECT count(*) FROM plongements", **before.extra) == (1,)
    plan = json.loads(new.invoke("plan", "--json"))
    assert (plan["actions"], plan["drift"]) == ([], [])
