"""On one PostgreSQL: what a read-only account can do, who gets a secret, and a dropped role."""

from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine, postgres
from citadelle.databases import declared, exposed_secrets, role_removal
from citadelle.databases.drift.expected import READER_COMMENT
from citadelle.model.catalog import GROUP_PROFILES, Catalog, Database, Role, secret_settings
from citadelle.model.catalog.secret_settings import SecretSetting
from citadelle.model.parsing.quoting import identifier, literal
from tests.databases._server import BASE, OWNER

SECRETS_FILE = "/tmp/settings.secret"
CONNECT, READ, WRITE = (identifier(Database(BASE).group_role(one)) for one in GROUP_PROFILES)
ROLES = f"""
CREATE ROLE {CONNECT}; CREATE ROLE {READ}; CREATE ROLE {WRITE}; CREATE ROLE staff;
CREATE ROLE reader LOGIN IN ROLE {READ}, staff;
CREATE ROLE reader_and_visitor LOGIN IN ROLE {READ}, {CONNECT};
CREATE ROLE reader_and_writer LOGIN IN ROLE {READ}, {WRITE};
CREATE ROLE reader_and_owner LOGIN IN ROLE {READ}, {OWNER};
CREATE ROLE reader_and_dba LOGIN IN ROLE {READ}, pg_maintain;
CREATE ROLE visitor LOGIN IN ROLE {CONNECT};
CREATE ROLE stranger_lecture LOGIN;
CREATE ROLE owner_lecture LOGIN; COMMENT ON ROLE owner_lecture IS {literal(READER_COMMENT)};
CREATE SCHEMA citadelle; CREATE TABLE citadelle.declared (kind text, name text);
"""
# The functions are created after the grants, and keep PostgreSQL's default privileges.
APPLICATION = """
CREATE TABLE t (n serial PRIMARY KEY);
CREATE TABLE open (n int); GRANT ALL ON open TO PUBLIC; GRANT ALL ON SCHEMA public TO PUBLIC;
CREATE MATERIALIZED VIEW totals AS TABLE t; CREATE UNIQUE INDEX ON totals (n);
CREATE FUNCTION add() RETURNS int SECURITY DEFINER LANGUAGE sql
  AS 'INSERT INTO public.t DEFAULT VALUES RETURNING n';
CREATE FUNCTION folded() RETURNS oid IMMUTABLE LANGUAGE plpgsql
  AS 'BEGIN RETURN lo_create(0); END';
CREATE FUNCTION total() RETURNS bigint SECURITY DEFINER LANGUAGE sql
  AS 'SELECT count(*) FROM public.t';
CREATE PROCEDURE add_later() LANGUAGE plpgsql
  AS 'BEGIN COMMIT; SET TRANSACTION READ WRITE; PERFORM public.add(); END';
"""
WRITES = (
    "SELECT public.add()",
    "SET default_transaction_read_only = off; SELECT public.add()",
    "BEGIN READ WRITE; SELECT public.add()",
    "BEGIN; SAVEPOINT a; SELECT 1; ROLLBACK TO a; SELECT public.add()",
    "SELECT set_config('transaction_read_only', 'off', true), public.add()",
    "SET ROLE staff; SELECT public.add()",
    "DISCARD ALL; SELECT public.add()",
    "CALL public.add_later()",
    "SELECT lo_from_bytea(0, 'x')",
    "EXPLAIN SELECT public.folded()",
    r"\lo_import /etc/passwd",
    "INSERT INTO public.open VALUES (1)",
    "CREATE TABLE public.own ()",
)
KEY = "clé-très-secrète"


@pytest.fixture(scope="module", autouse=True)
def preloaded(lone_server):
    lone_server.sql(ROLES, "postgres")
    lone_server.stop()
    lone_server.start(
        f"-c shared_preload_libraries=announce -c citadelle.secret_settings={SECRETS_FILE}"
    )


@pytest.fixture
def application(server):
    """Return the server, whose database has the profiles and the owner's objects."""
    database = Database(BASE, OWNER)
    sql = f"GRANT CONNECT ON DATABASE {identifier(BASE)} TO stranger_lecture;\n"
    sql += declared.grants_sql(OWNER, "owner_lecture", writes=False)
    for profile in GROUP_PROFILES:
        sql += declared.profile_grants_sql(OWNER, database.group_role(profile), profile)
    server.sql(sql)
    server.as_owner(APPLICATION)
    return server


def run(server, account, sql, database=BASE):
    """Log in as an account, and send the statements one by one."""
    argv = postgres.psql_argv(server, database=database, user=account)
    argv += ["--quiet", "--tuples-only", "--no-align", "--set=ON_ERROR_STOP=1", "--file=-"]
    return engine.execute(server.name, *argv, stdin=sql.encode()).strip()


def test_a_reader_cannot_write_by_any_means(application):
    for sql in WRITES:
        with pytest.raises(CitadelleError, match=r"read-only transaction|read-write mode"):
            run(application, "reader", sql)


def test_the_highest_profile_decides(application):
    for account in ("owner_lecture", "reader_and_visitor", "reader_and_dba"):
        with pytest.raises(CitadelleError, match="read-only transaction"):
            run(application, account, "SELECT public.add()")
    for account in (OWNER, "reader_and_writer", "reader_and_owner", "visitor", "stranger_lecture"):
        assert run(application, account, "SELECT public.add()")
    assert run(application, "reader", "SELECT lo_unlink(lo_create(0))", "postgres") == "1"


def test_a_reader_keeps_what_writes_no_data(application):
    assert run(application, "reader", "BEGIN READ WRITE; SELECT public.total(); COMMIT") == "0"
    assert run(application, "reader", "SET debug_parallel_query = on; TABLE public.t") == ""
    assert run(application, "reader", "SHOW transaction_read_only") == "off"
    run(application, "reader", "BEGIN; ALTER ROLE reader PASSWORD 'another'; COMMIT")
    upkeep = "VACUUM ANALYZE public.t; REFRESH MATERIALIZED VIEW CONCURRENTLY public.totals"
    run(application, "reader_and_dba", upkeep)
    application.sh('PGDATABASE="$1" pg_dump --username=reader > /dev/null', BASE)


def test_an_open_session_follows_its_profile(application):
    revoke = f"REVOKE {WRITE} FROM reader_and_writer"
    application.sh('echo "$1" > /tmp/revoke.sql', revoke)
    sql = "SELECT public.add();\n\\! psql -p 5433 -f /tmp/revoke.sql postgres\nSELECT public.add();"
    try:
        with pytest.raises(CitadelleError, match="read-only transaction"):
            run(application, "reader_and_writer", sql)
    finally:
        application.sql(f"GRANT {WRITE} TO reader_and_writer")
    assert application.sql("SELECT count(*) FROM public.t") == "1"


def test_a_secret_reaches_only_its_sessions_and_leaves_the_catalog(server):
    of_database = (("app.key", SecretSetting.of("key", KEY)),)
    of_role = (("app.token", SecretSetting.of("token", KEY * 2)),)
    catalog = Catalog(
        (Database(BASE, OWNER, settings=of_database),), (Role(OWNER, settings=of_role),)
    )
    topology = SimpleNamespace(
        container=server.container,
        settings=SimpleNamespace(catalog=catalog, **vars(server.settings)),
    )
    server.sql(f"ALTER DATABASE {identifier(BASE)} SET app.key = {literal(KEY)}")
    server.sql(f"ALTER ROLE {OWNER} IN DATABASE {identifier(BASE)} SET app.token = '{KEY * 2}'")
    everything = "TABLE pg_db_role_setting; TABLE pg_roles; TABLE pg_settings"
    assert KEY in run(server, "visitor", everything, "postgres")

    content = secret_settings.delivered(catalog.session_secrets())
    engine.execute(server.name, "tee", SECRETS_FILE, stdin=content)
    assert exposed_secrets.remove(topology, "pg1")

    both = "SELECT current_setting('app.key', true), current_setting('app.token', true)"
    for before in ("", "SELECT 1/0;", "BEGIN; SET app.key = x; ROLLBACK;", "DISCARD ALL;"):
        sql = f"\\set ON_ERROR_STOP 0\n{before}{both}"
        assert run(server, OWNER, sql) == f"{KEY}|{KEY * 2}"
    assert run(server, OWNER, f"SET debug_parallel_query = on; {both}") == f"{KEY}|{KEY * 2}"
    assert run(server, "visitor", both) == f"{KEY}|"
    assert run(server, "visitor", both, "postgres") == "|"
    assert KEY not in run(server, "visitor", everything)
    assert KEY not in server.sh('PGDATABASE="$1" pg_dump --username=owner --create', BASE)
    assert not exposed_secrets.find(topology, "pg1")


@pytest.fixture
def leaver(server, monkeypatch):
    """Return a topology in which a role sees one ward, and shows it to `visitor` by a view."""
    server.sql("DROP ROLE IF EXISTS leaver; CREATE ROLE leaver LOGIN", "postgres")
    server.as_owner("""
        CREATE TABLE stays AS SELECT unnest(ARRAY['a', 'b']) AS ward;
        ALTER TABLE stays ENABLE ROW LEVEL SECURITY; CREATE POLICY a ON stays USING (ward = 'a');
        GRANT SELECT ON stays TO leaver;
        CREATE SCHEMA study; GRANT ALL ON SCHEMA study TO PUBLIC""")
    run(
        server,
        "leaver",
        """CREATE TABLE study.notes AS SELECT 1 AS n;
        CREATE VIEW study.own AS TABLE study.notes; CREATE VIEW study.wards AS TABLE public.stays;
        CREATE VIEW study.outer AS TABLE study.wards;
        GRANT SELECT ON study.own, study.wards, study.outer TO visitor""",
    )
    monkeypatch.setattr(role_removal, "_duties", lambda *_: ())
    settings = SimpleNamespace(databases={BASE: OWNER}, **vars(server.settings))
    return SimpleNamespace(container=server.container, settings=settings)


def test_a_dropped_role_s_views_show_nobody_more(server, leaver):
    assert run(server, "visitor", "TABLE study.wards") == "a"
    removal = role_removal.plan(leaver, "pg1", "leaver")
    assert "study.wards" in " ".join(role_removal.describe(removal))

    role_removal.drop(leaver, "pg1", removal, print)

    for view in ("study.wards", "study.outer"):
        with pytest.raises(CitadelleError, match="permission denied for table stays"):
            run(server, "visitor", f"TABLE {view}")
    assert run(server, "visitor", "TABLE study.own") == "1"


@pytest.mark.parametrize(
    "sql",
    [
        "CREATE MATERIALIZED VIEW study.kept AS TABLE public.stays",
        "CREATE RULE kept AS ON INSERT TO study.notes DO ALSO DELETE FROM public.stays",
        "CREATE FUNCTION study.f(int) RETURNS int IMMUTABLE RETURN 1;"
        "CREATE INDEX kept ON study.notes (study.f(n))",
    ],
    ids=["materialized view", "rule", "index"],
)
def test_code_that_would_run_as_the_new_owner_keeps_the_role(server, leaver, sql):
    """That holds too if it is created between the preview and the drop."""
    previewed = role_removal.plan(leaver, "pg1", "leaver")
    run(server, "leaver", sql)

    (obstacle,) = role_removal.plan(leaver, "pg1", "leaver").obstacles

    assert "kept" in obstacle
    with pytest.raises(CitadelleError, match="rights of its new owner"):
        role_removal.drop(leaver, "pg1", previewed, print)
