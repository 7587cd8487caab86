"""Test how a mask file is read, completed, and checked against a database's tables."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.databases.masking import checks, job, mask_file, skeleton, suggestions
from citadelle.databases.masking.plan import Plan
from citadelle.databases.masking.tables import Column, Constraint, ForeignKey, Table
from citadelle.model.env import private_files

ID = Column("id", 1, "integer", "integer", "N", required=True, element="integer")
NAME = Column("prénom", 2, "text", "text", "S", element="text", length=20)
FLAG = Column("no", 3, "boolean", "boolean", "B")
TO_A = ForeignKey("vers_a", ("id",), 1, ("id",))
TABLES = [
    Table(1, ("public", "a"), (ID, NAME, FLAG, replace(NAME, name="g", generated=True))),
    Table(2, ("public", "b"), (ID,), root=2, foreign_keys=(TO_A,)),
    Table(3, ("public", "part"), (ID,), root=2),
]
TEXT = "a:  # relu\n    id: keep\n    prénom: label\n    no: empty\nb: {id: keep}"


def parse(text):
    return mask_file.parse(Path("m.yml"), text)


@pytest.mark.parametrize("line", ["persons_table: b", "# Table des personnes : b"])
def test_the_table_of_persons_is_a_key_that_overrides_the_stored_one(line):
    """Releases 1.5.0 and 1.6.0 stored it in a comment, and the search for identities uses it."""
    tables = [replace(TABLES[0], constraints=(Constraint("a_pkey", "primary", ("id",)),))]
    stored = parse(f"{line}\n{TEXT}")
    changed = skeleton.with_persons(stored, tables, "a")

    assert (stored.persons, changed.persons) == ("b", "a")
    assert changed.text.endswith(f"{TEXT}\n\npersons_table: a\n")


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_from_windows_with_french_words_means_the_same(tmp_path, encoding):
    text = TEXT.replace("keep", "Garder").replace("b:", 'public."b" :').replace("\n", "\r\n")
    (path := tmp_path / "m.yml").write_bytes(
        text.replace(" no: ", "\xa0no\xa0:\xa0").encode(encoding)
    )

    assert mask_file.load(path).entries == parse(TEXT).entries


@pytest.mark.parametrize(
    ("old", "new", "cause"),
    [
        ("    no: empty\n", "", "pas de règle : public.a.no."),
        ("b: {id: keep}", "", "invoke db.mask dpi --to m.yml"),
        ("empty", "todo", "pas de règle : public.a.no."),
        ("empty", "null", "ligne 4 : attendu keep"),
        ("empty", "empty\n    no: keep", "ligne 5 : la colonne no a déjà"),
        ("b: {id: keep}", "public.a: keep", "déjà à la ligne 1"),
        ("b: {id: keep}", "b: substitute", "ligne 5 : attendu empty, ou"),
        ("b: {id: keep}", "b: empty\npart: empty", "est une partition"),
        ("empty", "empty\n    g: empty", "est générée"),
        ("empty", "key", "ne convient pas au type boolean"),
        ("label", "iban", "iban écrit 27 caractères"),
        ("label", "{phone: upper}", "{phone: international}"),
        ("label", "{key, label}", "attendu keep"),
        ("label", "{key, intended: peut-être}", "intended: true"),
        ("label", "{key: a.id}", "Le masque lie public.a.prénom (key) et public.a.id (keep)"),
        ("label", '{sql: "upper(prenom)"}', "pas de colonne prenom"),
        ("label", '{sql: "b.id + 1"}', "pas de colonne b.id"),
        ("label", '{sql: "a.*"}', "toute la vraie ligne"),
        ("    id: keep", "    id: empty", "est NOT NULL"),
        ("    id: keep", "    id: key", "lie public.b.id (keep) et public.a.id (key)"),
        ("empty", "{sql: 'prénom'}", "pour ce texte"),
        ("empty", "{sql: left(prénom, 1)}", "guillemets compris"),
        ("empty", '{sql: "1); SELECT (2"}', "une seule expression"),
        ("empty", f'{{sql: "{"1+" * 99}1"}}', "peu imbriquée"),
        ("empty", '{sql: ""}', "une seule expression"),
    ],
)
def test_a_wrong_mask_is_refused(old, new, cause):
    with pytest.raises(CitadelleError, match=re.escape(cause)):
        checks.require(Plan(parse(TEXT.replace(old, new)), "dpi", TABLES))


@pytest.mark.parametrize("word", ["substitute", "Substituer", "{substitute, intended: true}"])
def test_substitute_is_refused_with_the_rule_to_write(word):
    (problem,) = checks.problems(Plan(parse(TEXT.replace("label", word)), "dpi", TABLES))

    assert problem.startswith("substitute est refusée")
    assert problem.endswith("\n  public.a.prénom: first_name")


def test_substitute_is_not_suggested_for_a_foreign_key():
    draft, _ = skeleton.completed(parse("a:\n  id: substitute"), TABLES)

    assert "proposé : substitute" not in draft.text


def test_a_kept_table_is_refused_with_lines_that_cover_no_later_column():
    (problem,) = checks.problems(Plan(parse("a: keep\nb: keep"), "dpi", TABLES))
    written = parse(problem.partition("\n")[2])
    migrated = [replace(TABLES[0], columns=(ID, NAME, FLAG, replace(NAME, name="note")))]

    checks.require(Plan(written, "dpi", TABLES))
    with pytest.raises(CitadelleError, match=r"pas de règle : public\.a\.note\."):
        checks.require(Plan(written, "dpi", migrated))


def test_a_rule_for_a_dropped_table_is_only_a_warning():
    plan = Plan(parse(f"{TEXT}\nancienne: empty"), "dpi", TABLES)

    assert checks.problems(plan) == []
    assert "public.ancienne" in checks.warnings(plan)[0]


@pytest.mark.parametrize("name", ["x", 'a."b', "#: é\n", " null", "<<", "\u2028", "😀"])
def test_new_columns_are_added_and_the_operators_lines_stay(name):
    column = replace(NAME, name=name)
    found = [replace(TABLES[0], columns=(ID, column)), Table(4, (name, name), (column,))]
    mask, added = skeleton.completed(parse(TEXT), found)

    assert added == len(Plan(mask, "dpi", found).undecided()) == 2
    assert {*TEXT.split("\n")} < {*mask.text.split("\n")}
    assert skeleton.completed(mask, found) == (mask, 0)


def test_a_new_table_does_not_change_the_domain_of_the_key_that_it_refers_to():
    first = Table(4, ("archives", "a"), (ID,), foreign_keys=(TO_A,))
    plan = Plan(parse(""), "dpi", [first, *TABLES])

    assert {plan.domain(plan.fields[oid, "id"]) for oid in (1, 2, 4)} == {"public.a.id"}


def without_foreign_key(text):
    """Return the plan for patients, and for results that refer to them by two columns."""
    ipp = replace(NAME, name="ipp")
    keys = (Constraint("p", "primary", ("id",)), Constraint("u", "unique", ("ipp",)))
    results = Table(1, ("public", "labo"), (ID, ipp, replace(ID, name="patient_id")))
    patients = Table(2, ("public", "patients"), (ID, ipp), constraints=keys)
    return Plan(parse(text), "dpi", [results, patients])


@pytest.mark.parametrize(("key", "reference"), [("key", "key"), ("key", "keep")])
def test_a_join_without_a_foreign_key_is_given_its_domain(key, reference):
    text = f"patients: {{id: {key}, ipp: {key}}}\n"
    text += f"labo: {{id: {reference}, ipp: {reference}, patient_id: {reference}}}"
    said = "\n".join(checks.warnings(without_foreign_key(text)))

    advised = re.findall(r"labo\.(\w+).*\{key: public.patients.(\w+)\}", said)
    assert advised == [("ipp", "ipp"), ("patient_id", "id")]


def test_the_draft_keeps_a_join_without_a_foreign_key():
    start = without_foreign_key("")
    draft, _ = skeleton.completed(start.mask, start.tables)
    plan = replace(start, mask=skeleton.accepted(draft, "*")[0])

    assert plan.domain(plan.fields[1, "ipp"]) == "public.patients.ipp"
    assert checks.problems(plan) + checks.warnings(plan) == []


def test_shift_takes_no_number_of_days():
    table = Table(1, ("public", "t"), (Column("jour", 1, "date", "date", "D", element="date"),))
    (problem,) = checks.problems(Plan(parse("t: {jour: {shift: 30}}"), "dpi", [table]))

    assert "nommez la personne" in problem


def test_tied_columns_cannot_have_two_domains():
    plan = Plan(parse("a: {id: {key: x}}\nb: {id: {Clé: y}}"), "dpi", TABLES)

    assert "plusieurs domaines (x ; y)" in checks.problems(plan)[0]


@pytest.mark.parametrize(
    ("text", "cause"),
    [("a: empty\nb: keep", "qui est vidée"), ('a: {id: {sql: "1"}}', "la même valeur")],
)
def test_a_likely_failure_is_named_from_the_schema(text, cause):
    keyed = replace(TABLES[0], constraints=(Constraint("a_pkey", "primary", ("id",)),))
    (risk,) = checks.risks(Plan(parse(text), "dpi", [keyed, TABLES[1]]))

    assert cause in risk


@pytest.mark.parametrize(
    ("column", "name", "expected"),
    [
        (NAME, "adresseMail2", "email"),
        (NAME, "NOM_NAISSANCE", "last_name"),
        (NAME, "type_telephone", None),
        (NAME, "mot_de_passe", "empty"),
        (NAME, "hotel", None),
        (NAME, "user_id", None),
        (ID, "telephone", None),
        (ID, "ville_id", None),
        (FLAG, "mail_valide", "keep"),
    ],
)
def test_a_rule_is_suggested_from_the_name_and_the_type(column, name, expected):
    plan = Plan(parse(""), "dpi", [Table(1, ("public", "t"), (replace(column, name=name),))])
    rule = suggestions.Suggestions(plan).rule(plan.fields[1, name])

    assert (suggestions.spelled(rule) if rule else None) == expected


def test_a_table_on_one_line_is_left_for_the_operator_to_complete():
    with pytest.raises(CitadelleError, match="prénom: todo"):
        skeleton.completed(parse("a: {id: keep}"), TABLES)


def test_the_manuals_example_is_valid():
    page = (ROOT / "docs/recette.md").read_text(encoding="utf-8")

    assert len(parse(re.search(r"```yaml\n(.*?)```", page, re.DOTALL)[1]).entries) == 5


def test_the_key_is_a_secret_file_that_is_drawn_once(tmp_path, capsys):
    key = job.site_key(home := Home(tmp_path))
    (path,) = private_files.every(home)

    assert (job.site_key(home), path.stat().st_mode & 0o777) == (key, 0o600)
    assert key not in capsys.readouterr().out
    path.write_text("")
    with pytest.raises(CitadelleError, match="moins de 32"):
        job.site_key(home)
