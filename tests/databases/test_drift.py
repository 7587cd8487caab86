"""Test that what a DBA changes by SQL is reported, stays until asked, and can be undone."""

import json
import random

import psycopg
import pytest

from citadelle.audit.controls import roles
from citadelle.base.waiting import wait_until
from citadelle.clients import pgbouncer, postgres
from citadelle.clients.prometheus import Prometheus
from citadelle.databases import drift
from citadelle.model.cluster import Cluster
from citadelle.model.drift import Effect, Repair
from citadelle.shared.dumps import DUMP_ROLE_COMMENT
from tests.operator import invoke

FILE = """
databases:
  dpi: {settings: {work_mem: 32MB}, trace_reads: [public.patients]}
  l'été "24": {owner: paie, connection_limit: 40}
  archives: {access: read-only}
  ancienne: {access: closed}
roles:
  +medecins: {databases: {dpi: read-write}}
  marie.dupont: {groups: [medecins], connection_limit: 4, expires: 2099-01-01}
  stat: {databases: {dpi: read-only}, list_databases: oui}
  migration: {databases: {dpi: owner}}
  parti: {groups: [medecins], login: non}
  chef: {dba: oui}
"""
ODD = '"l\'été ""24"""'
DATABASES = ("dpi", ODD, "archives", "postgres")
ACCOUNTS = ("dpi", "paie", '"marie.dupont"', "stat", "migration", "parti", "chef")
GROUPS = ("medecins", "dpi", "paie", "citadelle_dba", "pg_read_all_data", "pg_monitor")
# This role came with a dump and owns a table in `dpi`, whose owner is a member of it.
DUMP_ROLE = "venu"
OBJECTS = (
    ("EXECUTE", "FUNCTION citadelle.pgbouncer_lookup(text)"),
    ("EXECUTE", "FUNCTION pg_read_file(text)"),
    ("EXECUTE", "FUNCTION pg_switch_wal()"),
    ("USAGE", "SCHEMA citadelle"),
    ("SELECT", "pg_authid"),
    ("SELECT (rolname, rolpassword)", "pg_authid"),
    ("UPDATE (spec)", "citadelle.declared"),
    ("UPDATE", "citadelle.declared"),
    ("SET", "PARAMETER session_replication_role"),
)
POWERS = ("LOGIN", "SUPERUSER", "CREATEDB", "CREATEROLE", "REPLICATION", "BYPASSRLS")
SEED, ROUNDS = 20_261_230, 80
# This asks PostgreSQL what each role may do, by other functions than those that find drift.
ACCESS = """
SELECT r.rolname, rolcanlogin, rolsuper, rolcreatedb, rolcreaterole, rolreplication, rolbypassrls,
  rolconnlimit, nullif(rolvaliduntil, 'infinity'),
  ARRAY(SELECT g.rolname || ' ' || how FROM pg_roles g,
    unnest('{USAGE,SET,MEMBER WITH ADMIN OPTION}'::text[]) AS how
    WHERE pg_has_role(r.oid, g.oid, how) ORDER BY 1),
  ARRAY(SELECT datname || ' ' || what FROM pg_database d,
    unnest('{CONNECT,CREATE,TEMPORARY,CONNECT WITH GRANT OPTION}'::text[]) AS what
    WHERE has_database_privilege(r.oid, d.oid, what) ORDER BY 1),
  ARRAY(SELECT has_function_privilege(r.oid, f, 'EXECUTE') FROM unnest(ARRAY['pg_switch_wal()',
    'pg_read_file(text)', 'citadelle.pgbouncer_lookup(text)']) AS f),
  has_schema_privilege(r.oid, 'citadelle', 'USAGE'),
  has_table_privilege(r.oid, 'pg_authid', 'SELECT'),
  has_column_privilege(r.oid, 'pg_authid', 'rolpassword', 'SELECT'),
  has_table_privilege(r.oid, 'citadelle.declared', 'UPDATE'),
  has_column_privilege(r.oid, 'citadelle.declared', 'spec', 'UPDATE'),
  has_parameter_privilege(r.oid, 'session_replication_role', 'SET')
FROM pg_roles r ORDER BY 1;
SELECT datname, datallowconn, datconnlimit, datdba::regrole FROM pg_database ORDER BY 1;
SELECT setrole, setdatabase, one FROM pg_db_role_setting, unnest(setconfig) AS one ORDER BY 1, 2, 3;
"""
ALERT_SECONDS = 240


@pytest.fixture(scope="module", autouse=True)
def applied(site):
    """Every account has its password, except the one that is declared locked."""
    site.apply(FILE)
    for role in ("paie", "marie.dupont", "stat", "migration", "chef", "archives"):
        site.parameters("dpi", role)
    site.run("dpi", "dpi", "CREATE TABLE patients (n int)")
    site.sql(
        f"CREATE ROLE {DUMP_ROLE} ROLE dpi; COMMENT ON ROLE {DUMP_ROLE} IS '{DUMP_ROLE_COMMENT}';"
        f"CREATE TABLE public.anciens (); ALTER TABLE public.anciens OWNER TO {DUMP_ROLE};",
        "dpi",
    )


@pytest.fixture(autouse=True)
def _undone(site):
    yield
    drift.undo(site.cluster.topology, site.leader, [Repair.UP, Repair.ON_REQUEST])


def found(site):
    """Return the drift that `plan --json` reports."""
    return json.loads(invoke(site.home, "plan", "--json").stdout)["drift"]


def statement(draw, internal):
    """Return a random ALTER, GRANT or REVOKE; it may well change nothing."""
    role, base = draw.choice(ACCOUNTS), draw.choice(DATABASES)
    grantee = draw.choice([*ACCOUNTS, *internal, "medecins", "PUBLIC"])
    anyone, group = draw.choice([*ACCOUNTS, *internal]), draw.choice(GROUPS)
    right = draw.choice(["CONNECT", "CREATE", "TEMPORARY", "ALL"])
    privilege, name = draw.choice(OBJECTS)
    application = draw.choice(DATABASES[:-1])
    options = ("ADMIN OPTION", "INHERIT FALSE", "INHERIT TRUE", "SET FALSE")
    option = draw.choice(["", *(f" WITH {one}" for one in options)])
    switch, date = draw.choice(["on", "off"]), draw.choice(["2001-01-01", "2200-01-01", "infinity"])
    return draw.choice(
        [
            f"ALTER ROLE {anyone} {draw.choice(['', 'NO'])}{draw.choice(POWERS)}",
            f"ALTER ROLE {anyone} CONNECTION LIMIT {draw.choice([-1, 0, 3, 90])}",
            f"ALTER ROLE {anyone} VALID UNTIL '{date}'",
            f"ALTER ROLE {role} SET session_replication_role = replica",
            f"ALTER ROLE {anyone} RESET ALL",
            f"ALTER ROLE ALL SET default_transaction_read_only = {switch}",
            f"GRANT {group} TO {anyone}{option}",
            f"REVOKE {group} FROM {anyone}",
            f"GRANT {DUMP_ROLE} TO {draw.choice(ACCOUNTS[1:])}{option}",
            f'GRANT medecins TO "marie.dupont"{option}',
            f"ALTER ROLE {role} {draw.choice(['', 'NO'])}INHERIT",
            f"GRANT {right} ON DATABASE {base} TO {grantee}",
            f"GRANT {right} ON DATABASE {base} TO {role} WITH GRANT OPTION",
            f"REVOKE {right} ON DATABASE {base} FROM {grantee}",
            f"GRANT {privilege} ON {name} TO {grantee}",
            f"REVOKE {privilege} ON {name} FROM {grantee}",
            f"ALTER DATABASE {base} CONNECTION LIMIT {draw.choice([-1, 0, 30])}",
            f"ALTER DATABASE {application} ALLOW_CONNECTIONS false",
            f"ALTER DATABASE {application} OWNER TO {role}",
            f"ALTER DATABASE {base} SET default_transaction_read_only = {switch}",
            f"ALTER DATABASE {base} RESET ALL",
        ]
    )


def test_what_is_declared_is_no_drift(site):
    """A closed database, a read-only one and a locked role are all healthy when declared."""
    assert found(site) == []
    site.task("status")
    with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
        site.run("archives", "archives", "CREATE TABLE t ()")
    with pytest.raises(psycopg.OperationalError, match="too many connections"):
        site.run("ancienne", "ancienne", "SELECT")
    assert "verrouillé" in site.task("db.password", "parti", code=2)


def test_random_statements_are_reported_and_undone(site):
    """Whenever PostgreSQL says that access has changed, there is drift; undoing it restores all."""
    draw = random.Random(SEED)  # noqa: S311  # seeded on purpose
    s, topology = site.cluster.settings, site.cluster.topology
    internal, leader = [s.pgbouncer_auth_user, s.monitoring_user], site.leader
    before, changed = site.sql(ACCESS), 0
    for _ in range(ROUNDS):
        orders = [statement(draw, internal) for _ in range(draw.choice([1, 1, 2, 5]))]
        # PostgreSQL refuses some of them, such as a role that would be a member of itself.
        script = "\\set ON_ERROR_STOP off\n" + "".join(f"{order};\n" for order in orders)
        if site.sql(script + ACCESS) != before:
            changed += 1
            assert drift.read(topology, leader), orders
        drift.undo(topology, leader, [Repair.UP, Repair.ON_REQUEST])
        assert site.sql(ACCESS).splitlines() == before.splitlines(), orders
    assert changed > ROUNDS / 2


def test_inheritance_is_that_of_each_grant(site):
    """A role that was made NOINHERIT before it was declared must ask for its group's rights."""
    inherits = "SELECT pg_has_role('interne', 'medecins', 'USAGE');"
    site.sql("CREATE ROLE interne LOGIN NOINHERIT PASSWORD 'made-up';")
    try:
        site.apply(f"{FILE}  interne: {{groups: [medecins], databases: {{dpi: connect}}}}\n")
        assert (site.sql(inherits), found(site)) == ("f", [])
        for order in ("GRANT medecins TO interne WITH INHERIT TRUE", "ALTER ROLE interne INHERIT"):
            site.sql(f"{order};")
            widened = site.sql(inherits) == "t"
            assert [one["effect"] for one in found(site)] == ["widens"] * widened
            site.task("up", "--revert-drift")
            assert site.sql(inherits) == "f"
    finally:
        site.apply(FILE)


def test_doctor_names_a_serializable_role(site):
    """A standby refuses every query of such a role."""
    site.sql("ALTER ROLE stat SET default_transaction_isolation = serializable;")
    try:
        with pytest.raises(psycopg.errors.FeatureNotSupported):
            site.run("dpi", "stat", "SELECT 1", "ro")
        assert "Rôle stat : default_transaction_isolation vaut serializable" in site.task("doctor")
    finally:
        site.sql("ALTER ROLE stat RESET default_transaction_isolation;")


def test_wider_access_fails_the_audit_and_survives_up(site):
    """`up` revokes no grant that may be in use, and offers the line that would declare it."""
    site.sql("GRANT dpi TO paie; ALTER ROLE stat CREATEDB; CREATE ROLE prestataire LOGIN;")

    plan, applied = site.task("plan"), site.task("up")

    assert "Rien à faire" not in plan
    for said in (plan, applied):
        assert "rôle paie, membre de dpi : oui (déclaré : non) ; élargit un accès" in said
        assert "invoke up --revert-drift" in said
    assert {(d["name"], d["attribute"], d["effect"], d["declare"]) for d in found(site)} == {
        ("paie", "membre de dpi", "widens", "roles: {paie: {databases: {dpi: owner}}}"),
        ("stat", "CREATEDB", "widens", None),
        ("prestataire", "LOGIN", "widens", "roles: {prestataire: {}}"),
    }
    assert not roles.DRIFT_CONTROLS[0].check(site.cluster).ok
    site.task("up", "--revert-drift")
    assert site.sql("SELECT pg_has_role('paie', 'dpi', 'MEMBER');") == "f"
    assert roles.DRIFT_CONTROLS[0].check(site.cluster).ok


def test_declaring_the_value_found_ends_the_drift(site):
    """PostgreSQL keeps its value, and the plan becomes empty."""
    site.sql('ALTER ROLE "marie.dupont" CONNECTION LIMIT 9; ALTER ROLE stat NOLOGIN;')
    assert {d["declare"] for d in found(site)} == {
        "roles: {marie.dupont: {connection_limit: 9}}",
        "roles: {stat: {login: non}}",
    }
    changed = FILE.replace("limit: 4,", "limit: 9,").replace("list_databases: oui", "login: non")
    try:
        site.apply(changed)
        assert "Rien à faire" in site.task("plan")
    finally:
        site.apply(FILE)
    assert site.run("dpi", "stat", "SELECT 1") == [(1,)]


def test_locked_owner_has_no_other_account(site):
    """The second account has the owner's rights."""
    site.task("db.password", "dpi", "--second")
    logins = "SELECT count(*) FROM pg_roles WHERE rolcanlogin AND rolname IN ('dpi', 'dpi_bis');"
    try:
        site.apply(f"{FILE}  dpi: {{login: non}}\n")
        assert (site.sql(logins), found(site)) == ("0", [])
    finally:
        site.apply(FILE)
    assert (site.sql(logins), found(site)) == ("2", [])


def test_role_that_an_extra_rule_admits_is_no_drift(site):
    """The line declares the members of a group, in one database only."""
    site.sql("CREATE ROLE outils; CREATE ROLE etl LOGIN IN ROLE outils;")
    site.sql("GRANT CONNECT ON DATABASE dpi, archives TO etl;")
    rule = "hostssl dpi +outils 192.0.2.0/24 scram-sha-256"
    topology = site.cluster.with_settings(pg_hba_extra=(rule,)).topology

    assert [one.title for one in drift.read(topology, site.leader)] == [
        "base archives, droit CONNECT de etl"
    ]


@pytest.mark.parametrize("day", ["9999-12-31", "1969-12-30"])
def test_extreme_end_of_password_is_no_drift(site, day):
    """Some sites write the last day of the calendar for a password that never ends."""
    try:
        site.apply(f"{FILE}  durable: {{databases: {{dpi: connect}}, expires: {day}}}\n")
        assert found(site) == []
    finally:
        site.apply(FILE)


def test_declared_role_of_a_dump_keeps_its_tables_for_the_owner(site):
    """No other account may be a member of it, nor of an owner that came with a dump."""
    mark = f"IS '{DUMP_ROLE_COMMENT}'"
    site.sql(f"CREATE ROLE chargeur; COMMENT ON ROLE chargeur {mark}; GRANT chargeur TO dpi;")
    try:
        site.apply(f"{FILE}  chargeur: {{databases: {{dpi: connect}}}}\n")
        site.sql(f"COMMENT ON ROLE archives {mark}; GRANT archives TO dpi;")
        site.sql("GRANT chargeur TO stat, paie;")
        assert {(one["name"], one["attribute"]) for one in found(site)} == {
            ("stat", "membre de chargeur"),
            ("paie", "membre de chargeur"),
            ("dpi", "membre de archives"),
        }
    finally:
        site.sql("REVOKE chargeur FROM dpi, stat, paie; COMMENT ON ROLE archives IS NULL;")
        site.apply(FILE)


def test_extra_accounts_outlive_their_database_without_drift(site):
    """Their owner stays declared."""
    try:
        site.apply(FILE.replace("databases:\n", "databases:\n  passage: {}\n", 1))
        site.task("db.password", "passage", "--second")
        site.task("db.password", "passage", "--reader")
        site.apply(f"{FILE}  passage: {{databases: {{dpi: connect}}}}\n")
        assert found(site) == []
    finally:
        site.apply(FILE)


def test_system_grant_fails_the_audit_only_if_it_widens(site):
    """Everybody may read pg_stat_activity already; dumps carry such grants."""

    def faults():
        return postgres.run_sql(
            site.cluster.topology, site.leader, roles.SYSTEM_GRANTS, database="dpi"
        ).splitlines()

    rights = (
        "SELECT ON pg_stat_activity, pg_statistic",
        "SELECT (rolpassword) ON pg_authid",
        "SELECT (relname) ON pg_class",
    )
    site.sql("".join(f"GRANT {right} TO stat;" for right in rights), "dpi")
    try:
        assert sorted(faults()) == [
            "pg_authid (rolpassword) : SELECT à stat",
            "pg_statistic : SELECT à stat",
        ]
    finally:
        site.sql("".join(f"REVOKE {right} FROM stat;" for right in rights), "dpi")


def test_another_change_reopens_nothing(site):
    """A role that was locked after a breach stays locked when its declaration changes."""
    site.sql("ALTER ROLE stat NOLOGIN; REVOKE CONNECT ON DATABASE dpi FROM dpi;")
    site.sql('REVOKE medecins FROM "marie.dupont";')
    changed = FILE.replace("32MB", "16MB").replace("limit: 4,", "limit: 5,")
    try:
        site.apply(changed.replace("list_databases: oui", "connection_limit: 7"))
        assert {d["name"] for d in found(site)} == {"stat", "dpi", "marie.dupont"}
    finally:
        site.apply(FILE)


def test_role_setting_given_by_hand_is_information(site):
    """The manual advises setting a role's parameters this way."""
    site.sql("ALTER ROLE stat SET statement_timeout = '5min';")
    try:
        site.task("up", "--revert-drift")
        said = site.task("plan")
        assert "statement_timeout : 5min" in said
        assert "Rien à faire" in said
        assert "à la main" not in site.task("status")
    finally:
        site.sql("ALTER ROLE stat RESET statement_timeout;")


@pytest.mark.parametrize(
    ("order", "reason"),
    [
        ("ALTER DATABASE {base} CONNECTION LIMIT 0", "CONNECTION LIMIT 0"),
        ("ALTER DATABASE {base} ALLOW_CONNECTIONS false", "ALLOW_CONNECTIONS false"),
        ("ALTER DATABASE {base} SET default_transaction_read_only = on", "refuse les écritures"),
        ("ALTER ROLE {role} NOLOGIN", "NOLOGIN"),
    ],
)
def test_closed_application_is_unhealthy_until_reverted(site, order, reason):
    """`up` checks the endpoints with this application, which is the one in .env."""
    s = site.cluster.settings
    site.sql(order.format(base=s.app_database, role=s.app_user) + ";")

    advice, applied = site.task("doctor"), site.task("up")

    assert reason in site.task("status", code=1)
    assert reason in advice
    assert "db.drop" not in advice
    assert "des accès sont fermés" in applied
    assert "par chaque entrée" not in applied
    assert "Prêt en" in site.task("up", "--revert-drift")


def test_up_repairs_the_objects_of_the_cluster(site):
    """A revoked grant stops every pooled login; a replaced function may let anyone in."""
    user, lookup = site.cluster.settings.pgbouncer_auth_user, "citadelle.pgbouncer_lookup(text)"
    site.sql(f'REVOKE EXECUTE ON FUNCTION {lookup} FROM "{user}";')
    assert "« invoke up » le répare" in site.task("status", code=1)
    site.task("up")
    assert site.run("dpi", "dpi", "SELECT 1", "pooled") == [(1,)]

    site.sql(f"ALTER FUNCTION {lookup} SECURITY INVOKER; DROP VIEW citadelle.database_access;")
    site.sql("ALTER EVENT TRIGGER citadelle_audit DISABLE;", "dpi")
    assert {(d["name"], d["repair"]) for d in found(site)} == {
        (name, "up") for name in (f"FUNCTION {lookup}", "TABLE citadelle.database_access", "dpi")
    }
    site.task("up")
    assert found(site) == []
    assert site.run("dpi", "dpi", "SELECT 1", "pooled") == [(1,)]


def test_grant_on_the_system_in_another_database_fails_the_audit(site):
    """Each database has its own privileges on pg_catalog."""
    right = "EXECUTE ON FUNCTION pg_read_file(text)"
    assert roles.DRIFT_CONTROLS[1].check(Cluster.load(site.home)).ok
    site.sql(f"GRANT {right} TO stat;", "dpi")
    try:
        assert not roles.DRIFT_CONTROLS[1].check(Cluster.load(site.home)).ok
    finally:
        site.sql(f"REVOKE {right} FROM stat;", "dpi")


def test_console_changes_are_reported_and_undone(site):
    """In one PgBouncer, a database is disabled, another is paused, and a setting is changed."""
    topology, pooler = site.cluster.topology, site.cluster.pgbouncer[0]
    for command in ("DISABLE dpi", "PAUSE archives", "SET log_connections = 0"):
        pgbouncer.send_locally(topology, pooler, command)
    try:
        assert {(d["name"], d["attribute"], d["effect"]) for d in found(site)} == {
            (pooler, "base dpi", Effect.CLOSES),
            (pooler, "base archives", Effect.CLOSES),
            (pooler, "réglage log_connections", Effect.WIDENS),
        }
        assert "désactivée (DISABLE)" in site.task("status", code=1)
    finally:
        site.task("up", "--revert-drift")
    assert found(site) == []


def test_alert_fires_for_a_database_that_takes_no_write(site):
    """Nothing runs on the workstation meanwhile; the databases closed on purpose raise none."""
    query = 'ALERTS{alertname="BaseInaccessible", alertstate="firing"}'
    site.sql("ALTER DATABASE dpi SET default_transaction_read_only = on;")

    def unseen():
        firing = {(row["datname"], row["reason"]) for row in Prometheus(site.cluster).query(query)}
        return None if firing == {("dpi", "read_only")} else str(firing)

    wait_until(unseen, "Alerte", ALERT_SECONDS, poll=2)
