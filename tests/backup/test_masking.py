"""Test masks on one PostgreSQL; age and pg_restore alone open the result.

With CITADELLE_PG_IMAGE, which names a mask image, these tests need no cluster.
"""

import json
import re
from dataclasses import replace
from pathlib import Path

import pytest

from citadelle.base import files
from citadelle.base.errors import CitadelleError
from citadelle.clients import engine
from citadelle.databases.masking import mask_file, skeleton, tables
from citadelle.databases.sealed_writer import SealedWriter
from tests import masks
from tests.masks import KEY, apply

SCHEMA = Path(__file__).with_name("_masking.sql").read_text(encoding="utf-8")
MASK = """
patients:
  id: key
  ipp: {key: ipp}
  nom: key
  mail: key
  jeton: key
  naissance: {shift: id}
  dossier: {sql: "dossier - 'nom'  -- 100 %"}
  note: empty
  photo: key
  scan: keep
  poids: keep
  mere: key
'"Soins.é".Séjours 100%':
  patient: key
  ipp: {key: ipp}
  'l''entrée: "$1"': {shift: patient}
  poids: keep
courriers: empty
lettres: {texte: empty, auteur: {sql: "(SELECT length(texte) FROM ONLY courriers)"}}
historique: {ligne: keep}
"""
OPEN = 'age --decrypt --identity /tmp/identity | "$@"'


@pytest.fixture(scope="module")
def server(copy_server):
    engine.execute(copy_server.container, "age-keygen", "--output=/tmp/identity")
    copy_server.ask("CREATE ROLE app LOGIN PASSWORD 'x';")
    return copy_server


def database(server, sql=SCHEMA, options=""):
    return masks.database(server, sql, options)


def definitions(copy):
    return re.sub(rb"\\(un)?restrict .*", b"", b"".join(copy.dump("--schema-only", "--create")))


def opened(server, path, *argv):
    return engine.execute(server.container, "sh", "-c", OPEN, "sh", *argv, stdin=path.read_bytes())


@pytest.fixture(scope="module")
def dump(server, tmp_path_factory):
    apply(copy := database(server), MASK)
    recipient = engine.execute(server.container, "age-keygen", "-y", "/tmp/identity").strip()
    path = tmp_path_factory.mktemp("dump") / "dpi.dump.age"
    SealedWriter(copy, [recipient], 0, masked=True).write(path, print)
    return path


def test_no_name_and_no_secret_travels(server, dump):
    sql = opened(server, dump, "pg_restore", "--create", "--file=-")
    sql += opened(server, Path(f"{dump}.roles.age"), "cat")

    assert all(kept in sql for kept in ("SQL, DMY", '{"groupe": "A"}', "CREATE ROLE app"))
    for gone in ("zorglub", b"Zorglub".hex(), KEY, "citadelle_mask", "scram-", "user mapping"):
        assert gone not in sql.lower()


def test_the_manifest_describes_the_files(dump):
    manifest = json.loads(Path(f"{dump}.json").read_text())

    assert (manifest["masked"], manifest["sha256"]) == (True, files.digest(dump, "sha256"))
    assert manifest["roles"]["size"] == Path(f"{dump}.roles.age").stat().st_size
    assert len([*dump.parent.iterdir()]) == 3


def test_the_restored_rows_still_join(server, dump):
    server.ask("CREATE DATABASE target;")
    opened(server, dump, "pg_restore", "--exit-on-error", "--dbname=target")

    assert replace(server, database="target").ask("""SET search_path = public;
        SELECT count(*), count(*) FILTER (WHERE id = p.poids - 0.5) < 20 FROM patients p
        JOIN sejours s ON (id, p.ipp, naissance, p.poids) = (patient, s.ipp, entree::date, s.poids)
        JOIN noms USING (nom) WHERE majuscules = upper(nom)
        AND nom LIKE E'_______\\t_\\\\\\\\_\\n%';
        SELECT nextval('patients_id_seq') > max(id), length(lo_get(777)) FROM patients;
        SELECT abs(corr(n, poids)) < 0.5 FROM (SELECT row_number() OVER () n, poids FROM patients);
        SELECT (SELECT count(*) FROM courriers), * FROM lettres;
    """).split() == ["500|t", "t|0", "t", "1||7"]


def test_no_definition_changes(server):
    before = definitions(copy := database(server))
    apply(copy, MASK)

    assert definitions(copy).decode() == before.decode()


@pytest.mark.parametrize(
    ("column", "rule", "cause"),
    [
        ("nom", "(SELECT nomm)", 'column "nomm" does not exist'),
        ("nom", "unnest(ARRAY[nom, nom])", "set-returning"),
        ("nom", "repeat(nom, 3)", "trop longue (colonne nom,"),
        ("nom", "nom::int", "patients.nom : une valeur n'a pas le type"),
        ("mail", "lower(note)", "doublons (contrainte patients_mail_key"),
        ("ipp", "left(nom, 6)", "contrainte ipp_check"),
        ("poids", "0", "contrainte positif"),
        ("mere", "-1", "contrainte patients_mere_fkey"),
        ("nom", "nextval('patients_id_seq')", "rien écrire"),
        ("nom", "set_config('session_authorization', 'postgres', false)", "42501"),
        ("nom", "set_config('role', 'none', false) || pg_read_file('PG_VERSION')", "42501"),
        ("nom", "fichier()", "42501"),
        ("nom", "(SELECT max(rolpassword) FROM comptes)", "42501"),
    ],
)
def test_a_bad_rule_is_named_without_any_value(server, column, rule, cause):
    text = re.sub(rf"  {column}: .*", f'  {column}: {{sql: "{rule}"}}', MASK, count=1)
    with pytest.raises(CitadelleError, match=re.escape(cause)) as refusal:
        apply(database(server), text)

    assert "Zorgl" not in str(refusal.value) + engine.logs(server.container, lines=1000)


def test_a_table_that_others_reference_cannot_be_emptied(server):
    with pytest.raises(CitadelleError, match="contrainte vers_patient"):
        apply(database(server), "patients: empty\n" + MASK[MASK.index("'\"Soins") :])


def test_the_skeleton_names_every_column_that_is_dumped(server):
    found = tables.read(database(server))
    written = skeleton.completed(mask_file.parse(Path("m.yml"), ""), found)[0]
    expected = mask_file.parse(Path("m.yml"), MASK).entries

    assert written.entries.keys() == expected.keys()
    for name in (name for name in expected if expected[name].columns):
        assert written.entries[name].columns.keys() == expected[name].columns.keys()


def test_an_extension_table_needs_a_rule_if_it_is_dumped(server):
    copy = database(
        server,
        """CREATE EXTENSION citext; CREATE TABLE dumped AS SELECT 1 n; CREATE TABLE other (n int);
        ALTER EXTENSION citext ADD TABLE dumped; ALTER EXTENSION citext ADD TABLE other;
        UPDATE pg_extension SET extconfig = ARRAY['dumped'::regclass] WHERE extname = 'citext';""",
    )
    with pytest.raises(CitadelleError, match=r"pas de règle : public\.dumped\.n\.\n"):
        apply(copy, "")
    apply(copy, "dumped: empty")

    assert copy.ask("SELECT count(*) FROM public.dumped;") == "0"


@pytest.mark.parametrize("encoding", ["LATIN9", "WIN1252", "SQL_ASCII"])
def test_keys_fit_the_encoding(server, encoding):
    copy = database(
        server,
        """CREATE TABLE t (a varchar(9) UNIQUE, b text); INSERT INTO t SELECT x, x FROM
        generate_series(158, 255) n,
        convert_from(set_byte('Zorglub', 0, n), getdatabaseencoding()) x;
        """,
        f"TEMPLATE template0 LOCALE 'C' ENCODING {encoding}",
    )
    apply(copy, "t: {a: key, b: {keep, intended: true}}")

    changed = "SELECT count(DISTINCT b) FROM public.t WHERE a <> b AND octet_length(a) = 7;"
    assert copy.ask(changed) == "98"


def test_a_failed_dump_leaves_no_file(server, tmp_path):
    with pytest.raises(CitadelleError, match="age a échoué"):
        SealedWriter(server, ["age1faux"], 0).write(tmp_path / "x.dump.age", print)

    assert not [*tmp_path.iterdir()]
