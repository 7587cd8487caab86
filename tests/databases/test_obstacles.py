"""Test db.load on small dumps that each show one difficulty of real ones."""

from pathlib import Path

import pytest

pytestmark = pytest.mark.disruptive

DUMPS = Path(__file__).with_name("dumps")


def load(site, name, *options, code=0):
    """Run db.load on one of the files."""
    return site.task("db.load", str(DUMPS / f"{name}.sql"), *options, code=code)


@pytest.mark.parametrize(
    "name",
    [
        "extension-grant",
        "plpgsql-comment",
        "rows-after-footer",
        "transaction-after-footer",
        "version-9.4",
    ],
)
def test_a_dump_loads_with_a_true_report(site, name):
    """Its table is counted, and nothing is said to be missing."""
    said = load(site, name)

    assert "séquences : 1" in said
    assert "Absents ici" not in said


@pytest.mark.parametrize(
    ("name", "named"), [("event-trigger", "ligne 36"), ("missing-extension", "=postgis-3")]
)
def test_an_obstacle_is_named_then_skipped_on_request(site, name, named):
    """The skipped statements are saved in a file."""
    assert named in load(site, name, "--check", code=2)
    load(site, name, "--skip-unsupported")

    assert site.sql("SELECT to_regclass('public.ruches');", name) == "public.ruches"
    assert "\nCREATE E" in (site.home.build / "non-repris" / f"{name}.sql").read_text()


def test_a_violated_key_does_not_cost_the_copy(site):
    """The second load reuses the database that the failed one kept."""
    assert "(ruche)=(7)" in load(site, "orphan-row", code=2)
    oid = site.sql("SELECT oid FROM pg_database WHERE datname ~ '^citadelle_load_';")
    load(site, "orphan-row", "--skip-unsupported")

    assert site.sql("SELECT oid FROM pg_database WHERE datname = 'orphan-row';") == oid
    valid = "SELECT convalidated FROM pg_constraint WHERE conname = 'cadres_fk';"
    assert site.sql(valid, "orphan-row") == "f"


def test_a_superuser_finishes_with_what_was_left_out(site):
    """The file brings the objects, their rows and their owner."""
    load(site, "superuser-objects", "--skip-unsupported")
    sql = (site.home.build / "non-repris" / "superuser-objects.sql").read_text()
    # The file also validates the key that this row violates.
    site.sql("DELETE FROM public.cadres WHERE ruche = 7;", "superuser-objects")
    site.sql(sql, "superuser-objects")

    assert site.run("superuser-objects", "superuser-objects", "TABLE dep") == [("été",)]


def test_a_script_is_split_as_psql_does(site):
    """Its rule and its function have semicolons, and its rows follow a command of psql."""
    load(site, "handwritten", "--script")

    for table in ("t", "journal", "copie"):
        assert len(site.run("handwritten", "handwritten", f"TABLE {table}")) == 2


def test_a_role_keeps_its_end(site):
    """The source wrote the role's expiry date with the day first."""
    load(site, "dumpall-datestyle")

    year = "SELECT extract(year FROM rolvaliduntil) FROM pg_roles WHERE rolname = 'pharma';"
    assert site.sql(year) == "2030"


@pytest.mark.parametrize(("name", "base"), [("role-name", "dpi"), ("then-drop", "rucher")])
def test_a_server_is_loaded_then_dropped(site, name, base):
    """This works even if a role is named like the owner's read-only account."""
    load(site, f"dumpall-{name}")

    assert "n'existe plus" in site.task("db.drop", base, "--yes")
