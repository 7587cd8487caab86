"""Test how databases.yml declares archives, and what the repository's containers then get."""

import configparser
import json

import pyrage
import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import render
from citadelle.model import catalog_edit
from citadelle.model.topology.roles import Role
from tests.unit import factory

PRIVATE = pyrage.x25519.Identity.generate()
KEY = str(PRIVATE.to_public())


def declared(rule="{monthly: 12, yearly: 10}", keys=KEY, name="dpi"):
    """Return the text of a file with one database."""
    return f"archive_recipients: {keys}\ndatabases:\n  {json.dumps(name)}:\n    archives: {rule}\n"


def schedule(text):
    """Return schedule.ini as the keeper reads it."""
    topology, found = factory.topology(databases=text), configparser.ConfigParser()
    jobs = next(one for one in topology.containers if one.role is Role.JOBS)
    found.read_string(render.files(topology, jobs, "")["schedule.ini"])
    return found


@pytest.mark.parametrize("name", ["dpi", 'l\'été "24"', "100%(x)s ;#=:", "../x"])
def test_keeper_gets_the_rule_and_the_keys(name):
    """The name that follows a key is dropped."""
    text = declared("{Yearly: '3', monthly: 0}", f"\n  - {KEY} DSI, coffre 2\n  - {KEY}", name)
    found = {key: json.loads(value) for key, value in schedule(text).items("archives", raw=True)}

    assert (found["databases"], found["recipients"]) == ({name: [0, 3]}, [KEY])


@pytest.mark.parametrize("rule", ["", "{}", "{monthly: , yearly: }"])
def test_empty_rule_declares_nothing(rule):
    """It must not mean zero, which deletes archives."""
    assert not schedule(declared(rule)).has_section("archives")


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"rule": "12"}, "ligne 4 : archives : attendu des nombres"),
        ({"rule": "{monthly: 12, yearly: }"}, "attendu des nombres"),
        ({"rule": "{monthly: 12}"}, "ligne 4 : archives : attendu des nombres pour monthly et"),
        ({"rule": "{yearly: 10}"}, "ligne 4 : archives : attendu des nombres pour monthly et"),
        ({"rule": "{monthly: 12, yearly: -1}"}, "un entier de 0 à 100"),
        ({"rule": "{monthly: -1}"}, "un entier de 0 à 1200"),
        ({"rule": "{montly: 1}"}, "voulez-vous dire monthly"),
        ({"keys": ""}, "demandent une clé publique"),
        ({"keys": KEY[:-1]}, "ligne 1 : archive_recipients : attendu une clé publique"),
        ({"keys": f"\n  {KEY}\n  {KEY}"}, "une clé par ligne"),
        ({"keys": PRIVATE}, "c'est une clé privée"),
    ],
)
def test_bad_declaration_is_refused(changes, reason):
    """A private key is never quoted."""
    with pytest.raises(CitadelleError, match=reason) as refusal:
        factory.topology(databases=declared(**changes))

    assert str(PRIVATE) not in str(refusal.value)


@pytest.mark.parametrize("archived", [False, True])
def test_archives_keep_the_container_of_a_drill_that_is_off(archived):
    """It is the one that restores."""
    topology = factory.topology(databases=declared() if archived else "", BACKUP_DRILL="jamais")

    assert any(one.name == "backup1-drill" for one in topology.containers) is archived


def test_dropping_a_database_keeps_the_keys(tmp_path):
    """Other databases may need them."""
    cluster = factory.cluster(Home(tmp_path), databases=declared())
    cluster.home.databases.write_text(declared())

    assert catalog_edit.removed(cluster, "dpi")[1].settings.catalog.archive_recipients == (KEY,)
