"""Test the rules of a mask and the comparison of its result, on one PostgreSQL."""

import json
import re

import pytest

from tests.masks import accepted_draft, apply, ask, database, refusal

# Each person has a name of their own, which begins with Z.
ROWS = """
SELECT n, nom, (284037512345678 + n * 1000003)::text AS nir,
  date '1950-01-01' + n * 37 AS naissance, (ARRAY['F', 'M'])[1 + n % 2] AS sexe, 40 + n AS poids,
  (ARRAY['Paris', 'Brest'])[1 + n / 290] AS ville, (10000 + n * 250)::text AS cp,
  jsonb_build_object('patronyme', nom, 'groupe', 'A') AS dossier
FROM generate_series(1, 300) n,
  concat('Z', translate(left(md5(n::text), 8), '0123456789', 'ghijklmnop')) nom
"""
PEOPLE = f"CREATE TABLE p AS {ROWS};"
# Each rule is tried on a copy of a column.
LEAKS = [
    ("nom", "upper(nom)"),
    ("nom", "'M.' || nom || n"),
    ("nom", "CASE WHEN n = 7 THEN nom ELSE 'X' END"),
    ("nom", "lag(nom) OVER ()"),
    ("nom", "to_json(p)"),
    ("nom", "'né le ' || naissance"),
    ("nom", "to_char(naissance, 'DD/MM/YYYY')"),
    ("nom", "left(nom, 5)"),
    ("nom", "substr(nom, 2, 7)"),
    ("nom", "reverse(nom)"),
    ("nir", "left(nir, 7) || '00000000'"),
    ("nom::bytea", "nom::bytea"),
    ("ARRAY[nom]", "ARRAY['x', nom]"),
    ("nir", "left(nir, 13) || '00'"),
    ("naissance", "coalesce(naissance, '2000-01-01')"),
    ("naissance", "CASE WHEN n < 30 THEN naissance ELSE '2000-02-02' END"),
    ("naissance", "naissance + n % 3 * 100"),
    ("poids", "poids + 0"),
    ("cp", "trim(cp)"),
    ("dossier", "dossier - 'nom'"),
]
WEAK = [
    ("nom", "md5(nom)"),
    ("nom", "encode(nom::bytea, 'base64')"),
    ("naissance", "naissance + 30"),
    ("naissance::timestamp", "naissance + interval '1 hour'"),
]
HARMLESS = [
    ("nom", "CASE WHEN nom IS NOT NULL THEN 'Patient ' || n END"),
    ("naissance::text", "to_char(naissance, 'YYYY-MM-01')"),
    ("nom", "'Patient ' || n"),
    ("nom", "left(nom, 1) || '.'"),
    ("nom", "md5(n::text)"),
    ("ville", "'Paris'"),
    ("ville", "(ARRAY['Paris', 'Brest'])[1 + n % 2]"),
    ("sexe", "chr(70 + n % 3 * 7)"),
    ("naissance", "date_trunc('month', naissance)"),
    ("naissance", "naissance + n % 7"),
    ("poids", "round(poids, -1)"),
    ("poids", "extract(year FROM naissance)"),
    ("cp", "left(cp, 2) || '000'"),
    ("dossier", "dossier - 'patronyme'"),
]
RULES = "n: keep, nom: last_name, nir: empty, naissance: {shift: n}, sexe: keep, poids: empty, "
RULES += "ville: city, cp: postal_code, dossier: empty"
HOSPITAL = """
CREATE EXTENSION btree_gist;
CREATE DOMAIN court AS varchar(8);
CREATE TABLE patients (id serial PRIMARY KEY, "nomUsuel" court, "Prénoms" court[], tel char(14),
  nir numeric(13) UNIQUE, naissance date, mere int REFERENCES patients, rang int,
  initiale text GENERATED ALWAYS AS (left("nomUsuel", 1)) STORED);
INSERT INTO patients SELECT n, 'Zorg' || n, '[0:2]={"Zorg, \\"é",NULL,""}', nullif(n, 1),
  2840375123000 + n, date '1980-01-01' + n, nullif(n - 1, 0), n FROM generate_series(1, 200) n;
CREATE TABLE sejours (id int PRIMARY KEY, patient bigint REFERENCES patients, periode tstzrange,
  visites date[], EXCLUDE USING gist (patient WITH =, periode WITH &&));
INSERT INTO sejours SELECT id, id, tstzrange(naissance + time '10:00', 'infinity'),
  ARRAY[naissance + 3, NULL] FROM patients;
CREATE TABLE actes (sejour int REFERENCES sejours, fait timestamptz) PARTITION BY HASH (sejour);
CREATE TABLE tous PARTITION OF actes FOR VALUES WITH (MODULUS 1, REMAINDER 0);
INSERT INTO actes SELECT id, lower(periode) + interval '2400 h' FROM sejours;
CREATE TABLE sans_colonne ();
"""
ACCOUNTS = """
CREATE EXTENSION citext;
CREATE TABLE t (n int PRIMARY KEY, nom citext UNIQUE, court char(3) UNIQUE, tel text UNIQUE,
  mail varchar(24));
CREATE UNIQUE INDEX ON t (lower(mail));
INSERT INTO t SELECT n, 'Zorg' || n, to_hex(n), '06' || 12340000 + n, n || '@chu.fr'
FROM generate_series(1, {}) n;
CREATE TABLE a (n int, nom citext REFERENCES t (nom), tel char(12) REFERENCES t (tel));
INSERT INTO a SELECT n, upper(nom), tel FROM t;
"""


def with_rules(server, rules, option=""):
    """Return a database that has one more column for each rule, and its mask."""
    columns = "".join(f", {source} AS c{n}" for n, (source, _) in enumerate(rules))
    copy = database(server, f"CREATE TABLE p AS SELECT *{columns} FROM ({ROWS});")  # noqa: S608  # constants
    more = "".join(
        f", c{n}: {{sql: {json.dumps(sql)}{option}}}" for n, (_, sql) in enumerate(rules)
    )
    return copy, f"p: {{{RULES}{more}}}"


def test_every_leak_is_named_in_one_run_without_its_values(copy_server):
    rules = LEAKS + HARMLESS
    said = refusal(*with_rules(copy_server, rules))

    assert [rules[int(n)] for n in re.findall(r"c(\d+) laisse passer", said)] == LEAKS
    assert "est calculée" not in said
    assert not re.search(r"z[a-p]{4}|\d{5}", said.lower())


def test_a_hash_or_a_fixed_offset_stops_the_dump(copy_server):
    rules = WEAK + HARMLESS
    said = refusal(*with_rules(copy_server, rules))

    assert [rules[int(n)] for n in re.findall(r"public.p.c(\d+)", said)] == WEAK


def test_an_intended_leak_passes_and_other_masked_values_are_still_reported(copy_server):
    warnings = apply(*with_rules(copy_server, LEAKS + WEAK, ", intended: true"))

    assert [warning.split()[0] for warning in warnings] == ["public.p.c4", "public.p.c19"]
    assert "masquées dans public.p.nir (300 lignes)" in warnings[0]


def test_a_value_that_a_rule_takes_from_an_emptied_table_is_a_leak(copy_server):
    titles = "CREATE TABLE t AS SELECT n, 'x' AS titre, current_date AS jour FROM p;"
    copy = database(copy_server, PEOPLE + titles)
    mask = """
p: empty
t:
  n: keep
  titre: {sql: "SELECT nom FROM p WHERE p.n = t.n"}
  jour: {sql: "SELECT naissance FROM p WHERE p.n = t.n"}"""
    said = refusal(copy, mask)

    assert "t.titre laisse passer de vraies valeurs de public.p." in said
    assert "t.jour laisse passer de vraies valeurs de public.p.naissance" in said


def test_a_masked_name_in_a_kept_column_stops_the_dump_unless_it_is_intended(copy_server):
    letters = "CREATE TABLE t AS SELECT 'Vu ' || upper(nom) a, nom b, 'Bonjour' c FROM p;"
    mask = f"p: {{{RULES}}}\nt: {{a: keep, b: {{keep, intended: true}}, c: keep}}"
    said = refusal(database(copy_server, PEOPLE + letters), mask)
    intended = mask.replace("a: keep", "a: {keep, intended: true}")

    assert "t.a est gardée, et contient des valeurs masquées dans public.p.nom (300" in said
    assert said.count("est gardée") == 1
    assert apply(database(copy_server, PEOPLE + letters), intended) == []


def test_all_the_failures_of_one_table_come_in_one_run(copy_server):
    copy = database(
        copy_server,
        """CREATE TABLE t (a int CHECK (a > 0), b text UNIQUE, c varchar(2), d int NOT NULL);
        INSERT INTO t VALUES (1, 'a', 'a', 1), (2, 'b', 'b', 2);
        CREATE TABLE u AS SELECT 'Zorglub' e, 1.5 f FROM generate_series(1, 3000);""",
    )
    mask = """
t: {a: {sql: "0"}, b: {sql: "'x'"}, c: {sql: "'long'"}, d: {sql: "NULL"}}
u: {e: {sql: "e::date"}, f: key}"""
    said = refusal(copy, mask)

    for fault in ("t_a_check", "t_b_key", "colonne c", "colonne d", "u.e :", "u.f :"):
        assert said.count(fault) == 1
    assert "Zorglub" not in said


def test_the_accepted_draft_keeps_each_persons_durations_across_tables(copy_server):
    decided = "patients:\n  rang: keep\nsejours:\n  id: keep\n"
    apply(copy := database(copy_server, HOSPITAL), accepted_draft(copy, decided, "patients"))

    assert ask(
        copy,
        """SELECT count(*), count(DISTINCT naissance - rang) > 100, count(tel)
        FROM patients p JOIN sejours s ON patient = p.id JOIN actes ON sejour = s.id
        WHERE s.id = rang AND lower(periode) = naissance + time '10:00'
          AND visites[1] = naissance + 3 AND fait - lower(periode) = '2400 h'
          AND naissance < date '1980-01-01' + rang AND p::text !~ 'Zorg|2840375123'
          AND "Prénoms"::text ~ '^.0:2.=.[^,]+,NULL,"".$';
        SELECT count(*), count(*) FILTER (WHERE a.id = a.rang) < 20
        FROM patients a JOIN patients b ON (a.mere, a.rang - 1) = (b.id, b.rang);""",
    ) == ["200|t|199", "199|t"]


def test_composite_and_inherited_keys_follow_their_rows(copy_server):
    copy = database(
        copy_server,
        """CREATE TABLE t (site char(6), id int, chef int, n int, PRIMARY KEY (site, id),
          FOREIGN KEY (chef, site) REFERENCES t (id, site));
        INSERT INTO t SELECT E'A\\\\é', n, nullif(n - 1, 0), n FROM generate_series(1, 99) n;
        CREATE TABLE anciens () INHERITS (t); INSERT INTO anciens TABLE t;""",
    )
    apply(copy, "t: &t {site: key, id: key, chef: key, n: keep}\nanciens: *t")

    joined = "SELECT count(*) FROM ONLY t JOIN anciens a USING (site) "
    assert ask(copy, f"{joined} WHERE (t.id, t.n + 1) = (a.chef, a.n);") == ["98"]


def test_unique_values_join_and_stay_the_same_when_rows_are_added(copy_server):
    mask = "t: {n: keep, nom: last_name, court: first_name, tel: phone, mail: email}\n"
    mask += "a: {n: keep, nom: last_name, tel: phone}"
    refreshes = []
    for rows in (1000, 2000):
        apply(copy := database(copy_server, ACCOUNTS.format(rows)), mask)
        refreshes.append(ask(copy, "SELECT t.* FROM t NATURAL JOIN a ORDER BY n;"))

    assert len(refreshes[1]) == 2000
    assert refreshes[1][:1000] == refreshes[0]


@pytest.mark.parametrize("encoding", ["LATIN1", "WIN1251", "SQL_ASCII"])
def test_values_fit_the_encoding(copy_server, encoding):
    copy = database(
        copy_server,
        """CREATE TABLE t (a varchar(7) UNIQUE, b varchar(7) UNIQUE, c text);
        INSERT INTO t SELECT x, x, x FROM generate_series(161, 255) n,
        convert_from(set_byte('Zorglub', 0, n), getdatabaseencoding()) x;""",
        f"TEMPLATE template0 LOCALE 'C' ENCODING {encoding}",
    )
    apply(copy, "t: {a: key, b: first_name, c: city}")

    assert ask(copy, "SELECT count(*) FROM t WHERE t::text !~ 'orglub';") == ["95"]


def test_a_kept_byte_that_utf8_lacks_does_not_stop_the_comparison(copy_server):
    sql = "CREATE TABLE t AS SELECT chr(129) || ' Zoé Zorglébier' a; "
    sql += "CREATE TABLE p AS SELECT 'ZORGLEBIER' nom;"
    copy = database(copy_server, sql, "TEMPLATE template0 LOCALE 'C' ENCODING WIN1252")

    assert "t.a est gardée" in refusal(copy, "t: {a: keep}\np: {nom: last_name}")


def test_values_do_not_change_with_the_release_or_the_image(copy_server):
    rules = (
        "full_name",
        "address",
        "city",
        "postal_code",
        "nir",
        "iban",
        "phone",
        "email",
        "label",
        "key",
    )
    columns = ", ".join(f"'Dupont' AS {rule}" for rule in rules)
    copy = database(copy_server, f"CREATE TABLE t AS SELECT {columns}, date '2020-05-17' AS shift;")
    apply(copy, json.dumps({"t": {rule: rule for rule in (*rules, "shift")}}))

    assert ask(copy, "TABLE t;")[0].split("|") == [
        "Sylvie Charpentier",
        "64 rue Joséphine Gilbert",
        "Maillot-les-Bains",
        "06240",
        "181104664251157",
        "FR7699999157626375194315578",
        "0353014860",
        "capucine.delattre.gphdgl@example.org",
        "ugeicbevuzmb",
        "Djfkkv",
        "2020-01-24",
    ]
