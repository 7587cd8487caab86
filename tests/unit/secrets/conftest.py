"""Provide three operators, and homes in clear or encrypted for two of them."""

from __future__ import annotations

import shutil

import pytest

from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption
from tests import team

TOKEN = "jeton 'avec' des # signes"


@pytest.fixture(scope="session")
def people(tmp_path_factory):
    """Return Alice and Carole, who have age keys, and Bob, who has an SSH key."""
    folder = tmp_path_factory.mktemp("cles")
    return (
        team.with_age_key(folder, "alice"),
        team.with_ssh_key(folder, "bob"),
        team.with_age_key(folder, "carole"),
    )


@pytest.fixture
def alice(people, monkeypatch):
    """Return Alice, who runs the commands unless a test says otherwise."""
    people[0].acts(monkeypatch)
    return people[0]


@pytest.fixture
def bob(people):
    """Return Bob, the second recipient."""
    return people[1]


@pytest.fixture
def carole(people):
    """Return Carole, who is not a recipient."""
    return people[2]


@pytest.fixture(scope="session")
def plain_template(certified_cluster, tmp_path_factory):
    """Return an unencrypted home with one secret file of each kind. Tests must not change it."""
    home = Home(tmp_path_factory.mktemp("modele"))
    env.create(home, {"ALERT_WEBHOOK_TOKEN": TOKEN, "DEBIAN_MIRROR": "http://moi:passe@miroir/d"})
    env.create_inventory(home)
    for folder in (home.pki / "server", home.mirror):
        folder.mkdir(parents=True)
    for name in ("ca.crt", "ca.key", "pg1.crt", "pg1.key"):
        shutil.copy2(certified_cluster.home.pki / "server" / name, home.pki / "server" / name)
    (home.mirror / "rclone.conf").write_text("[serveur]\npass = celui-du-second-depot\n")
    (home.mirror / "known_hosts").write_text("public\n")
    home.rotation.write_text("ETCD_ROOT_PASSWORD=celui-d-avant-la-rotation\n")
    return home


@pytest.fixture
def plain_home(plain_template, tmp_path, alice):
    """Return a copy of the unencrypted home, which the test may change."""
    return Home(shutil.copytree(plain_template.path, tmp_path / "site"))


@pytest.fixture
def home(plain_home, alice, bob):
    """Return that copy, encrypted for Alice and Bob."""
    encryption.encrypt(plain_home, [alice.recipient, bob.recipient])
    return plain_home


@pytest.fixture(scope="session")
def encrypted_template(certified_cluster, people, tmp_path_factory):
    """Return an encrypted home with every certificate. Tests must not change it."""
    home = Home(
        shutil.copytree(certified_cluster.home.path, tmp_path_factory.mktemp("entier") / "site")
    )
    with pytest.MonkeyPatch.context() as monkeypatch:
        people[0].acts(monkeypatch)
        encryption.encrypt(home, [one.recipient for one in people[:2]])
    return home


@pytest.fixture
def encrypted_cluster(encrypted_template, tmp_path, alice):
    """Return the cluster of a copy of ``encrypted_template``."""
    return Cluster.load(Home(shutil.copytree(encrypted_template.path, tmp_path / "entier")))
