"""Test the upgrade from 1.4.0: what a restore leaves behind, its masks and its off-site copy."""

import json
import shutil
from types import SimpleNamespace

import psycopg
import pytest

from citadelle.clients.patroni import Patroni
from citadelle.deploy.images import image_build
from citadelle.model.cluster import Cluster
from tests.backup import _sftp
from tests.backup._repository import burn, copied
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
from tests.compat._dumps import loaded_rows, masked_dump
from tests.compat._former import assert_release_is_refused
from tests.operator import change_env

RELEASE = "f186b57d"
FILE = """
databases:
  DPI-Prod: {owner: dpi}
  ancienne: {}
"""
WRITE_PEOPLE = """
CREATE TABLE personnes AS
SELECT n AS id,
       'Patronyme' || chr(97 + n % 26) AS nom,
       '1' || lpad(n::text, 12, '0') AS nir,
       'FR76' || lpad(n::text, 23, '0') AS iban,
       '06' || lpad(n::text, 8, '0') AS telephone,
       'personne' || n || '@hopital.test' AS courriel,
       date '1950-01-01' + n AS naissance,
       'diagnostic ' || n AS diagnostic
FROM generate_series(1, 2000) AS n
"""
READ_PEOPLE = "SELECT count(*), md5(string_agg(p::text, ',' ORDER BY id)) FROM personnes AS p"
MASK = """
public.personnes:
  id: key
  nom: last_name
  nir: nir
  iban: iban
  telephone: phone
  courriel: email
  naissance: {shift: id}
  diagnostic: label
"""
COPY_FOLDER = "2*[0-9]"
DROPPED_EXISTS = "SELECT EXISTS (SELECT FROM pg_database WHERE datname = 'ancienne')"

pytestmark = pytest.mark.disruptive


@pytest.fixture(scope="module")
def sftp_root(tmp_path_factory):
    return tmp_path_factory.mktemp("sftp")


@pytest.fixture(scope="module")
def described(described, sftp_root):
    home = described.home
    described.invoke("certs")  # an image is labelled with its cluster's authority
    image = image_build.provide(Cluster.load(home), "mirror")
    home.databases.write_text(FILE)
    home.mirror.mkdir()
    with _sftp.running(image, sftp_root) as server:
        server.describe(home.mirror, server.port)
        change_env(home, BACKUP_COPY_ADDRESS=server.address, BACKUP_COPY_PORT=str(server.port))
        yield described


@pytest.fixture(scope="module")
def before(old, new, reader, sftp_root, tmp_path_factory):
    """Restore to before a `db.drop` with the release, upgrade, and return what was stored."""
    home = old.home
    found = SimpleNamespace(owner=account(old, "dpi"), dropped=account(old, "ancienne", "ancienne"))
    sql(home, WRITE_PEOPLE, **found.owner)
    sql(home, WRITE)
    sql(home, "SELECT 1", **found.dropped)
    old.invoke("backup")
    found.people = sql(home, READ_PEOPLE, **found.owner)
    found.rows, found.moment = sql(home, READ), now(home)
    old.invoke("db.drop", "ancienne", "--yes")
    found.owner = account(old, "dpi")
    old.invoke("restore", "--to", found.moment, "--confirm", Cluster.load(home).name)
    found.dump = masked_dump(old, reader, MASK, "avant")
    found.secrets = secrets(home)
    copied(Cluster.load(home), "sftp")
    (found.copy,) = sftp_root.glob(COPY_FOLDER)
    found.saved_copy = tmp_path_factory.mktemp("copy")
    shutil.copytree(found.copy, found.saved_copy, dirs_exist_ok=True)
    found.said = new.invoke("certs", "up")
    return found


def test_no_outage_and_nothing_left(new, before):
    plan = json.loads(new.invoke("plan", "--json"))

    assert "Coupure du service" not in before.said
    assert (plan["actions"], plan["drift"]) == ([], [])
    assert json.loads(new.invoke("status", "--json"))["healthy"]


def test_replication_mode_and_delay_for_a_silent_machine_take_the_new_defaults(new, before):
    patroni = Patroni(Cluster.load(new.home))

    assert patroni.configuration(patroni.require_leader())["silent_machine_seconds"] == 8
    assert patroni.state("pg3")["tags"].get("sync_priority")


def test_password_changed_since_the_restored_instant_is_kept(new, before):
    assert before.secrets.items() <= secrets(new.home).items()
    assert sql(new.home, READ_PEOPLE, **before.owner) == before.people


def test_database_that_the_restore_brought_back_stays_closed(new, before):
    assert sql(new.home, DROPPED_EXISTS) == (True,)
    with pytest.raises(psycopg.OperationalError):
        sql(new.home, "SELECT 1", service="rw", **before.dropped)
    assert "db.drop" in new.invoke("db.add", "ancienne", code=2)

    new.invoke("db.drop", "ancienne", "--yes")
    assert sql(new.home, DROPPED_EXISTS) == (False,)


def test_data_that_the_restore_put_aside_can_be_deleted(new, before):
    assert "restore.forget" in new.invoke("doctor", "--json")
    new.invoke("restore.forget", "--yes")
    assert "restore.forget" not in new.invoke("doctor", "--json")


def test_backup_from_before_the_restore_still_restores(new, before):
    assert restore_table(new, before.moment) == before.rows


def test_masked_dump_loads_and_the_next_has_the_same_pseudonyms(new, before, reader):
    count, checksum = loaded_rows(new, reader, before.dump, "avant", READ_PEOPLE)

    assert count == before.people[0]
    assert checksum != before.people[1]
    later = masked_dump(new, reader, MASK, "apres")
    assert loaded_rows(new, reader, later, "apres", READ_PEOPLE) == (count, checksum)


def test_off_site_copy_goes_on_in_its_folder(new, before, sftp_root):
    def backups_in(folder):
        return {path.parent.name for path in folder.glob("backup/*/2*/backup.manifest")}

    new.invoke("backup")
    state = copied(Cluster.load(new.home), "sftp")

    assert (state["error"], state["lost"], state["suspects"]) == ("", [], [])
    assert [*sftp_root.glob(COPY_FOLDER)] == [before.copy]
    assert set() < backups_in(before.saved_copy) < backups_in(before.copy)


def test_release_refuses_the_upgraded_cluster(old, before):
    assert_release_is_refused(old)


def test_copy_as_the_release_wrote_it_restores_a_lost_site(new, before):
    """It comes last, because it replaces the upgraded cluster."""
    cluster = Cluster.load(new.home)
    burn(cluster)
    shutil.rmtree(before.copy)
    shutil.copytree(before.saved_copy, before.copy)

    new.invoke("backup.fetch")
    new.invoke("restore", "--to", before.moment, "--confirm", cluster.name)

    assert sql(new.home, READ) == before.rows
    assert sql(new.home, READ_PEOPLE, **account(new, "dpi")) == before.people
