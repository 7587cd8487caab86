"""Test the upgrade from 1.1.0: its databases.yml keys, a backup before a switchover, a db.dump."""

import json
from secrets import token_hex
from types import SimpleNamespace

import psycopg
import pytest

from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
from tests.compat._former import assert_release_is_refused
from tests.operator import change_env

RELEASE = "c0089a3"
FILE = """
databases:
  DPI-Prod:
    owner: dpi
    lc_collate: fr_FR.UTF-8
    session_state: avertissement
roles:
  portail:
    databases: {DPI-Prod: connect}
    settings: {work_mem: 7MB}
  ancien:
    databases: {DPI-Prod: read-only}
"""
BY_HAND = """
ALTER ROLE ancien NOLOGIN; ALTER ROLE dpi CREATEDB; GRANT pg_monitor TO portail;
ALTER ROLE dpi SET lock_timeout = '9s';
"""
ACTS = "CREATE TABLE actes AS SELECT unnest('{Zoé,élan,abri}'::text[]) AS nom"
SORTED = "SELECT string_agg(nom, ' ' ORDER BY nom) FROM actes"
LOCALE = "SELECT datlocprovider, datcollate FROM pg_database WHERE datname = current_database()"

pytestmark = pytest.mark.disruptive


@pytest.fixture(scope="module")
def described(described):
    """Write databases.yml before the release's first `up`."""
    described.home.databases.write_text(FILE)
    return described


def admit_by_extra_lines(old, cluster, leader):
    """Let an undeclared role through the poolers, as the release's manual says."""
    password, database = token_hex(16), cluster.settings.app_database
    postgres.run_sql(
        cluster.topology,
        leader,
        f"CREATE ROLE rapports LOGIN PASSWORD '{accounts.verifier('rapports', password)}';"
        f"GRANT CONNECT ON DATABASE {database} TO rapports;",
    )
    line = f"hostssl {database} rapports {{}} scram-sha-256 clientcert=verify-ca"
    lines = (line.format(cluster.topology.address(one, "pool")) for one in cluster.pgbouncer)
    change_env(old.home, PG_HBA_EXTRA=";".join(lines))
    old.invoke("up")
    login = {"app_user": "rapports", "app_password": Secret(password)}
    assert sql(old.home, "SELECT current_user", **login) == ("rapports",)
    return login


@pytest.fixture(scope="module")
def before(old, new, tmp_path_factory):
    """Store data on two timelines with the release, upgrade, and return what was stored."""
    home, dump = old.home, tmp_path_factory.mktemp("dump") / "dpi.sql.gz"
    owner, guest = account(old, "dpi"), account(old, "portail")
    sql(home, ACTS, **owner)
    account(old, "ancien")
    cluster = Cluster.load(home)
    leader = Patroni(cluster).require_leader()
    postgres.run_sql(cluster.topology, leader, BY_HAND)
    undeclared = admit_by_extra_lines(old, cluster, leader)
    old.invoke("db.dump", "DPI-Prod", "--create", f"--to={dump}")
    old.invoke("backup", "switchover")
    sql(home, WRITE)
    found = SimpleNamespace(owner=owner, guest=guest, dump=dump, secrets=secrets(home))
    found.undeclared = undeclared
    found.rows, found.moment = sql(home, READ), now(home)
    new.invoke("certs")
    found.plan = new.invoke("plan")
    found.said = new.invoke("up")
    return found


def test_no_outage_and_nothing_left(new, before):
    """The upgrade starts from the applied state that the release left in etcd."""
    assert "Coupure du service" not in before.said
    assert json.loads(new.invoke("plan", "--json"))["actions"] == []
    assert new.home.databases.read_text() == FILE.replace("    session_state: avertissement\n", "")
    assert before.secrets.items() <= secrets(new.home).items()


def test_drift_is_shown_and_left(new, before):
    """The upgrade neither unlocks a role nor revokes a grant."""
    found = json.loads(new.invoke("plan", "--json"))["drift"]

    assert {(one["name"], one["attribute"], one["found"]) for one in found} == {
        ("ancien", "LOGIN", "non"),
        ("dpi", "CREATEDB", "oui"),
        ("portail", "membre de pg_monitor", "oui"),
        ("dpi", "réglage lock_timeout", "9s"),
    }
    assert sql(new.home, "SHOW lock_timeout", **before.owner) == ("9s",)


@pytest.mark.parametrize("service", ["rw", "ro", "pooled", "pooled_session"])
def test_declared_keys_hold(new, before, service):
    """The keys are a libc collation, a role's setting and a profile without access to tables."""
    assert sql(new.home, LOCALE, service, **before.owner) == ("c", "fr_FR.UTF-8")
    assert sql(new.home, SORTED, service, **before.owner) == ("abri élan Zoé",)
    assert sql(new.home, "SHOW work_mem", service, **before.guest) == ("7MB",)
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        sql(new.home, "SELECT FROM public.actes", service, **before.guest)


@pytest.mark.parametrize("service", ["pooled", "pooled_session"])
def test_extra_lines_for_the_poolers_hold(new, before, service):
    """PostgreSQL now sees those connections at the address of a load balancer."""
    assert sql(new.home, "SELECT current_user", service, **before.undeclared) == ("rapports",)


def test_database_that_tolerated_session_state_is_named_and_refuses_it(new, before):
    state = "LISTEN lits"

    assert "DPI-Prod → DPI-Prod_session" in before.plan
    assert json.loads(new.invoke("plan", "--json"))["conversion"] == []
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="DPI-Prod_session"):
        sql(new.home, state, **before.owner)
    assert sql(new.home, state, "pooled_session", **before.owner) is None


def test_old_backup_restores_across_timelines(new, before):
    """The table was written after the release's switchover."""
    assert restore_table(new, before.moment) == before.rows
    assert json.loads(new.invoke("status", "--json"))["backups"]["stray_timelines"] == []


def test_old_dump_loads(new, before):
    """The loaded database keeps its collation."""
    new.invoke("db.load", str(before.dump), "--base=copie", "--owner=copie", "--yes")
    owner = account(new, "copie", "copie")

    assert sql(new.home, SORTED, **owner) == ("abri élan Zoé",)
    assert sql(new.home, LOCALE, **owner) == ("c", "fr_FR.UTF-8")


def test_release_refuses_the_upgraded_cluster(old, before):
    assert_release_is_refused(old)
