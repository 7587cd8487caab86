"""Through every entry: withdrawn access ends, a reader cannot write, and a secret stays one."""

import time
from contextlib import ExitStack

import psycopg
import pytest
from psycopg import errors

SERVICES = ("rw", "ro", "pooled", "pooled_ro", "pooled_session")
FILE = """
databases:
  soins: {settings: {app.jwt_secret: {secret: soins-jwt}}}
  paie: {}
roles:
  +equipe: {databases: {soins: read-write}}
  marie: {groups: [equipe]}
  chef: {databases: {soins: owner}}
  paul: {databases: {paie: read-only}}
  stat: {databases: {soins: read-only}}
  admin: {dba: oui}
  api: {databases: {soins: connect}, settings: {app.token: {secret: api-token}}}
"""
KEY, TOKEN = "une-cle-que-nul-autre-ne-lit", "un-jeton-que-nul-autre-ne-lit"
APPLICATION = """
CREATE TABLE notes (n int);
CREATE FUNCTION noter() RETURNS void SECURITY DEFINER LANGUAGE sql
  AS 'INSERT INTO public.notes VALUES (1)';
CREATE FUNCTION compter() RETURNS bigint SECURITY DEFINER LANGUAGE sql
  AS 'SELECT count(*) FROM public.notes';
"""
# Each gives the account, its database, and the edit of FILE.
WITHDRAWALS = {
    "login": ("marie", "soins", "[equipe]}", "[equipe], login: non}"),
    "expiry": ("marie", "soins", "[equipe]}", "[equipe], expires: 2020-01-01}"),
    "network": ("marie", "soins", "[equipe]}", "[equipe], networks: [192.0.2.0/24]}"),
    "membership": ("marie", "soins", "{groups: [equipe]}", "{}"),
    "role": ("marie", "soins", "  marie: {groups: [equipe]}\n", ""),
    "closed": ("paie", "paie", "paie: {}", "paie: {access: closed}"),
    "database": ("paie", "paie", "  paie: {}\n", ""),
}


@pytest.fixture(scope="module", autouse=True)
def applied(site):
    site.task("secrets.set", "build/reglages/soins-jwt", stdin=f"{KEY}\n")
    site.task("secrets.set", "build/reglages/api-token", stdin=f"{TOKEN}\n")
    site.apply(FILE)
    site.run("soins", "soins", APPLICATION)
    for role in ("marie", "chef", "paul", "stat", "admin", "api", "paie"):
        site.parameters("soins", role)
    time.sleep(1)  # the replicas replay the passwords
    yield
    site.apply("")
    for name in ("soins-jwt", "api-token"):
        (site.home.secret_settings / name).unlink(missing_ok=True)


@pytest.fixture
def sessions(site):
    """Yield a function that opens a session through each entry; FILE is applied again later."""
    with ExitStack() as stack:

        def opened(database, role, services=SERVICES):
            found = {}
            for service in services:
                session = psycopg.connect(
                    **site.parameters(database, role, service), autocommit=True
                )
                found[service] = stack.enter_context(session)
                session.execute("SELECT 1")
            return found

        yield opened
    site.apply(FILE)


def alive(sessions):
    """Return the entries whose session still answers."""
    found = []
    for service, session in sessions.items():
        try:
            session.execute("SELECT 1")
        except psycopg.OperationalError:
            continue
        found.append(service)
    return found


@pytest.mark.parametrize("change", WITHDRAWALS)
def test_withdrawn_access_ends_the_open_sessions_and_no_other(site, sessions, change):
    role, database, old, new = WITHDRAWALS[change]
    withdrawn, others = sessions(database, role), sessions("soins", "stat")
    edited = FILE.replace(old, new)
    if change == "database":
        edited = edited.replace("  paul: {databases: {paie: read-only}}\n", "")

    site.apply(edited)

    assert alive(withdrawn) == []
    assert alive(others) == list(SERVICES)


def test_a_former_owner_does_not_go_on_as_the_owner(site, sessions):
    """Its sessions have taken the owner's role, which PostgreSQL does not take back."""
    opened = sessions("soins", "chef", ("rw", "ro", "pooled_session"))

    site.apply(FILE.replace("soins: owner", "soins: read-only"))

    assert alive(opened) == []
    assert site.run("soins", "chef", "SELECT current_user", "pooled") == [("chef",)]


def test_a_dropped_role_keeps_no_session(site, sessions):
    opened = sessions("paie", "paul")

    site.task("db.role", "paul", "--drop", "--yes")

    assert alive(opened) == []


@pytest.mark.parametrize("service", ["rw", "pooled", "pooled_session"])
def test_a_reader_calls_only_the_functions_that_read(site, service):
    with pytest.raises(errors.ReadOnlySqlTransaction):
        site.run("soins", "stat", "BEGIN READ WRITE; SELECT noter(); COMMIT", service)
    site.run("soins", "marie", "SELECT noter()", service)

    assert site.run("soins", "stat", "SELECT compter() > 0", service) == [(True,)]


def test_a_secret_setting_reaches_only_its_sessions(site, tmp_path):
    both = "SELECT current_setting('app.jwt_secret', true), current_setting('app.token', true)"
    dump = tmp_path / "soins.sql"

    said = site.task("db.dump", "soins", "--create", "--to", str(dump))

    for service in SERVICES:
        assert site.run("soins", "api", both, service) == [(KEY, TOKEN)]
    assert site.run("soins", "soins", both) == [(KEY, None)]
    assert site.run("soins", "admin", both) == [("", None)]
    assert site.run("paie", "paie", both) == [(None, None)]
    written = site.sql("TABLE pg_db_role_setting;") + dump.read_text() + said
    assert KEY not in written
    assert TOKEN not in written
    assert "app.jwt_secret" in said


def test_up_takes_a_secret_out_of_the_catalog(site):
    """Earlier releases put it there, and so does the restore of one of their backups."""
    site.sql(f"ALTER DATABASE soins SET app.jwt_secret = '{KEY}';")

    said = site.task("plan") + site.task("up")

    assert "pg_db_role_setting" in said
    assert KEY not in said + site.sql("TABLE pg_db_role_setting;")
    assert site.run("soins", "soins", "SHOW app.jwt_secret", "pooled") == [(KEY,)]
