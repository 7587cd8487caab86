"""Test the upgrade from 1.2.0: encrypted secrets, their vault, closed databases and kept logs."""

import json
from dataclasses import replace
from types import SimpleNamespace

import psycopg
import pytest

from citadelle import pki
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from tests import team
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
from tests.compat._former import assert_release_is_refused
from tests.operator import change_env

RELEASE = "a7af30de"
FILE = """
databases:
  DPI-Prod: {owner: dpi, connection_limit: 50, reuse_sessions: oui}
  archives: {access: read-only}
  ancien_dpi: {access: closed}
roles:
  marie.dupont:
    login: non
    databases: {DPI-Prod: read-only}
"""
CLOSURES = """
SELECT (SELECT datconnlimit FROM pg_database WHERE datname = 'DPI-Prod'),
       (SELECT datconnlimit FROM pg_database WHERE datname = 'ancien_dpi'),
       (SELECT rolcanlogin FROM pg_roles WHERE rolname = 'marie.dupont')
"""
THRESHOLD = "SHOW auto_explain.log_min_duration"
PASSPHRASE = "quatre mots pour un essai\n"
REFUSALS = ("trace", "--kind=refus", "--user=dpi")
TRAIL_SECONDS = 60

pytestmark = pytest.mark.disruptive


@pytest.fixture(scope="module")
def described(described, tmp_path_factory):
    """The release encrypts the secrets before its first `up`; every command then has the key."""
    alice = team.with_age_key(tmp_path_factory.mktemp("keys"), "alice")
    # Otherwise the release notes the key in this clone's .git, where the note outlives the home.
    team.git(described.home.path, "init", "-q")
    described.home.databases.write_text(FILE)
    setting = "auto_explain.log_min_duration=9s"
    change_env(described.home, PG_PRELOAD="auto_explain", PG_SETTINGS=setting)
    described.invoke("certs")
    # With this file, the sandbox can be removed without Alice's key, also after a killed run.
    described.home.identity.write_text(pki.fingerprint(described.home))
    with pytest.MonkeyPatch.context() as patch:
        alice.acts(patch)
        described.invoke("secrets.encrypt", "--recipient", alice.recipient.line)
        yield described


@pytest.fixture(scope="module")
def before(old, new):
    """Store data with the release, upgrade the cluster, and return what was stored."""
    home = old.home
    found = SimpleNamespace(owner=account(old, "dpi"), reader=account(old, "archives", "archives"))
    with pytest.raises(psycopg.OperationalError):
        sql(home, "SELECT 1", **found.owner | {"app_password": Secret("faux")})
    wait_until(lambda: None if old.invoke(*REFUSALS) else "aucun refus", "Trace", TRAIL_SECONDS)
    old.invoke("backup")
    sql(home, WRITE)
    old.invoke("vault.export", f"--to={home.path / 'coffre.age'}", stdin=PASSPHRASE)
    found.secrets, found.keyring = secrets(home), home.keyring.read_bytes()
    found.password = old.invoke("secrets.show", "APP_PASSWORD")
    found.rows, found.moment = sql(home, READ), now(home)
    found.said = new.invoke("certs", "up")
    return found


def test_no_outage_and_nothing_left(new, before):
    """Databases and roles that are declared closed do not count as drift."""
    plan = json.loads(new.invoke("plan", "--json"))

    assert "Coupure du service" not in before.said
    assert (plan["actions"], plan["drift"]) == ([], [])
    assert json.loads(new.invoke("status", "--json"))["healthy"]


def test_secrets_stay_encrypted_and_open(new, before):
    """Their text does not change, so that a team's git shows no difference."""
    assert before.secrets["APP_PASSWORD"].startswith("age:")
    assert before.secrets.items() <= secrets(new.home).items()
    assert new.home.keyring.read_bytes() == before.keyring
    assert new.invoke("secrets.show", "APP_PASSWORD") == before.password


def test_old_vault_opens_with_a_new_key(new, before, tmp_path, monkeypatch):
    """Its passphrase is enough when the operator's key is lost."""
    settings, other = Cluster.load(new.home).settings, replace(new, home=Home(tmp_path / "site"))
    other.home.path.mkdir()
    team.with_ssh_key(tmp_path, "bob").acts(monkeypatch)
    other.invoke("vault.import", str(new.home.path / "coffre.age"), stdin=PASSPHRASE)

    assert Cluster.load(other.home).settings == settings


def test_declared_keys_hold(new, before):
    """The keys cover closed access, a connection limit and a preloaded library's setting."""
    assert new.home.databases.read_text() == FILE
    assert sql(new.home, CLOSURES, "pooled_session", **before.owner) == (50, 0, False)
    assert sql(new.home, "SHOW transaction_read_only", **before.reader) == ("on",)
    assert sql(new.home, THRESHOLD, "rw") == ("9s",)


def test_refusal_by_a_pooler_is_still_listed(new, before):
    """It was logged before the upgrade, when nothing recorded what the logs lost."""
    assert "refus pgbouncer" in new.invoke(*REFUSALS, code=1)


def test_old_backup_restores(new, before):
    """Its key is one of the encrypted secrets."""
    assert restore_table(new, before.moment) == before.rows


def test_release_refuses_the_upgraded_cluster(old, before):
    assert_release_is_refused(old)


def test_backup_key_rotates(new, before):
    """A backup of the release is still restored, and so is one under the new key."""
    new.invoke("rotate", "--backup-key")

    assert secrets(new.home)["BACKUP_KEY"] != before.secrets["BACKUP_KEY"]
    assert restore_table(new, now(new.home)) == before.rows
    assert restore_table(new, before.moment) == before.rows
