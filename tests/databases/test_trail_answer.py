"""Test that `invoke trace` finds who read a table, and names each part that its answer lacks.

With CITADELLE_PG_IMAGE, these tests need no cluster.
"""

import csv
import io
import json

import pytest

from citadelle.base.errors import CitadelleError
from tests import standalone
from tests.databases import _trail
from tests.databases._server import OWNER
from tests.databases._trail import BASE, READER, now

PATIENTS = "public.patients"
TABLES = """
CREATE TABLE patients (id int, nom text) PARTITION BY RANGE (id);
CREATE TABLE patients_2026 PARTITION OF patients FOR VALUES FROM (0) TO (100);
CREATE TABLE patients_anonymes (id int);
CREATE TABLE sejours (id int);
CREATE VIEW vue AS SELECT * FROM patients;
"""
WRITE_RIGHTS = "INSERT, UPDATE, DELETE"
WHOLE = "Aucune partie de cette trace ne manque."


@pytest.fixture(scope="module")
def servers(request, tmp_path_factory):
    image = standalone.pg_image(request)
    folder = tmp_path_factory.mktemp("trail")
    with _trail.scene(image, folder, standby_log_size="16m") as found:
        yield found


@pytest.fixture
def scene(servers):
    """New tables, of which patients and patients_anonymes are audited from ``since`` on."""
    servers.primary.run("DROP SCHEMA public CASCADE; CREATE SCHEMA public;" + TABLES)
    servers.audit(PATIENTS, "public.patients_anonymes")
    servers.since = servers.check()
    return servers


def reads(scene, table=PATIENTS, *options, since=None):
    """Return the outcome of the question, with the number that each listed statement holds."""
    period = ("--since", since or scene.since)
    done = scene.trace("--table", table, "--kind", "lecture", *period, *options)
    done.numbers = [int(line.split()[1]) for line in done.stdout.splitlines()[1::2]]
    return done


def test_table_is_matched_exactly_through_partitions_and_views_on_every_node(scene):
    scene.primary.run(
        """
        SELECT 1 FROM patients; SELECT 2 FROM patients_2026; SELECT 3 FROM vue;
        SELECT 90 FROM patients_anonymes WHERE 'public.patients' <> '';
        SET quote_all_identifiers = on; SELECT 4 FROM patients;
        """,
        READER,
    )
    scene.standby.run("SELECT 5 FROM patients", READER)
    scene.primary.run("SET pgaudit.log = 'all'; SELECT 6 FROM public.patients", "postgres")
    until = now()
    scene.primary.run("SELECT 91 FROM patients", READER)
    scene.check()

    done = reads(scene, "Public.PATIENTS", "--until", until)

    assert (done.numbers, done.returncode) == ([1, 2, 3, 4, 5, 6], 0), done.stderr
    assert "sur pg1, pg2. Sont cherchées les lectures de public.patients (base dpi)" in done.stderr
    assert WHOLE in done.stderr
    assert reads(scene, "public.patients_2026").numbers == [1, 2, 3, 4, 5, 6, 91]


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (
            "--table public.sejours --kind lecture",
            "lectures de public.sejours (base dpi) n'étaient",
        ),
        ("--table public.patients", "écritures de public.patients (base dpi) n'étaient pas"),
        ("--table public.patient --kind lecture", "public.patient n'est pas une table tracée"),
        ("--about public.sejours", "lectures de public.sejours (base dpi) n'étaient pas"),
        ("--kind écriture", "les écritures des tables n'étaient pas tracées"),
    ],
)
def test_question_about_what_is_not_traced_fails(scene, options, said):
    scene.primary.run("SELECT 1 FROM sejours", READER)
    scene.check()

    done = scene.trace(*options.split(), "--since", scene.since)

    assert (done.stdout, done.returncode) == ("", 1)
    assert said in done.stderr


def test_time_before_a_table_was_traced_is_named_and_applying_again_costs_nothing(scene):
    scene.primary.run("SELECT 90 FROM sejours", READER)
    scene.audit(PATIENTS, "public.sejours")
    traced_since = scene.check()
    scene.primary.run("SELECT 1 FROM sejours", READER)
    scene.check()

    done = reads(scene, "public.sejours")

    assert (done.numbers, done.returncode) == ([1], 1)
    assert "sur pg1, pg2 : les lectures de public.sejours (base dpi) n'étaient" in done.stderr
    assert reads(scene, "public.sejours", since=traced_since).returncode == 0
    assert reads(scene).returncode == 0
    assert scene.trace("--kind", "lecture", "--since", scene.since).returncode == 1


def test_partition_counts_while_it_is_attached(scene):
    scene.primary.run(
        "SELECT 90 FROM patients_anonymes; ALTER TABLE patients_anonymes ADD nom text"
    )
    scene.primary.run("SELECT 91 FROM patients_anonymes")
    scene.check()
    scene.primary.run("ALTER TABLE patients ATTACH PARTITION patients_anonymes DEFAULT")
    scene.primary.run("SELECT 1 FROM patients_anonymes")
    scene.check()
    scene.primary.run("SELECT 2 FROM patients_anonymes")
    scene.primary.run("ALTER TABLE patients DETACH PARTITION patients_anonymes")
    scene.check()
    scene.primary.run("SELECT 92 FROM patients_anonymes")

    done = reads(scene)

    assert (done.numbers, done.returncode) == ([1, 2], 0), done.stderr


def test_renamed_table_is_found_under_both_names(scene):
    scene.primary.run("SELECT 1 FROM patients; ALTER TABLE patients RENAME TO malades")
    scene.check()
    scene.primary.run("SELECT 2 FROM malades")
    scene.check()

    for name in (PATIENTS, "public.malades"):
        done = reads(scene, name)
        assert (done.numbers, done.returncode) == ([1, 2], 0), done.stderr


def test_names_that_a_migration_uses_between_two_checks_are_found(scene):
    scene.primary.run(
        """
        BEGIN;
        CREATE TABLE lot PARTITION OF patients DEFAULT;
        SELECT 1 FROM lot;
        ALTER TABLE patients RENAME TO ancienne;
        SELECT 2 FROM ancienne;
        CREATE TABLE patients (id int);
        DROP TABLE ancienne CASCADE;
        COMMIT;
        SELECT 3 FROM patients;
        """
    )
    scene.check()

    done = reads(scene)

    assert (done.numbers, done.returncode) == ([1, 2, 3], 0), done.stderr


def test_privilege_revoked_by_hand_is_a_gap_even_if_it_is_back_at_the_next_check(scene):
    revoke = "SET event_triggers = off; REVOKE ALL ON public.patients_2026 FROM citadelle_audit;"
    scene.primary.sql(revoke, BASE)
    scene.primary.run("SELECT 90 FROM patients_2026; CREATE TABLE autre ()")
    restored = scene.check()

    done = reads(scene)
    assert (done.numbers, done.returncode) == ([], 1)
    assert "la trace de public.patients (base dpi) a été retirée puis remise" in done.stderr

    scene.primary.sql(revoke, BASE)
    scene.check()
    done = reads(scene, since=restored)
    assert "lectures de public.patients_2026 (base dpi) n'étaient pas tracées" in done.stderr


def test_role_that_escapes_pgaudit_is_a_gap(scene):
    scene.primary.sql(f"ALTER ROLE {READER} SET pgaudit.role = ''", BASE)
    scene.check()
    scene.primary.sql(f"ALTER ROLE {READER} RESET ALL", BASE)
    scene.check()

    assert "n'étaient pas tracées" in reads(scene).stderr


def writes(scene, table=PATIENTS):
    """Return the author, the command and the text of each write, from a complete answer."""
    scene.check()
    done = scene.trace("--table", table, "--kind", "écriture", "--since", scene.since)
    assert done.returncode == 0, done.stderr
    lines = done.stdout.splitlines()
    return [
        (title.split()[3], title.partition(" : écriture ")[2], text.strip())
        for title, text in zip(lines[::2], lines[1::2], strict=True)
    ]


def test_read_by_a_security_definer_function_is_traced_for_any_caller(scene):
    scene.primary.run(
        """CREATE FUNCTION lit() RETURNS text LANGUAGE sql SECURITY DEFINER
        AS 'SELECT 1 FROM public.patients; SELECT current_user'"""
    )
    scene.primary.run("SELECT lit()", OWNER)
    answer = scene.primary.run("SELECT public.lit()", READER)
    scene.check()

    done = reads(scene)

    assert OWNER in answer
    assert (done.numbers, done.returncode) == ([1, 1], 0), done.stderr
    assert [line.split()[3] for line in done.stdout.splitlines()[::2]] == [OWNER, READER]


def test_write_by_a_security_definer_trigger_is_traced(scene):
    scene.audit(PATIENTS, rights=WRITE_RIGHTS)
    scene.since = scene.check()
    scene.primary.run(
        """
        CREATE FUNCTION admet() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
        AS 'BEGIN INSERT INTO public.patients VALUES (new.id); RETURN new; END';
        CREATE TRIGGER admet BEFORE INSERT ON sejours FOR EACH ROW EXECUTE FUNCTION admet();
        GRANT INSERT ON sejours TO PUBLIC;
        """
    )
    scene.primary.run("INSERT INTO public.sejours VALUES (47)", READER)

    ((author, command, text),) = writes(scene)

    assert (author, command) == (READER, "INSERT public.patients")
    assert "47" in text


def test_truncate_is_traced_as_a_write_of_each_audited_table(scene):
    """The privilege of TRUNCATE is enough for it, and a refused one is no write."""
    scene.primary.run(
        f"""
        ALTER TABLE sejours ADD PRIMARY KEY (id);
        ALTER TABLE patients ADD FOREIGN KEY (id) REFERENCES sejours;
        GRANT TRUNCATE ON patients_2026 TO {READER};
        """
    )
    scene.audit(PATIENTS, rights=WRITE_RIGHTS)
    scene.since = scene.check()
    scene.primary.run("TRUNCATE patients_anonymes; TRUNCATE sejours CASCADE")
    scene.primary.run("DO 'BEGIN TRUNCATE public.patients_2026; END'", READER)
    with pytest.raises(CitadelleError, match="permission denied"):
        scene.primary.run("TRUNCATE public.patients", READER)

    assert writes(scene) == [
        (OWNER, "TRUNCATE TABLE public.patients", "TRUNCATE sejours CASCADE"),
        (OWNER, "TRUNCATE TABLE public.patients_2026", "TRUNCATE sejours CASCADE"),
        (READER, "TRUNCATE TABLE public.patients_2026", "TRUNCATE public.patients_2026"),
    ]
    everything = scene.trace("--kind", "écriture", "--since", scene.since).stdout
    assert "patients_anonymes" not in everything


def test_every_table_is_traced_only_on_the_nodes_that_were_restarted_for_it(scene):
    def restart(node, *classes):
        node.stop()
        node.check()
        node.start(*classes)

    try:
        restart(scene.primary, "ddl,role,read,function")
        half = scene.check()
        restart(scene.standby, "ddl,role,read,function")
        both = scene.check()
        restart(scene.standby, "ddl,role,read,function")
        scene.standby.run("SELECT 1 FROM sejours", READER)
        scene.check()

        assert ", sur pg2 : les lectures de" in reads(scene, "public.sejours", since=half).stderr
        done = reads(scene, "public.sejours", since=both)
        assert (done.numbers, done.returncode) == ([1], 0), done.stderr
        assert scene.trace("--kind", "lecture", "--since", both).returncode == 0
        assert scene.trace("--kind", "lecture", "--since", half).returncode == 1
    finally:
        restart(scene.primary)
        restart(scene.standby)


def test_names_that_need_quotes_or_another_encoding_are_found(scene):
    create = "CREATE DATABASE latin ENCODING LATIN1 LOCALE 'C' TEMPLATE template0"
    scene.primary.sql(create, "postgres")
    name = 'public."Séjours, ""2026"""'
    for database in (BASE, "latin"):
        scene.audit(name, database=database)
        scene.primary.run(f"SET client_encoding = utf8; CREATE TABLE {name} ()", OWNER, database)
    since = scene.check()
    for number, database in enumerate((BASE, "latin")):
        read = f"SET client_encoding = utf8; SELECT {number} FROM {name}"  # noqa: S608  # constants
        scene.primary.run(read, READER, database)

    done = reads(scene, name, since=since)

    assert (done.numbers, done.returncode) == ([0, 1], 0), done.stderr
    assert reads(scene, name, "--base", "latin", since=since).numbers == [1]


def test_csv_keeps_text_as_text_and_the_summary_counts_each_account(scene):
    formula = '=HYPERLINK("x");@1'
    statement = "SELECT 1, 'é;\n=1+1' FROM patients"
    scene.primary.run(f"SET application_name = '{formula}'; {statement}; TABLE vue", READER)
    scene.primary.run("TABLE patients")
    question = ("--table", PATIENTS, "--since", scene.since)

    text = scene.trace(*question, "--csv", TZ="Indian/Reunion").stdout
    head, first, *_, last = csv.reader(io.StringIO(text.removeprefix("\ufeff")), delimiter=";")
    summary = scene.trace(*question, "--summary", "--json").stdout.splitlines()
    sheet = scene.trace(*question, "--kind", "lecture", "--summary", "--csv").stdout.splitlines()

    row = dict(zip(head, first, strict=True))
    assert text.startswith('\ufeff"date";"fuseau";')
    assert (row["compte"], row["fuseau"]) == (READER, "UTC+04:00")
    assert row["application"] == "'=HYPERLINK(\"x\");'@1"
    assert row["texte"] == "SELECT 1, 'é;\\n=1+1' FROM patients"
    assert "les écritures de public.patients (base dpi) n'étaient pas tracées" in last[0]
    counts = [(one["user"], one["counts"]) for one in map(json.loads, summary)]
    assert counts == [(READER, {"lecture": 2}), (OWNER, {"lecture": 1})]
    assert [line.split(";")[:2] for line in sheet[1:]] == [
        [f'"{READER}"', "2"],
        [f'"{OWNER}"', "1"],
    ]


def test_lines_dropped_on_a_full_disk_are_named_even_if_no_check_saw_it(scene):
    filler = f"{scene.standby.log}/filler"
    scene.standby.sh('cat /dev/zero > "$1" 2> /dev/null || true', filler)
    scene.standby.run("SELECT 1 FROM patients;" * 50, READER)
    while_full = reads(scene)
    scene.standby.sh('rm "$1"', filler)
    scene.standby.run("SELECT 2 FROM patients", READER)
    since = scene.check()
    done = reads(scene)

    assert "sur pg2 : le disque des journaux était plein" in while_full.stderr
    assert (done.numbers[-1], done.returncode) == (2, 1)
    assert len(done.numbers) < 50
    # The line that was cut is about another table, but any line may have been lost after it.
    for answer in (done, reads(scene, "public.patients_anonymes")):
        assert "sur pg2 : des lignes n'ont pas été écrites" in answer.stderr
    assert reads(scene, since=since).returncode == 0


def test_restore_keeps_the_earlier_answer_and_names_what_it_stopped_tracing(scene):
    """The standby is promoted from a copy that is older than the tracing of sejours."""
    standby = scene.standby
    standby.stop()
    scene.audit(PATIENTS, "public.sejours")
    scene.primary.check()
    since = now()
    scene.primary.run("SELECT 1 FROM sejours; SELECT 2 FROM patients", READER)
    until = now()
    scene.primary.check()
    scene.primary.stop()
    scene.primary.sh('rm -r $PGDATA; cp -a "$1" $PGDATA; rm $PGDATA/standby.signal', standby.data)
    scene.primary.start()
    scene.primary.run("SELECT 90 FROM sejours; SELECT 3 FROM patients", READER)
    scene.primary.check()

    before = reads(scene, "public.sejours", "--until", until, since=since)
    after = reads(scene, "public.sejours", since=since)
    patients = reads(scene, since=since)

    assert (before.numbers, before.returncode) == ([1], 0), before.stderr
    assert (after.numbers, after.returncode) == ([1], 1)
    assert "sur pg1 : les lectures de public.sejours (base dpi) n'étaient" in after.stderr
    assert (patients.numbers, patients.returncode) == ([2, 3], 0), patients.stderr
