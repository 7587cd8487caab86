"""Test the upgrade from 1.1.0: its databases.yml keys, a backup before a switchover, a db.dump."""

import json
from secrets import token_hex
from types import SimpleNamespace

import psycopg
import pytest

from citadelle.base.workspace import version
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.databases import accounts
from citadelle.model.cluster import Cluster
from citadelle.model.parsing.variables import Secret
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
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
    found.said = new.invoke("certs", "up")
    return found


def test_no_outage_and_nothing_left(new, before):
    """The upgrade starts from the applied state that the release left in etcd."""
    assert "Coupure du service" not in before.said
    assert json.loads(new.invoke("plan", "--json"))["actions"] == []
    assert (new.home.databases.read_text(), secrets(new.home)) == (FILE, before.secrets)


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


def test_session_state_is_still_allowed(new, before):
    """It is allowed only in the database that declares it."""
    state = "LISTEN lits"

    assert sql(new.home, state, **before.owner) is None
    with pytest.raises(psycopg.errors.FeatureNotSupported, match="app_session"):
        sql(new.home, state)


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
    """It refuses even with --force."""
    assert f"appliqué par Citadelle {version()}" in old.invoke("up", "--force", code=2)
