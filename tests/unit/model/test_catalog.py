"""Test how databases.yml is parsed and edited, and that its errors are located."""

import random

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import ROOT, Home
from citadelle.model import catalog_edit
from citadelle.model.catalog import Access, Profile, catalog_file
from citadelle.model.network import pools
from citadelle.model.parsing import quoting
from tests.unit import factory

EXAMPLE = (ROOT / "databases.example.yml").read_text(encoding="utf-8")
ODD = ["DPI-Prod", "no", "2024", 'l\'été "24"', "a: b #c", "all", "x\\y", "é" * 31, "[z]", "null"]


def catalog(text, **variables):
    """Return what the text and `.env` declare together."""
    return factory.topology(databases=text, **variables).settings.catalog


def test_example_means_what_it_says():
    """A member has its group's profile and networks."""
    found = catalog(EXAMPLE)
    marie = next(role for role in found.roles if role.name == "marie.dupont")

    assert [one.name for one in found.databases] == ["app", "DPI-Prod"]
    assert found.profiles(marie) == {"DPI-Prod": Profile.WRITE}
    assert Access("DPI-Prod", ("marie.dupont",), ("10.20.0.0/16",)) in found.accesses()
    assert Access("DPI-Prod", ("dpi", "dpi_bis", "dpi_lecture", "cdc")) in found.accesses()


@pytest.mark.parametrize("value", ["off", "false", "No", "f", "0", "non"])
def test_slot_is_refused_without_standby_feedback(value):
    text = "databases: {a: {slots: {s: {role: cdc}}}}\nroles: {cdc: }"
    assert catalog(text, PG_SETTINGS="hot_standby_feedback=yes").slots

    with pytest.raises(CitadelleError, match="un slot demande hot_standby_feedback=on"):
        catalog(text, PG_SETTINGS=f"hot_standby_feedback={value}")


@pytest.mark.parametrize(
    "text",
    [
        "databases:\n a:\n  locale: fr_FR.UTF-8\n  encoding: utf-8\n  extensions: pgvector, cube",
        "Databases:\n- a:\n   Locale: « fr-FR »\n   encoding: UTF8\n   extensions: [vector, cube]",
        "databases: {a: {locale: fr-fr, encoding: utf8, pool-size: , extensions: {vector, cube}}}",
    ],
)
def test_spellings_are_one_database(text):
    """Lists or mappings, letter case and common aliases make no difference."""
    plain = "databases: {a: {locale: fr-FR, encoding: UTF8, extensions: [vector, cube]}}"

    assert catalog_file.parse(text) == catalog_file.parse(plain)


@pytest.mark.parametrize(
    ("keys", "limit", "writes"),
    [
        *((f"access: {word}", -1, True) for word in ("read-write", "RW", "ouverte", "")),
        *((f"access: {word}", -1, False) for word in ("read-only", "Read Only", "lecture seule")),
        *((f"access: {word}", 0, True) for word in ("closed", "Fermée", "« fermé »")),
        ("connection-limit: '30'", 30, True),
        ("connection_limit: 0", 0, True),
        ("access: closed, connection_limit: 30", 0, True),
        ("access: ro, connection_limit: 30, settings: {work_mem: 8MB}", 30, False),
        ("settings: {default_transaction_read_only: yes}", -1, False),
    ],
)
def test_database_is_closed_or_read_only_on_purpose(keys, limit, writes):
    """The database keeps its other settings."""
    found = catalog(f"databases: {{a: {{{keys}}}}}")

    assert (found.database("a").connection_limit, found.writers["a"]) == (limit, {"a": writes})
    assert ("work_mem" in dict(found.database("a").settings)) is ("work_mem" in keys)


@pytest.mark.parametrize(
    ("word", "login"),
    [("non", False), ("no", False), ("False", False), ("off", False), ("Oui", True), ("", True)],
)
def test_role_is_locked_on_purpose(word, login):
    """Both YAML's Booleans and the French words are accepted."""
    assert [r.login for r in catalog_file.parse(f"roles:\n r:\n  login: {word}").roles] == [login]


@pytest.mark.parametrize("text", ["", "# rien\n", "databases:\n", "---\nroles: {}\n"])
def test_nothing_declared_is_the_cluster_of_env(text):
    """An empty file is equivalent to no file."""
    assert [one.name for one in catalog(text, EXTRA_DATABASES="b").databases] == ["app", "b"]


@pytest.mark.parametrize(
    ("lines", "said"),
    [
        ("databases:|  a:|    extension: [cube]", "ligne 3 : clé inconnue extension (voulez"),
        ("databases:|  a:|  a:", "ligne 3 : a est défini deux fois"),
        ("databases:|\ta:", "ligne 2 : YAML illisible (tabulation"),
        ("databases:|  a:|    owner: [x, y]", "ligne 3 : une seule valeur"),
        ("databases:|  a:|    encoding: klingon", "ligne 3 : encodage"),
        ("databases:|  a:|    settings:|      synchronous_commit: off", "ligne 4 : « synchronous"),
        ("databases:|  a:|    settings: {pgaudit.log: none}", "ligne 3 : « pgaudit.log »"),
        ("databases:|  a:|    extensions:|    - postgis", "ligne 4 : postgis demande, dans .env"),
        ("databases:|  a:|    slots: {s: {}}", "ligne 3 : s : « role » manque"),
        ("databases:|  a:|    slots: {pg2: {role: r}}", "ligne 3 : « pg2 » refusé"),
        ("databases:|  été: {encoding: latin9}", "ligne 2 : en LATIN9, ni la base"),
        ("databases:|  postgres:", "ligne 2 : « postgres » est réservé"),
        ("databases:|  app_ro:", "ligne 2 : « app_ro » désigne déjà"),
        ("databases:|  app: {owner: autre}", "ligne 2 : « app » est à APP_USER"),
        ("databases:|  a: {owner: replicator}", "ligne 2 : le rôle « replicator » est réservé"),
        (f"databases:|  {'é' * 32}:", "63 octets"),
        ("databases:|  a:|    access: owner", "ligne 3 : accès « owner » refusé"),
        ("databases:|  a:|    access: false", "ligne 3 : accès « false » refusé"),
        ("databases:|  a:|    connection_limit: -1", "ligne 3 : "),
        ("databases:|  a:|    connection_limit: 2,5", "ligne 3 : "),
        ("roles:|  r:|    login: jamais", "ligne 3 : "),
        (
            "databases:|  d: {access: ro, settings: {default_transaction_read_only: off}}",
            "contredit",
        ),
        ("roles:|  r:|    password: hunter2", "ligne 3 : aucun secret"),
        ("roles:|  r:|    groups: [pg_read_server_files]", "ligne 2 : « pg_read_server_files »"),
        ("roles:|  r:|    groups: [postgres]", "ligne 2 : le rôle « postgres » est réservé"),
        ("roles:|  r: {databases: {absente: ro}}", "ligne 2 : r : la base « absente »"),
        ("roles:|  +a: {groups: b}|  +b: {groups: a}", "ligne 2 : « a » est son propre membre"),
        ("roles:|  r:|    networks:|    - 10.0.0.0/8|    - 10.1.2.3/8", "ligne 5 : « 10.1.2.3/8 »"),
        ("roles:|  r: {expires: 31/02/2027}", "ligne 2 : « 31/02/2027 » n'est pas une date"),
        ("roles:|  +med:|  r: {groups: [medd]}", "ligne 3 : r : le groupe « medd » n'est pas"),
        ("databases:|  a: {slots: {s: {role: a}}}", "ligne 2 : « a » y perdrait PgBouncer"),
        ("databases:|  a: {extensions: {cube: true}}", "ligne 2 : cube : son nom seul"),
        ("databases:|  a: {pool-size: 1, pool_size: 2}", "ligne 2 : pool_size est défini deux"),
        (
            "databases: {a: , b: {owner: a}}|roles:|  r: {databases: {a: owner, b: ro}}",
            "ligne 3 : r a déjà les droits de a",
        ),
        ("roles:|  'app:read-only':", "ligne 2 : « app:read-only » est le nom d'un autre"),
    ],
)
def test_refusal_names_its_line(lines, said):
    """The message never repeats a secret."""
    with pytest.raises(CitadelleError) as refused:
        catalog(lines.replace("|", "\n"))

    assert said in str(refused.value)
    assert str(refused.value).startswith("databases.yml, ligne")
    assert "hunter2" not in str(refused.value)


def test_fifty_databases_fit_the_defaults_and_a_hundred_say_what_they_need():
    """Each database is guaranteed two connections at each pooler."""
    usual = {"PG_MAX_CONNECTIONS": "300", "PGBOUNCER_POOL_SIZE": "40", "PGBOUNCER_SESSIONS": "10"}

    def declared(count):
        return catalog(f"databases: [{', '.join(f'b{n}' for n in range(count))}]", **usual)

    assert len(declared(50).databases) == 51
    with pytest.raises(CitadelleError, match="portez PG_MAX_CONNECTIONS à 438"):
        declared(100)


def test_long_names_have_distinct_entries_at_the_poolers():
    """Each name fits in 63 bytes, including its suffix."""
    text = f"databases: [{'a' * 62}1, {'a' * 62}2]"
    names = [one.name for one in pools.entries(factory.topology(databases=text))]

    assert len({*names}) == 9
    assert max(len(name.encode()) for name in names) == quoting.NAME_BYTES


@pytest.mark.parametrize(
    "text",
    [
        "",
        "databases: {}\n",
        "roles:\n  r:\n",
        "databases:\n    une:   # la première\n    deux: {locale: C}\n\n# Les gens.\nroles:\n  r:",
        EXAMPLE.replace("DPI-Prod", "dpi"),
    ],
    ids=range(5),
)
def test_added_then_removed_leaves_every_line(tmp_path, text):
    """Names that YAML would read as other values are preserved as text."""
    home, draw = Home(tmp_path), random.Random(31)  # noqa: S311  # seeded
    home.databases.write_text(text, encoding="utf-8")
    cluster = factory.cluster(home, databases=text)
    for number, name in enumerate(ODD):
        cluster = catalog_edit.add(cluster, name, {"owner": f"r{number}", "extensions": ["cube"]})
    assert [one.name for one in catalog_file.parse(catalog_file.text(home.databases)).databases][
        -len(ODD) :
    ] == ODD

    for name in draw.sample(ODD, len(ODD)):
        cluster = catalog_edit.remove(cluster, name)

    left = home.databases.read_text(encoding="utf-8")
    assert catalog_file.parse(left) == catalog_file.parse(text)
    assert {*text.replace("databases: {}", "").strip().splitlines()} <= {*left.splitlines()}


def test_flow_style_is_refused_with_advice_that_also_suits_a_clone(tmp_path):
    """Adding the entry by hand would not help, since `db.clone` refuses a declared name."""
    home, text = Home(tmp_path), "databases: {une: {}}"
    home.databases.write_text(text, encoding="utf-8")

    with pytest.raises(CitadelleError, match="une entrée par ligne, puis relancez"):
        catalog_edit.add(factory.cluster(home, databases=text), "copie", {})
    assert home.databases.read_text(encoding="utf-8") == text


def test_database_that_a_role_names_stays_in_the_file(tmp_path):
    """The file would not be valid without it."""
    home = Home(tmp_path)
    home.databases.write_text(EXAMPLE, encoding="utf-8")

    with pytest.raises(CitadelleError, match="corrigez d'abord"):
        catalog_edit.remove(factory.cluster(home, databases=EXAMPLE), "DPI-Prod")
    assert home.databases.read_text(encoding="utf-8") == EXAMPLE


def test_yaml_anchors_and_date_formats_are_accepted():
    """Anchors let databases share a model, and a date may start with the year or the day."""
    text = "databases: {a: &m {locale: C, pool_size: 3}, b: {<<: *m, pool_size: 4}}"
    days = ("2027-06-30", "2027/6/30", "30.06.2027", "30/6/2027")
    roles = (catalog_file.parse(f"roles: {{r: {{expires: {day}}}}}").roles[0] for day in days)

    assert [(d.locale, d.pool_size) for d in catalog_file.parse(text).databases][1] == ("C", 4)
    assert {role.expires for role in roles} == {"2027-06-30"}
