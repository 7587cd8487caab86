"""Test the cases of masks/, where a release let real values through or gave unusable rows.

Each has its rows, its mask for that release, and queries after "-- check:".
"""

import re
from pathlib import Path

import pytest

from citadelle.databases.masking import checks
from tests import masks
from tests.masks import apply, ask, refusal

FOLDER = Path(__file__).with_name("masks")


class Case:
    """A case, loaded in a database of its own."""

    def __init__(self, server, name):
        self.sql = (FOLDER / f"{name}.sql").read_text(encoding="utf-8")
        self.old_mask = (FOLDER / f"{name}.masque.yml").read_text(encoding="utf-8")
        self.copy = masks.database(server, self.sql)

    def advised_mask(self):
        """Return the mask with the rules that the refusal of `substitute` says to write."""
        said = refusal(self.copy, self.old_mask)
        text = self.old_mask
        for column, rule in re.findall(r"^  \S+\.(\w+): (.*)", said, re.MULTILINE):
            text = re.sub(rf"\b{column}: substitute", f"{column}: {rule}", text)
        return text

    def checked(self, mask=None):
        """Apply a mask, by default the advised one, and return the rows of the checks."""
        apply(self.copy, mask or self.advised_mask())
        return ask(self.copy, "\n".join(re.findall("-- check: (.*)", self.sql)))


def test_a_constant_without_its_quotes_is_refused_from_the_schema(copy_server):
    case = Case(copy_server, "constant-copies-row")
    row, first_name, city = checks.problems(masks.plan(case.copy, case.old_mask))

    assert "toute la vraie ligne ; pour un texte, écrivez {sql: \"'Patient'\"}" in row
    assert "recopie la vraie valeur de prenom" in first_name
    assert "recopie la vraie valeur de ville" in city


def test_the_same_copies_are_found_in_the_rows_behind_a_cast(copy_server):
    case = Case(copy_server, "constant-copies-row")
    said = refusal(case.copy, case.old_mask.replace('"}', '::text"}'))

    assert re.findall(r"(\w+) laisse passer", said) == ["nom", "prenom", "ville"]
    assert "patient.nir (1 ligne)" in said
    assert not re.search("zorglub|quitterine|28403|plouzanec", said.lower())


def test_a_serial_decodes_no_other_column(copy_server):
    (row,) = Case(copy_server, "serial-decodes-numbers").checked()
    total, postal_codes, weights = map(int, row.split("|"))

    assert total == 1000
    assert postal_codes < 3
    assert weights < 50


def test_a_label_has_not_the_shape_of_its_diagnosis(copy_server):
    assert Case(copy_server, "shape-names-diagnosis").checked() == []


def test_a_note_never_goes_to_another_author(copy_server):
    case = Case(copy_server, "fk-sql-wrong-patient")
    mask = case.advised_mask()
    hidden = mask.replace("THEN auteur", "THEN tag")

    assert "note.auteur (sql) et fk_sql_wrong_patient.agent.id" in refusal(case.copy, mask)
    assert "note_auteur_fkey ne mène plus à la même ligne" in refusal(case.copy, hidden)


def test_keys_keep_each_note_with_its_author_and_its_readers(copy_server):
    case = Case(copy_server, "fk-sql-wrong-patient")
    mask = re.sub(r"\{sql: .*?\}", "key", case.advised_mask())
    mask = mask.replace("lecteurs: keep", "lecteurs: {key: fk_sql_wrong_patient.agent.id}")

    assert case.checked(mask) == ["1000|0"]
    readers = "SELECT bool_and(lecteurs = ARRAY[auteur]) FROM fk_sql_wrong_patient.note;"
    assert ask(case.copy, readers) == ["t"]


def test_keys_join_whatever_their_type(copy_server):
    case = Case(copy_server, "text-key-joins")
    (row,) = case.checked(case.old_mask.replace("substitute", "{key: k}"))

    assert row.split("|")[:4] == ["100"] * 4


@pytest.mark.parametrize("rule", ["shift", "{shift: naissance}"])
def test_dates_keep_their_order_and_their_sentinels(copy_server, rule):
    case = Case(copy_server, "dates-lose-order")
    (row,) = case.checked(case.old_mask.replace("substitute", rule))
    inverted, open_ended, _, agreeing = row.split("|")

    assert (inverted, open_ended, agreeing) == ("0", "9999-12-31", "1000")
    stays = "SELECT DISTINCT sortie - entree, ne_le < current_date FROM dates_lose_order.sejour;"
    assert ask(case.copy, stays) == ["3|t"]


def test_sequences_have_room_to_go_on(copy_server):
    (row,) = Case(copy_server, "sequence-exhausted").checked()
    bed, patient = map(int, row.split("|"))

    assert 12000 < bed < 30000
    assert 140000 < patient < 900000


def test_a_sequence_that_a_rule_exhausts_is_named(copy_server):
    case = Case(copy_server, "sequence-exhausted")
    exhausting = 'id: {sql: "id + 20700", intended: true}'
    mask = case.old_mask.replace("id: substitute", exhausting).replace("substitute", "key")

    (warning,) = apply(case.copy, mask)

    assert "lit.id : sa séquence est presque épuisée" in warning


def test_french_values_are_valid_and_reach_nobody(copy_server):
    case = Case(copy_server, "french-formats")
    row, counts = case.checked()
    _, name, upper_name, _, _, iban, *phones, _, mail, _ = row.split("|")

    assert counts.split("|")[0] == "1000"
    assert name == upper_name
    assert int(f"{iban[4:]}1527{iban[2:4]}") % 97 == 1
    assert phones == [phones[0]] * 3
    assert mail.endswith("@example.org")
    assert ask(case.copy, "SELECT DISTINCT left(tel, 6) FROM french_formats.p;") == ["063998"]


def test_every_check_is_named_from_the_schema_and_then_from_the_rows(copy_server):
    case = Case(copy_server, "checks-one-by-one")
    names = ["a_sejour_check", "b_assure_nir_check", "c_rib_iban_check"]
    mask = case.old_mask.replace("entree: substitute", "entree: keep")
    mask = mask.replace("sortie: substitute", "sortie: shift").replace("substitute", "label")
    plan = masks.plan(case.copy, mask)
    foreseen = " ".join(checks.risks(plan) + checks.unproven(plan))

    assert re.findall(r"\w+_check\b", foreseen) == names
    assert re.findall(r"contrainte (\w+)", refusal(case.copy, mask)) == names


def test_the_advised_rules_satisfy_the_checks(copy_server):
    case = Case(copy_server, "checks-one-by-one")

    assert checks.risks(masks.plan(case.copy, case.advised_mask())) == []
    assert apply(case.copy, case.advised_mask()) == []


def rules_of(case, persons=""):
    """Return the accepted draft, and the rule of each of its columns."""
    draft = masks.accepted_draft(case.copy, persons=persons)
    fields = masks.plan(case.copy, draft).remaining()
    return draft, {one.name.removeprefix("public."): one.rule.action for one in fields}


def test_drafted_dates_follow_their_person_at_any_depth(copy_server):
    case = Case(copy_server, "draft-keeps-deep-dates")
    assert rules_of(case)[1]["resultat.valide_le"] == "todo"

    assert apply(case.copy, rules_of(case, "patient")[0]) == []

    same_day = "SELECT count(*) FROM resultat JOIN prelevement p ON p.id = prelevement_id "
    assert ask(case.copy, f"{same_day} WHERE valide_le = fait_le;") == ["1000"]


def test_drafted_dates_follow_the_patient_and_not_the_doctor(copy_server):
    case = Case(copy_server, "draft-shifts-by-doctor")

    assert case.checked(rules_of(case, "person")[0]) == ["1000|0"]


@pytest.mark.parametrize("persons", ["", "patient"])
def test_no_identifier_or_date_is_drafted_keep(copy_server, persons):
    assert "keep" not in rules_of(Case(copy_server, "draft-keeps-identifiers"), persons)[1].values()


def test_things_get_no_surname_or_street(copy_server):
    assert {*rules_of(Case(copy_server, "draft-renames-things"))[1].values()} == {"todo"}


@pytest.mark.parametrize(
    ("name", "findings"),
    [
        ("draft-shifts-by-doctor", [r"de la même personne : public.visite.vu_le\."]),
        ("intended-hides-nir", [r"dossier .*patient.nir \(200 lignes\), public.patient.nom"]),
    ],
)
def test_mask_that_1_4_0_accepted_gets_a_warning(copy_server, name, findings):
    case = Case(copy_server, name)
    said = "\n".join(apply(case.copy, case.old_mask))

    assert [one for one in findings if not re.search(one, said)] == [], said


@pytest.mark.parametrize(
    ("name", "findings"),
    [
        ("draft-keeps-deep-dates", ["ne sont pas décalées : public.resultat.valide_le."]),
        ("draft-keeps-identifiers", ["numss garde des NIR", "national_id garde des NIR"]),
    ],
)
def test_mask_that_keeps_real_dates_or_nirs_is_refused(copy_server, name, findings):
    case = Case(copy_server, name)
    said = refusal(case.copy, case.old_mask)

    assert [one for one in findings if one not in said] == [], said


@pytest.mark.parametrize("reference", ["pat_id", "sujet_x"])
def test_advice_keeps_a_join_that_nothing_declares(copy_server, reference):
    case = Case(copy_server, "advice-loses-join")
    ask(
        case.copy,
        f"ALTER TABLE allergie RENAME pat_id TO x; ALTER TABLE allergie RENAME x TO {reference};",
    )
    case.old_mask, case.sql = (
        one.replace("pat_id", reference) for one in (case.old_mask, case.sql)
    )

    assert case.checked() == ["999|0"]


def test_advice_never_gives_the_whole_database_one_offset(copy_server):
    case = Case(copy_server, "dates-lose-order")

    assert not re.search("shift(?!:)", case.advised_mask())
    assert case.checked()[0].startswith("0|")


@pytest.mark.parametrize(("key", "reference"), [("key", "key"), ("key", "keep"), ("keep", "key")])
def test_lost_join_is_found_in_tables_larger_than_the_sample(copy_server, key, reference):
    copy = masks.database(
        copy_server,
        """CREATE TABLE patient (id int PRIMARY KEY);
        INSERT INTO patient SELECT generate_series(1, 60000);
        CREATE TABLE avis AS SELECT id AS qui, id % 90 AS dose FROM patient WHERE id % 7 = 0;""",
    )

    mask = f"patient: {{id: {key}}}\navis: {{qui: {reference}, dose: keep}}"

    if reference == "keep":  # the dump would hold the real keys
        said = refusal(copy, mask)
    else:
        (said,) = apply(copy, mask)

    assert "public.avis.qui se joignait à public.patient.id" in said


def test_masked_identifier_in_a_kept_text_stops_the_dump(copy_server):
    copy = masks.database(
        copy_server,
        "CREATE TABLE p AS SELECT 'P-0045' || n AS ipp, 'voir P-0045' || n || '.' AS suite "
        "FROM generate_series(10, 40) n;",
    )

    said = refusal(copy, "p: {ipp: key, suite: keep}")

    assert "masquées dans public.p.ipp (31 lignes)" in said


def test_view_that_would_not_load_stops_the_dump(copy_server):
    case, again = Case(copy_server, "view-breaks-load"), Case(copy_server, "view-breaks-load")

    assert "Vue matérialisée public.annuaire" in refusal(case.copy, case.old_mask)
    assert apply(again.copy, again.old_mask.replace("phone", "key")) == []


def test_schedules_are_named_from_the_schema_with_a_rule_that_works(copy_server):
    case = Case(copy_server, "shift-breaks-schedule")
    said = "\n".join(checks.warnings(masks.plan(case.copy, case.old_mask)))
    mask = case.old_mask
    for column, rule in re.findall(r"\.(\w+) : la contrainte .* écrivez ({.*})", said):
        mask = mask.replace(f"{column}: {{shift: patient_id}}", f"{column}: {rule}")

    assert re.findall(r"contrainte (\w+)", said) == [
        "occupation_lit_periode_excl",
        "rdv_salle_debut_key",
    ]
    assert apply(case.copy, mask) == []
