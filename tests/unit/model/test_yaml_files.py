"""Test what the reader of the four YAML files refuses, and how values are read."""

from pathlib import Path

import pytest

from citadelle.audit import deviations
from citadelle.base.errors import CitadelleError
from citadelle.databases.masking import mask_file
from citadelle.model.catalog import catalog_file
from citadelle.model.parsing import pg_settings
from citadelle.model.topology import inventory
from tests.unit import factory
from tests.unit.env_files import refusal


def load_catalog(file):
    return catalog_file.parse(catalog_file.text(file))


READERS = [load_catalog, inventory.load, deviations.load, mask_file.load]
LEVELS = (f"  a{n}: &a{n} {{<<: [{', '.join([f'*a{n - 1}'] * 9)}]}}\n" for n in range(1, 12))
MERGES = "databases:\n  a0: &a0 {owner: x}\n" + "".join(LEVELS)


@pytest.mark.parametrize("reader", READERS)
@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (MERGES, "ligne 7 : les modèles .* répètent plus de 60000"),
        (f"- &a {'x' * 10**5}\n" + "- *a\n" * 100, "répètent plus de 60000"),
        ("a: &a {<<: *a}", "ligne 1 : .*aucun modèle entier"),
        ("[" * 10**5, "ligne 1 : .*niveaux imbriqués"),
        ("a:\n---\nb:\n", "ligne 2 : .*second document"),
        ("a: &x 1\nb: &x 2\n", "ligne 2 : .*second &modèle"),
        ("```yaml\na:\n```\n", "ligne 1 : .*ôtez les lignes « ``` »"),
        ("a:\n\tb: 1\n", "ligne 2 : .*tabulation"),
        ("a:\nb: \x1a\n", r"ligne 2 : .*caractère de contrôle U\+001A"),
    ],
    ids=["merges", "long", "cycle", "nesting", "documents", "anchors", "fence", "tab", "control"],
)
def test_every_file_refuses_the_same_yaml(tmp_path, reader, text, reason):
    """Exponential merges, cycles and deep nesting are refused before they are expanded."""
    (file := tmp_path / "a.yml").write_text(text)

    with pytest.raises(CitadelleError, match=reason):
        reader(file)


@pytest.mark.parametrize("reader", READERS)
def test_endless_file_is_refused_at_its_limit(reader):
    with pytest.raises(CitadelleError, match=r"dépasse \d+ [KM]io"):
        reader(Path("/dev/zero"))


def test_groups_are_nested_forty_deep_at_most():
    chain = [f"  +g{number + 1}: {{groups: g{number}}}\n" for number in range(41)]

    assert factory.topology(databases="roles:\n  +g0:\n" + "".join(chain[:40]))
    assert "g41 : plus de 40 niveaux" in refusal(databases="roles:\n  +g0:\n" + "".join(chain))


def test_first_model_of_a_merge_wins():
    text = "databases: {a: &a {owner: x}, b: &b {owner: y, pool_size: 3}, c: {<<: [*a, *b]}}"

    merged = catalog_file.parse(text).database("c")

    assert (merged.owner, merged.pool_size) == ("x", 3)


@pytest.mark.parametrize("section", ["databases", "roles"])
@pytest.mark.parametrize(
    ("name", "typed", "value"),
    [
        ("work_mem", "64 Mo", "64MB"),
        ("work_mem", "1,5 go", "1.5GB"),
        ("jit", "Non", "off"),
        ("random_page_cost", "1,1", "1.1"),
        ("statement_timeout", "30 000", "30000"),
        ("lock_timeout", "5m", "5min"),
        ("application_name", "non", "non"),
        ("appli.quota", "64 Mo", "64 Mo"),
    ],
)
def test_setting_is_read_as_in_pg_settings(section, name, typed, value):
    found = catalog_file.parse(f"{section}:\n  a:\n    settings:\n      {name}: {typed}")

    assert getattr(found, section)[0].settings == ((name, value),)
    assert pg_settings.parse(f"{name}={typed}") == ((name, value),)


@pytest.mark.parametrize(("name", "typed"), [("work_mem", "64 MB"), ("search_path", "non")])
def test_setting_that_postgresql_reads_stays_as_typed(name, typed):
    """Another text would show as a drift on a cluster that already has this one."""
    found = catalog_file.parse(f"databases: {{a: {{settings: {{{name}: {typed}}}}}}}")

    assert found.databases[0].settings == ((name, typed),)


def test_ambiguous_setting_is_refused():
    with pytest.raises(CitadelleError, match=r"ligne 1 : .*écrivez 1000 ou 1\.00\b"):
        catalog_file.parse("databases: {a: {settings: {work_mem: '1,000'}}}")


@pytest.mark.parametrize("end", ["", "\n", "  # l'ordre\n", "\r\n"])
def test_search_path_as_postgresql_writes_it(end):
    """The double quotes are kept as part of the value."""
    found = catalog_file.parse(
        f'roles:\n  a:\n    settings:\n      search_path: "$user", "Soins"{end}'
    )

    assert found.roles[0].settings == (("search_path", '"$user", "Soins"'),)


@pytest.mark.parametrize(
    "keys",
    [
        "networks: ",
        "networks: []",
        "Networks: ''",
        "expires: ~",
        "groups: [], databases: {app: ro}",
    ],
)
def test_empty_limits_are_noted(keys):
    assert len([*catalog_file.parse(f"roles: {{a: {{{keys}}}}}").unlimited()]) == 1
