"""Test how the review of rights reads hba lines, and what it exports to a spreadsheet."""

import csv
import io

import pytest

from citadelle.observe import rights
from citadelle.observe.rights import Access, Account, Right

HBA = """
# commentaire
local     all   all   reject
hostnossl all   all   all   reject
hostssl   replication   all   all   reject
hostssl   app   +stagiaires   10.1.0.0/16   reject
hostssl   "app"   "l'été ""24"", a b","all"   10.0.0.0/8   scram-sha-256
hostssl   app   +stagiaires   all   cert clientcert=verify-full
hostssl   all   all   all   reject
hostssl   all   all   all   trust
"""


@pytest.mark.parametrize(
    ("role", "groups", "wanted"),
    [
        ('l\'été "24", a b', (), ["réseau 10.0.0.0/8 (mot de passe)"]),
        ("all", (), ["réseau 10.0.0.0/8 (mot de passe)"]),
        ("jo", ["stagiaires"], ["sauf réseau 10.1.0.0/16", "partout (certificat)"]),
        ("autre", (), []),
    ],
)
def test_first_line_decides(role, groups, wanted):
    """A quoted keyword is a plain name, and lines after a global reject are ignored."""
    found = rights.matching_rules(rights.parse_hba(HBA), role, groups, ["app"])

    assert [*map(rights.describe_rules, found)] == wanted


@pytest.mark.parametrize(
    ("name", "written"),
    [
        *((name, name) for name in ("marie.dupont", "été", 'a"b;c', "marc", "_x")),
        *((name, f"'{name}") for name in ("=1+1", "+a", "-a", "@a", "\ta", " a", "'a", "＝a")),
        *((name, f"'{name}") for name in ("007", "1e5", "VRAI", "mars-24", "oct1")),
        ("a,=1+1", "a,'=1+1"),
    ],
)
def test_names_stay_text(name, written):
    """A spreadsheet must not read a name as a formula, a number or a date."""
    access = Access(name, [], [Right("table ou vue", name, name, "SELECT")])
    data = rights.as_csv([Account(name, [], [name], "", [access])])

    (row,) = csv.DictReader(io.StringIO(data.decode("utf-8-sig"), newline=""), delimiter=";")

    assert {row[column] for column in ("compte", "groupes", "base", "schéma", "nom")} == {written}


def test_page_escapes_names(tmp_path):
    """An account without any database is listed too."""
    page, sheet = rights.write(tmp_path, "c", "pg1", [Account("<script>", [], [], "", [])])

    assert "&lt;script&gt;" in page.read_text()
    assert "<script>" not in page.read_text()
    assert "<script>" in sheet.read_text()
