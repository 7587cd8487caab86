"""Test personal accounts: LDAP logins, the DBA role, the audit trail and the review of rights."""

import csv
import json
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest

from citadelle.audit import reads
from citadelle.audit.controls import CONTROLS
from citadelle.base.pages import REPORTS
from citadelle.base.waiting import wait_until
from citadelle.clients import connect, engine
from citadelle.model.network import ldap_auth
from citadelle.observe import trail
from tests.databases._site import Site
from tests.operator import change_env
from tests.probes import audit
from tests.site import _ldap

SECONDS = 120
FORMULA = "=1+1 <b>"
FILE = f"""
databases:
  DPI-Prod: {{owner: dpi}}
roles:
  +medecins: {{ldap: oui, databases: {{DPI-Prod: read-only}}}}
  +exploitation: {{dba: oui}}
  marie.dupont: {{groups: [medecins]}}
  rené: {{ldap: oui, groups: [exploitation]}}
  secours: {{dba: oui}}
  "{FORMULA}": {{databases: {{DPI-Prod: read-write}}, networks: [192.0.2.0/24]}}
"""
TABLES = "CREATE SCHEMA soins; CREATE TABLE soins.patients (n int PRIMARY KEY)"


@pytest.fixture(scope="module")
def ldap(arena):
    """The LDAP server."""
    with _ldap.running(arena) as found:
        yield found


@pytest.fixture(scope="module")
def site(arena, ldap):
    """The cluster, configured to search the LDAP directory for its personal accounts."""
    found, before = Site(arena.home), arena.home.env_file.read_bytes()
    authorities = {arena.home.path / "annuaire.crt": "ca", arena.home.path / "autre.crt": "other"}
    try:
        for path, name in authorities.items():
            path.write_text(ldap.authority(name))
        change_env(arena.home, LDAP_ADDRESS=ldap.address, **_ldap.SEARCH)
        assert "Annuaire joint" in found.apply(FILE)
        found.run("DPI-Prod", "dpi", TABLES)
        yield found
    finally:
        arena.home.env_file.write_bytes(before)
        if found.sql("SELECT to_regrole('citadelle_dba');"):
            found.sql("DROP OWNED BY citadelle_dba;", arena.settings.app_database)
        found.clear()
        for path in authorities:
            path.unlink(missing_ok=True)


@pytest.fixture
def edited(site):
    """A function that changes .env, which the teardown restores."""
    before = site.home.env_file.read_bytes()
    yield lambda **variables: change_env(site.home, **variables)
    site.home.env_file.write_bytes(before)


def login(site, role, service="rw", password=_ldap.PASSWORD, database="DPI-Prod"):
    """Open a session with a password of the directory."""
    account = {"user": role, "password": password, "dbname": database, "connect_timeout": SECONDS}
    return psycopg.connect(**connect.parameters(site.cluster, service) | account, autocommit=True)


def refusal(site, role="marie.dupont", **how):
    """Return why a login is refused, or None."""
    try:
        login(site, role, **how).close()
    except psycopg.OperationalError as error:
        return str(error)
    return None


@pytest.mark.parametrize("service", ["rw", "ro"])
def test_person_enters_with_the_password_of_the_directory(site, service):
    """Her access comes from her group, and works on the primary and on a replica."""
    wait_until(lambda: refusal(site, service=service), "Réplica à jour", SECONDS)
    with login(site, "marie.dupont", service) as session:
        (who,) = session.execute("SELECT system_user").fetchone()

    assert who == f"ldap:uid=marie.dupont,{_ldap.BASE}"


def test_others_are_refused(site):
    """The cases are a wrong password, a user missing from databases.yml, and PgBouncer."""
    assert "LDAP authentication failed" in refusal(site, password="faux")
    assert "pg_hba.conf rejects" in refusal(site, "intrus")
    assert "login rejected" in refusal(site, service="pooled")
    assert "--path rw" in site.task("psql", "--user", "marie.dupont", code=2)
    assert "celui de l'annuaire" in site.task("db.password", "marie.dupont", code=2)


def test_no_password_is_in_the_log_or_in_the_rules(site):
    """PostgreSQL writes the whole line of pg_hba.conf at each failed login."""
    assert refusal(site, password="faux")
    box = site.cluster.topology.container(site.leader)
    log = engine.execute(box, "sh", "-c", "cat /var/log/citadelle/*.json")
    rules = site.sql("SELECT options FROM pg_hba_file_rules;")

    for text in (log, rules):
        assert "ldapbindpasswd" in text
        assert "l'annuaire, $1" not in text
        assert _ldap.PASSWORD not in text


def test_hanging_directory_holds_nobody_else(site, ldap):
    """Twice as many LDAP logins as may wait are all refused, while applications still log in."""
    crowd = 2 * ldap_auth.max_pending_logins(site.cluster.topology)
    with ldap.hanging():
        with ThreadPoolExecutor(crowd) as pool:
            people = [pool.submit(refusal, site) for _ in range(crowd)]
            assert site.run("DPI-Prod", "dpi", "SELECT 1") == [(1,)]
        assert all("LDAP authentication failed" in one.result() for one in people)
        site.task("up")
    pod = site.cluster.topology.container(f"{site.leader}-net")

    assert "packets 0 " not in engine.execute(pod, "nft", "list chain inet citadelle annuaire")
    wait_until(lambda: refusal(site), "Retour de l'annuaire", 2 * SECONDS)


@pytest.mark.parametrize(
    ("variables", "cause"),
    [
        ({"LDAP_CA": "autre.crt"}, "son certificat ne va pas avec LDAP_CA"),
        ({"LDAP_NAME": "autre.chu.test"}, "Hostname mismatch"),
        ({"LDAP_PORT": str(_ldap.PORT + 1)}, "injoignable"),
        ({"LDAP_BIND_PASSWORD": "pas-le-bon"}, "il refuse LDAP_BIND_DN"),
        ({"LDAP_BASE_DN": f"ou=absent,{_ldap.BASE}"}, "n'y lit pas LDAP_BASE_DN"),
    ],
)
def test_wrong_directory_is_refused_before_anything_changes(site, edited, variables, cause):
    """LDAP logins keep working with the previous settings."""
    edited(**variables)

    assert cause in site.task("up", code=2)
    assert refusal(site) is None


def test_dba_does_the_daily_work(site):
    """A DBA can see and end sessions and maintain tables, and the trail records the work."""
    application = psycopg.connect(**site.parameters("DPI-Prod", "dpi"), autocommit=True)
    with application, login(site, "rené") as dba:
        application.execute("SELECT 'vu'")
        seen = "SELECT query, pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE pid = %s"
        assert dba.execute(seen, [application.info.backend_pid]).fetchone() == ("SELECT 'vu'", True)
        warnings = []
        dba.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        for order in (
            "VACUUM ANALYZE soins.patients",
            "REINDEX TABLE soins.patients",
            "CHECKPOINT",
        ):
            dba.execute(order)

    assert warnings == []
    assert site.run("postgres", "secours", "SELECT count(*) > 0 FROM pg_stat_statements") == [
        (True,)
    ]
    assert "VACUUM ANALYZE soins.patients" in site.task("trace", "--user", "rené")


@pytest.mark.parametrize(
    "order",
    [
        "TABLE soins.patients",
        "TABLE pg_authid",
        "TABLE pg_hba_file_rules",
        "SELECT pg_read_file('/etc/citadelle/ldap.secret')",
        "COPY (SELECT) TO PROGRAM 'true'",
        'ALTER ROLE "rené" SUPERUSER',
        "ALTER ROLE dpi PASSWORD NULL",
        "CREATE ROLE autre",
        "GRANT citadelle_dba TO dpi",
        "SET ROLE dpi",
        "SET pgaudit.log = 'none'",
    ],
)
def test_dba_has_no_other_power(site, order):
    """A DBA cannot read data or secrets, run programs or manage roles."""
    with login(site, "rené") as dba, pytest.raises(psycopg.errors.InsufficientPrivilege):
        dba.execute(order)


def test_superuser_session_names_its_operator(site):
    """This holds after a change of database and of application_name."""
    who = trail.operator_application_name().removeprefix(trail.OPERATOR)
    typed = "\\c app\nSET application_name = 'autre';\nSELECT 'signé';\n"
    site.task("psql", "--path", "superuser", stdin=typed)

    said = site.task("trace", "--by", who.rpartition("@")[0], "--about", "signé")

    assert f"app [local] exploitant:{who} : lecture" in said


def test_review_shows_the_live_rights(site):
    """A manual grant is listed, and a name that looks like a formula or HTML is escaped."""
    site.run("DPI-Prod", "dpi", 'GRANT UPDATE (n) ON soins.patients TO "marie.dupont"')
    site.parameters("DPI-Prod", FORMULA)
    site.task("db.rights")
    with (REPORTS / "droits.csv").open(encoding="utf-8-sig", newline="") as file:
        rows = [*csv.DictReader(file, delimiter=";")]
    found = {r["compte"]: (r["depuis"], r["droits"]) for r in rows if r["nom"] == "patients"}

    assert found["marie.dupont"] == ("partout (annuaire)", "SELECT, UPDATE (colonnes)")
    assert found["rené"] == ("partout (annuaire)", "MAINTAIN")
    assert found["dpi"][1] == "propriétaire"
    assert found[f"'{FORMULA}"] == (
        "réseau 192.0.2.0/24 (mot de passe) | par PgBouncer, réseau 192.0.2.0/24 (mot de passe)",
        "SELECT, INSERT, UPDATE, DELETE",
    )
    assert "=1+1 &lt;b&gt;" in (REPORTS / "droits.html").read_text(encoding="utf-8")


def test_audit_is_clean_and_shows_the_choices(site):
    audit.accept(site.home)
    site.task("audit")
    page = (REPORTS / "audit.html").read_text(encoding="utf-8")

    assert f"choix de .env : {_ldap.NAME}:{_ldap.PORT}" in page
    assert "choix de databases.yml : rené, secours" in page


@pytest.mark.parametrize(
    ("order", "undo", "control"),
    [
        ("GRANT citadelle_dba TO dpi", "REVOKE citadelle_dba FROM dpi", "PG-43"),
        (
            "GRANT pg_read_all_data TO citadelle_dba",
            "REVOKE pg_read_all_data FROM citadelle_dba",
            "PG-43",
        ),
        ("ALTER ROLE \"rené\" PASSWORD 'à moi'", 'ALTER ROLE "rené" PASSWORD NULL', "PG-32"),
    ],
)
def test_audit_sees_what_was_given_by_hand(site, order, undo, control):
    """The cases are an extra DBA, an extra privilege, and a local password for an LDAP user."""
    (check,) = [one.check for one in CONTROLS if one.identifier == control]
    site.sql(f"{order};")
    try:
        assert not check(reads.fresh(site.cluster)).ok
    finally:
        site.sql(f"{undo};")


def test_simple_bind_and_departure_take_only_a_reload(site, edited):
    """Simple bind needs no search account, and a user removed from databases.yml is refused."""
    unused = dict.fromkeys(("LDAP_BASE_DN", "LDAP_BIND_DN", "LDAP_BIND_PASSWORD"), "")
    edited(LDAP_USER_DN=f"uid=$username,{_ldap.BASE}", **unused)
    started = site.sql("SELECT pg_postmaster_start_time();")

    site.apply("\n".join(line for line in FILE.splitlines() if "rené" not in line))

    assert refusal(site) is None
    assert "pg_hba.conf rejects" in refusal(site, "rené")
    assert site.sql("SELECT pg_has_role('rené', 'pg_monitor', 'MEMBER');") == "f"
    assert site.sql("SELECT pg_postmaster_start_time();") == started
    assert json.loads(site.task("plan", "--json"))["actions"] == []
