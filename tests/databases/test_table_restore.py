"""Test `restore --aside --table` on a lone PostgreSQL, where a second database is the copy."""
# ruff: noqa: S608  # the statements are constants

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from psycopg.conninfo import make_conninfo

from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.model.parsing.quoting import identifier
from citadelle.recovery.restore import table_load, table_role
from tests.databases._server import BASE, OWNER, until

COPY = "copy"
NOW = datetime(2027, 1, 8, 10, 15, tzinfo=UTC)
KEPT = "avant_20270108_101500_public"
PATIENTS = """
CREATE TABLE patients (id serial PRIMARY KEY, nom text);
INSERT INTO patients (nom) SELECT 'é' || n FROM generate_series(1, 100) n;
"""
STAYS = """
CREATE SCHEMA archives;
CREATE TABLE stays (id int GENERATED ALWAYS AS IDENTITY, year int, ward text,
  PRIMARY KEY (id, year)) PARTITION BY RANGE (year);
CREATE TABLE stays_new (id int NOT NULL, year int NOT NULL, ward text);
CREATE INDEX "named by hand" ON stays_new (ward);
ALTER TABLE stays ATTACH PARTITION stays_new FOR VALUES FROM (2025) TO (2030);
CREATE TABLE archives.stays PARTITION OF stays DEFAULT PARTITION BY HASH (id);
CREATE TABLE archives.even PARTITION OF archives.stays FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE archives.odd PARTITION OF archives.stays FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE INDEX ON stays (ward);
INSERT INTO stays (year, ward) SELECT 2020 + n % 10, 'w' || n FROM generate_series(1, 1000) n;
"""
CONSULTATIONS = """
CREATE TABLE consultations (
  patient int CONSTRAINT of_patient REFERENCES patients ON DELETE CASCADE);
COMMENT ON CONSTRAINT of_patient ON consultations IS 'l''clé';
INSERT INTO consultations VALUES (1), (2);
"""


class Database:
    """The application's database and its copy."""

    def __init__(self, server):
        self.server = server
        self.sql = server.as_owner
        self.source = table_load.Source(server.name, server.settings.pg_port, COPY, OWNER)

    def back_up(self, sql):
        """Run the application's SQL, then take the copy."""
        self.sql(sql)
        self.server.sql(
            f"CREATE DATABASE {COPY} OWNER {OWNER} TEMPLATE {identifier(BASE)} STRATEGY file_copy",
            "postgres",
        )

    def restore(self, table, now=NOW, first_lines=""):
        """Restore a table, and return the schemas that keep the former one."""
        port = self.server.settings.pg_port
        dsn = make_conninfo(port=port, user="loader", dbname=BASE, client_encoding="UTF8")
        psql = engine.exec_command(self.server.name, *table_load.PSQL, "-d", dsn, stdin=True)
        surveyed = table_load.survey(self.source, table)
        return table_load.replace(self.source, surveyed, psql, first_lines, now)

    def dump(self, database=BASE, *options):
        """Return the sorted lines of pg_dump, without the values of sequences."""
        script = 'pg_dump --encoding=UTF8 "$@" | grep -avE "^(.(un)?restrict|SELECT .*setval)"'
        text = self.server.sh(script, f"--dbname={make_conninfo(dbname=database)}", *options)
        return sorted(text.splitlines())

    def assert_as_it_was(self):
        """Drop what was set aside, and compare the whole database with the copy."""
        self.sql(
            r"""SELECT format('DROP SCHEMA %I CASCADE', nspname) FROM pg_namespace
            WHERE nspname ~ '^avant_' \gexec"""
        )
        assert self.dump() == self.dump(COPY)

    def refusal(self, table):
        """Return why a restore is refused, and check that it has changed nothing."""
        before = self.dump()
        with pytest.raises(CitadelleError) as refused:
            self.restore(table)
        assert self.dump() == before
        return str(refused.value)


@pytest.fixture
def db(server):
    server.sql(
        "DROP ROLE IF EXISTS reader, writer, gone, citadelle_audit, loader;"
        "CREATE ROLE reader; CREATE ROLE writer; CREATE ROLE gone; CREATE ROLE citadelle_audit;"
        f"CREATE ROLE loader LOGIN IN ROLE {OWNER}; ALTER ROLE loader SET role = {OWNER};"
        f"ALTER ROLE {OWNER} RESET ALL"
    )
    return Database(server)


@pytest.mark.parametrize("accident", ["DROP TABLE stays", "DELETE FROM stays WHERE id > 10"])
def test_partitions_come_back_with_their_rows(db, accident):
    db.back_up(STAYS)
    db.sql(accident)

    db.restore("public.stays")

    assert db.sql("SELECT count(*) FROM stays") == "1000"
    db.assert_as_it_was()


def test_partitions_of_today_are_all_set_aside(db):
    db.back_up(STAYS)
    db.sql(
        """ALTER TABLE stays DETACH PARTITION stays_new;
        CREATE TABLE stays_next PARTITION OF stays FOR VALUES FROM (2030) TO (2040);
        INSERT INTO stays (year) VALUES (2031)"""
    )

    assert db.restore("stays") == ["avant_20270108_101500_archives", KEPT]

    counts = f"SELECT count(*) FROM {KEPT}.stays UNION ALL SELECT count(*) FROM {KEPT}.stays_new"
    assert db.sql(counts).split() == ["501", "500"]
    db.assert_as_it_was()


@pytest.mark.parametrize("partition", ["stays_new", "archives.stays", "archives.odd"])
@pytest.mark.parametrize("accident", ["DROP TABLE", "DELETE FROM"])
def test_one_partition_comes_back_without_firing_its_parent_s_triggers(db, partition, accident):
    db.back_up(
        f"""{STAYS}
        CREATE TABLE wards (name text PRIMARY KEY);
        INSERT INTO wards SELECT ward FROM stays;
        ALTER TABLE stays ADD FOREIGN KEY (ward) REFERENCES wards;
        CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''fired''; END';
        CREATE TRIGGER fail AFTER INSERT ON stays FOR EACH ROW EXECUTE FUNCTION fail()"""
    )
    db.sql(f"{accident} {partition}")

    db.restore(partition)

    db.assert_as_it_was()


@pytest.mark.parametrize("table", ["stays", "stays_new"])
def test_keys_between_partitioned_tables_follow(db, table):
    db.back_up(
        f"""{STAYS}
        CREATE TABLE acts (id int, year int, FOREIGN KEY (id, year) REFERENCES stays)
          PARTITION BY LIST (year);
        CREATE TABLE all_acts PARTITION OF acts DEFAULT;
        INSERT INTO acts SELECT id, year FROM stays"""
    )
    db.sql("UPDATE stays_new SET ward = ''")

    db.restore(table)

    db.assert_as_it_was()


@pytest.mark.parametrize("table", ["patients", "children"])
def test_inheritance_children_come_back(db, table):
    """The column that the parent gains changes its place in the child."""
    db.back_up(
        f"""{PATIENTS}
        CREATE TABLE insured (fund text);
        CREATE TABLE children (school text) INHERITS (patients, insured);
        CREATE TABLE infants () INHERITS (children);
        ALTER TABLE patients ADD born date DEFAULT '2020-02-01';
        INSERT INTO children (school) VALUES ('a'); INSERT INTO infants (fund) VALUES ('b')"""
    )
    db.sql(f"DELETE FROM {table}")

    db.restore(table)

    assert db.sql("SELECT school, fund, born FROM children ORDER BY id").split() == [
        "a||2020-02-01",
        "|b|2020-02-01",
    ]
    assert db.sql("SELECT count(*) FROM insured") == "2"


@pytest.mark.parametrize(
    "accident", ["DROP TABLE patients CASCADE", "GRANT ALL ON patients TO gone"]
)
def test_rights_are_exactly_those_of_the_copy(db, accident):
    """Default privileges must not give back an access that had been revoked."""
    db.back_up(
        f"""ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader, writer;
        ALTER DEFAULT PRIVILEGES GRANT SELECT ON SEQUENCES TO reader;
        ALTER DEFAULT PRIVILEGES GRANT USAGE ON SCHEMAS TO reader;
        {PATIENTS}
        CREATE TABLE children () INHERITS (patients);
        REVOKE ALL ON patients, children, patients_id_seq FROM reader;
        REVOKE TRUNCATE ON patients FROM {OWNER};
        GRANT SELECT (id) ON patients TO reader;
        GRANT SELECT ON patients TO writer WITH GRANT OPTION;
        GRANT USAGE ON patients_id_seq TO PUBLIC"""
    )
    db.sql(accident)

    for schema in db.restore("patients"):
        assert db.sql(f"SELECT has_schema_privilege('reader', '{schema}', 'USAGE')") == "f"

    assert db.sql("SELECT has_table_privilege('reader', 'patients', 'SELECT')") == "f"
    db.assert_as_it_was()


def test_rights_survive_a_dropped_role_and_another_grantor(db):
    db.back_up(
        f"""{PATIENTS}
        GRANT SELECT ON patients TO gone, writer WITH GRANT OPTION;
        SET ROLE writer; GRANT SELECT ON patients TO reader"""
    )
    db.sql("DROP TABLE patients")
    # The copy shares its roles with the cluster here, so the role is dropped from the survey alone.
    surveyed = table_load.survey(db.source, "patients")
    for right in surveyed["rights"]:
        right["role"] = right["role"].replace("gone", "dropped")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(table_load, "survey", lambda *_: surveyed)
        db.restore("patients")

    readers = "SELECT has_table_privilege(r, 'patients', 'SELECT') FROM unnest('{%s}'::name[]) r"
    assert db.sql(readers % "reader,writer,gone").split() == ["t", "t", "f"]


def test_table_that_is_traced_today_is_traced(db):
    db.back_up(PATIENTS)
    db.server.sql(
        """CREATE FUNCTION public.audit() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
          IF tg_tag <> 'GRANT' AND to_regclass('public.patients') IS NOT NULL THEN
            GRANT SELECT ON public.patients TO citadelle_audit;
          END IF; END $$;
        CREATE EVENT TRIGGER audit ON ddl_command_end EXECUTE FUNCTION public.audit()"""
    )

    db.restore("patients")

    assert db.sql("SELECT has_table_privilege('citadelle_audit', 'patients', 'SELECT')") == "t"


def test_dependants_move_to_the_restored_table(db):
    db.back_up(
        f"""{PATIENTS}{CONSULTATIONS}
        CREATE TABLE towns (id int PRIMARY KEY);
        ALTER TABLE patients ADD town int REFERENCES towns, ADD mother int REFERENCES patients;
        CREATE STATISTICS correlated ON id, nom FROM patients;
        COMMENT ON INDEX patients_pkey IS 'key';
        CREATE POLICY own ON patients USING (id > 0);
        CREATE VIEW names WITH (security_barrier) AS SELECT * FROM patients WHERE id > 0
          WITH CHECK OPTION;
        GRANT SELECT ON names TO reader;
        CREATE VIEW grouped AS SELECT id, nom FROM patients GROUP BY id;
        CREATE MATERIALIZED VIEW indirect AS TABLE names;
        CREATE POLICY known ON consultations USING (patient IN (SELECT id FROM patients));
        CREATE FUNCTION total() RETURNS int8 RETURN (SELECT count(*) FROM patients);
        CREATE TABLE visitors (id int DEFAULT nextval('patients_id_seq'),
          patient int);
        INSERT INTO visitors VALUES (0, 999);
        ALTER TABLE visitors ADD FOREIGN KEY (patient) REFERENCES patients NOT VALID"""
    )
    db.sql("DELETE FROM patients WHERE id > 10")

    assert db.restore("public.patients") == [KEPT]

    assert db.sql("SELECT count(*), total() FROM names") == "100|100"
    assert db.sql(f"SELECT count(*) FROM {KEPT}.patients") == "10"
    keys = f"SELECT conname FROM pg_constraint WHERE conrelid = '{KEPT}.patients'::regclass"
    assert db.sql(f"{keys} AND contype = 'f'") == "patients_mother_fkey"
    db.assert_as_it_was()


def test_table_of_a_role_that_the_owner_inherits_keeps_that_role(db):
    db.server.sql(f"GRANT writer TO {OWNER}; GRANT CREATE ON SCHEMA public TO writer")
    db.back_up(
        f"""ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO reader;
        SET ROLE writer; {PATIENTS} CREATE VIEW names AS TABLE patients"""
    )

    db.restore("patients")

    db.assert_as_it_was()


def test_hundreds_of_partitions_come_back(db):
    db.back_up(
        r"""CREATE TABLE days (day int PRIMARY KEY) PARTITION BY LIST (day);
        SELECT format('CREATE TABLE day%s PARTITION OF days FOR VALUES IN (%1$s)', n)
        FROM generate_series(1, 200) n \gexec
        INSERT INTO days SELECT generate_series(1, 200)"""
    )

    db.restore("days")

    assert db.sql("SELECT count(*) FROM days") == "200"


def test_sequence_gives_no_number_twice(db):
    db.back_up(PATIENTS)
    db.sql("INSERT INTO patients (nom) VALUES ('101')")
    db.restore("patients")
    assert db.sql("SELECT nextval('patients_id_seq')") == "102"

    db.sql("TRUNCATE patients RESTART IDENTITY; INSERT INTO patients (nom) VALUES ('1')")
    db.restore("patients", NOW + timedelta(seconds=1))
    assert db.sql("SELECT nextval('patients_id_seq')") == "101"


def test_every_dependant_that_cannot_move_is_named(db):
    db.back_up(PATIENTS)
    db.sql(
        """CREATE MATERIALIZED VIEW frozen AS TABLE patients;
        CREATE FUNCTION everyone() RETURNS SETOF patients BEGIN ATOMIC TABLE patients; END;
        CREATE TABLE history (former patients[]);
        CREATE RULE erase AS ON DELETE TO history DO ALSO DELETE FROM patients;
        CREATE PUBLICATION shared FOR TABLE patients;
        CREATE VIEW movable AS TABLE patients;
        RESET ROLE; CREATE VIEW of_the_dba AS TABLE patients"""
    )

    said = db.refusal("patients")

    for name in ("frozen", "everyone", "column former", "rule erase", "shared", "of_the_dba"):
        assert name in said
    assert "public.movable" not in said


def test_dependants_that_do_not_fit_the_former_rows_and_columns_are_named(db):
    db.back_up(PATIENTS + CONSULTATIONS)
    db.sql(
        """ALTER TABLE patients ADD born date; CREATE VIEW ages AS SELECT born FROM patients;
        INSERT INTO patients (nom) VALUES ('new'); INSERT INTO consultations VALUES (101)"""
    )

    said = db.refusal("patients")

    assert "view public.ages" in said
    assert "of_patient" in said
    assert "(patient)=(101)" in said


def test_table_that_now_has_another_parent_is_refused(db):
    db.back_up(PATIENTS)
    db.sql("CREATE TABLE people (); ALTER TABLE patients INHERIT people")

    assert "public.patients (public.people)" in db.refusal("patients")


def test_table_moved_by_hand_is_refused_while_it_has_dependants(db):
    db.back_up(f"{PATIENTS} CREATE VIEW names AS TABLE patients")
    db.sql("CREATE SCHEMA avant; ALTER TABLE patients SET SCHEMA avant")
    # A real copy also has the OID of the database.
    surveyed = table_load.survey(db.source, "patients")
    surveyed["database"] = db.sql("SELECT oid FROM pg_database WHERE datname = current_database()")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(table_load, "survey", lambda *_: surveyed)
        assert "view public.names (avant.patients)" in db.refusal("patients")
        db.sql("DROP VIEW names")
        assert db.restore("patients") == []


@pytest.mark.parametrize(
    ("table", "reason"),
    [
        ("absent", "pas de table de ce nom"),
        ("names", "pas de table de ce nom"),
        ("x'); DROP TABLE patients; --\n\\q", "pas de table de ce nom"),
        ("cache", "UNLOGGED"),
        ("federated", "public.remote"),
        ("hidden", "row-level security"),
        ("measures", "hypertable"),
    ],
)
def test_table_whose_rows_cannot_be_read_is_refused(db, table, reason):
    db.back_up(
        f"""{PATIENTS} CREATE VIEW names AS TABLE patients; CREATE UNLOGGED TABLE cache ();
        CREATE TABLE hidden (); CREATE TABLE measures ();
        ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
        CREATE SCHEMA timescaledb_information;
        CREATE VIEW timescaledb_information.hypertables (hypertable_schema, hypertable_name)
          AS VALUES ('public', 'measures');
        CREATE TABLE federated ();
        RESET ROLE; CREATE FOREIGN DATA WRAPPER other;
        CREATE SERVER other FOREIGN DATA WRAPPER other;
        CREATE FOREIGN TABLE remote () INHERITS (federated) SERVER other"""
    )

    assert reason in db.refusal(table)


def test_rows_that_differ_from_the_copy_are_not_committed(db):
    """The load succeeds, but today's type rounds the values."""
    db.back_up("CREATE DOMAIN dose AS numeric(8, 3); CREATE TABLE doses AS SELECT 0.125::dose")
    db.sql("DROP TABLE doses; DROP DOMAIN dose; CREATE DOMAIN dose AS numeric(8, 1)")

    assert "n'ont pas les lignes" in db.refusal("doses")


def test_rights_that_differ_from_the_copy_are_not_committed(db):
    db.back_up(PATIENTS)
    db.server.sql(
        """CREATE FUNCTION public.reopen() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN
          IF tg_tag <> 'GRANT' AND to_regclass('public.patients') IS NOT NULL THEN
            GRANT SELECT ON public.patients TO reader;
          END IF; END $$;
        CREATE EVENT TRIGGER reopen ON ddl_command_end EXECUTE FUNCTION public.reopen()"""
    )

    assert "public.patients (reader)" in db.refusal("patients")


def test_dump_that_fails_changes_nothing(db, monkeypatch):
    db.back_up(PATIENTS)
    monkeypatch.setattr(table_load, "DUMP", f"{table_load.DUMP}\necho cut >&2; exit 1")

    assert "cut" in db.refusal("patients")


def test_load_that_fails_early_in_a_large_dump_gives_its_error(db):
    db.back_up(
        """CREATE TYPE mood AS ENUM ('sad');
        CREATE TABLE moods AS SELECT 'sad'::mood, repeat('x', 99) FROM generate_series(1, 200000)"""
    )
    db.sql("DROP TYPE mood CASCADE")

    assert 'type "public.mood" does not exist' in db.refusal("moods")


def test_any_name_and_any_settings_of_the_owner_give_the_same_values(db):
    name = '"l\'É $*\\ :x"."Sé""jours?%s"'
    db.back_up(
        f"""CREATE SCHEMA {name.partition(".")[0]};
        CREATE TABLE {name} ("a b" serial, at timestamptz, span interval, x float8, raw bytea,
          price money, doc json, twice float8 GENERATED ALWAYS AS (x * 2) STORED)
          PARTITION BY RANGE (at);
        CREATE TABLE "p\\1" PARTITION OF {name} FOR VALUES FROM ('2020-02-01') TO (MAXVALUE);
        INSERT INTO {name} VALUES (1, now(), '-1 day 2 s', 1 / 3.0, '\\x00', 1.5, '{{"a":  1}}');
        CREATE VIEW recent AS SELECT * FROM {name} WHERE at > '2021-03-04' AND x > 0.1234567891"""
    )
    for setting in (
        "datestyle = 'SQL, DMY'",
        "extra_float_digits = -10",
        "standard_conforming_strings = off",
        "default_transaction_read_only = on",
        "default_transaction_isolation = serializable",
    ):
        db.server.sql(f"ALTER ROLE {OWNER} SET {setting}; ALTER ROLE loader SET {setting}")
    for setting in ("timezone = 'Asia/Tokyo'", "bytea_output = escape"):
        db.server.sql(f"ALTER ROLE {OWNER} IN DATABASE {COPY} SET {setting}")

    db.restore(name)
    db.restore('"p\\1"', NOW + timedelta(seconds=1))

    db.assert_as_it_was()


@pytest.mark.parametrize("encoding", ["SQL_ASCII", "LATIN9", "WIN1251"])
def test_bytes_stay_the_same_in_any_encoding(db, encoding):
    db.server.sql(
        f"""DROP DATABASE {identifier(BASE)};
        CREATE DATABASE {identifier(BASE)} OWNER {OWNER} TEMPLATE template0
          ENCODING {encoding} LOCALE 'C'""",
        "postgres",
    )
    db.back_up(
        r"""CREATE TABLE "§" AS SELECT E'\xe9'::text AS nom;
        DO $$ BEGIN EXECUTE format('CREATE TABLE %I () INHERITS ("§")', E'\xe9'); END $$"""
    )
    db.sql('DELETE FROM "§"')

    db.restore('"§"')

    assert db.sql("SELECT nom = E'\\xe9' FROM \"§\"") == "t"


def test_secret_settings_reach_the_table_s_checks(db):
    db.back_up(
        """SET app.token = 'secret';
        CREATE TABLE signed (token text CHECK (token = current_setting('app.token')));
        INSERT INTO signed VALUES ('secret')"""
    )
    secret = table_role.SET_CONFIG.format("'app.token'", b"secret".hex())

    db.restore("signed", first_lines=secret)

    db.assert_as_it_was()


def test_table_that_a_transaction_holds_is_named(db, monkeypatch):
    db.back_up(PATIENTS + CONSULTATIONS)
    db.server.hold("BEGIN; TABLE public.consultations")
    monkeypatch.setattr(table_load, "REPLACE", table_load.REPLACE.replace("1..12", "1..2"))

    assert "verrou sur cette relation :\n  - public.consultations" in db.refusal("patients")


def test_sessions_wait_and_then_use_the_restored_table(db):
    """They hold a view or a referencing table while they wait, which must not be a deadlock."""
    db.back_up(
        f"""{PATIENTS}{CONSULTATIONS} CREATE VIEW names AS TABLE patients;
        CREATE FUNCTION slow() RETURNS bool RETURN true;
        ALTER TABLE patients ADD CHECK (id > 1 OR slow())"""
    )
    db.sql(
        """DELETE FROM patients WHERE id > 10;
        CREATE OR REPLACE FUNCTION slow() RETURNS bool RETURN pg_sleep(4) IS NOT NULL"""
    )
    with ThreadPoolExecutor(3) as pool:
        restore = pool.submit(db.restore, "patients")
        until(lambda: db.server.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        read = pool.submit(db.sql, "SELECT count(*) FROM names")
        write = pool.submit(db.sql, "INSERT INTO consultations VALUES (50) RETURNING patient")

        assert (restore.result(), read.result(), write.result()) == ([KEPT], "100", "50")


def test_logical_consumer_is_told_to_forget_the_former_rows(db):
    db.server.stop()
    db.server.start("-c wal_level=logical")
    db.back_up(PATIENTS)
    db.server.sql("CREATE PUBLICATION everything FOR ALL TABLES")
    db.server.sql("SELECT pg_create_logical_replication_slot('consumer', 'pgoutput')")

    db.restore("patients")

    kinds = db.server.sql(
        """SELECT string_agg(chr(get_byte(data, 0)), '') FROM pg_logical_slot_get_binary_changes(
          'consumer', NULL, NULL, 'proto_version', '1', 'publication_names', 'everything')"""
    )
    assert kinds.replace("R", "") == "BT" + "I" * 100 + "C"
