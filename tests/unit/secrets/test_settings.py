"""Test that a setting which may hold a key is kept, shared and saved like any other secret."""

from pathlib import Path

import pytest

from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.databases import declared, sealed_writer
from citadelle.databases.dump.source import Source
from citadelle.deploy import delivery
from citadelle.model import catalog_edit
from citadelle.model.catalog import catalog_file, secret_settings
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption, private_files, repository
from citadelle.recovery.restore import dump_copy
from tests import team

KEY = "une-cle-de-l-application"
FILE = "build/reglages/base.api.app.jwt_secret"


def declare(cluster, name="api"):
    """Declare a database as db.load does."""
    settings = secret_settings.protected("base", name, {"app.jwt_secret": KEY, "app.taux": "5.5"})
    return catalog_edit.add(cluster, name, {"settings": settings})


def setting_value(home):
    """Return the key that a command would give to PostgreSQL."""
    settings = dict(Cluster.load(home).settings.catalog.database("api").settings)
    return secret_settings.revealed(settings["app.jwt_secret"])


def test_it_reaches_a_colleague_by_git_without_being_in_clear(
    encrypted_cluster, bob, tmp_path, monkeypatch
):
    home = encrypted_cluster.home
    declare(encrypted_cluster)
    team.publish(home, tmp_path / "origin")
    bob.acts(monkeypatch)

    assert setting_value(team.clone(tmp_path / "origin", tmp_path / "bob")) == KEY
    assert team.leaks(home.path, {KEY.encode(): "clé"}) == []
    assert FILE in vault.contents(home)
    repository.refuse_foreign(home)


def test_secret_setting_is_reencrypted_with_the_other_secrets(encrypted_cluster, alice, bob):
    """Through the removal of an operator, a decryption and a new encryption."""
    home, path = declare(encrypted_cluster).home, encrypted_cluster.home.path / FILE
    before = path.read_bytes()
    encryption.remove(home, bob.recipient.name)
    assert (path.read_bytes() != before, setting_value(home)) == (True, KEY)
    encryption.decrypt(home)
    assert (path.read_text(), path.stat().st_mode & 0o777) == (f"{KEY}\n", 0o600)
    encryption.encrypt(home, [alice.recipient])
    assert (KEY in path.read_text(), setting_value(home)) == (False, KEY)


def test_dropped_database_keeps_its_key_even_if_another_takes_its_name(encrypted_cluster):
    """A restored backup needs the key, which is nowhere else."""
    home = encrypted_cluster.home
    dropped = catalog_edit.remove(declare(encrypted_cluster), "api")
    assert private_files.read_setting(home, Path(FILE).name) == KEY

    settings = secret_settings.protected("base", "api", {"app.jwt_secret": "another"})
    catalog_edit.add(dropped, "api", {"settings": settings})
    kept = {private_files.read_setting(home, path.name) for path in home.secret_settings.iterdir()}

    assert (setting_value(home), kept) == ("another", {KEY, "another"})


def test_a_missing_file_is_named_with_its_remedy(encrypted_cluster):
    """An empty key must not reach PostgreSQL."""
    (declare(encrypted_cluster).home.path / FILE).unlink()

    with pytest.raises(CitadelleError, match=f"ligne .*secrets.set {FILE}"):
        Cluster.load(encrypted_cluster.home)


@pytest.mark.parametrize(
    "setting", ["app.a: {secret: ../pki/x}", "app.a: {}", "app.a: {secrets: a}", "jit: {secret: a}"]
)
def test_only_a_file_of_that_folder_can_be_named(encrypted_cluster, setting):
    """And only for an application's own setting."""
    encrypted_cluster.home.secret_settings.mkdir()
    encrypted_cluster.home.databases.write_text(
        f"databases:\n  api:\n    settings:\n      {setting}\n"
    )

    with pytest.raises(CitadelleError, match="ligne 4"):
        Cluster.load(encrypted_cluster.home)


def test_two_names_never_share_a_file(encrypted_cluster):
    """Nor does a database's name lead out of the folder."""
    for name in ("a b", "a_b", "../a", "a.app"):
        encrypted_cluster = declare(encrypted_cluster, name)

    assert len([*encrypted_cluster.home.secret_settings.iterdir()]) == 4


def test_a_key_that_an_earlier_load_wrote_in_clear_still_serves(encrypted_cluster):
    """`invoke secrets` says how to move it."""
    encrypted_cluster.home.databases.write_text(
        f"databases: {{api: {{settings: {{app.jwt_secret: {KEY}}}}}}}"
    )

    [warning] = encryption.clear_settings(encrypted_cluster.home)
    assert (setting_value(encrypted_cluster.home), "app.jwt_secret" in warning, KEY in warning) == (
        KEY,
        True,
        False,
    )


def test_an_invalid_file_is_said_not_to_have_been_searched_for_keys(encrypted_cluster):
    """The operator would otherwise commit the key that it holds in clear."""
    encrypted_cluster.home.databases.write_text(
        f"databases: {{api: {{inconnue: 1, settings: {{app.jwt_secret: {KEY}}}}}}}"
    )

    [warning] = encryption.clear_settings(encrypted_cluster.home)
    assert "n'ont pas pu être cherchées dans databases.yml" in warning
    assert KEY not in warning


def test_only_postgresql_receives_a_secret_and_never_as_sql(certified_cluster):
    """The monitoring and a DBA without a profile enter the database, and get an empty value."""
    text = """
databases: {api: {settings: {app.key: {secret: a}}}}
roles: {admin: {dba: oui}, web: {databases: {api: connect}, settings: {app.token: {secret: b}}}}
"""
    catalog = catalog_file.parse(text, lambda file: f"{KEY}-{file}")
    cluster = certified_cluster.with_settings(declared=catalog)
    holders = {
        (container.name, path): content
        for container in cluster.topology.consumers
        for path, content in delivery.files(cluster, container).items()
        if KEY.encode() in content
    }
    expected = [
        ("api", "admin", "app.key", ""),
        ("api", cluster.settings.monitoring_user, "app.key", ""),
        ("api", "", "app.key", f"{KEY}-a"),
        ("", "web", "app.token", f"{KEY}-b"),
    ]

    content = secret_settings.delivered(expected)
    servers = (*cluster.pg, "backup1-drill", "backup1-copy")
    assert holders == {(node, "settings.secret"): content for node in servers}
    assert not declared._settings_sql("DATABASE api", catalog.database("api").settings, ())


@pytest.mark.parametrize(
    ("database", "named"), [("api", ["app.jwt_secret", "app.token"]), ("autre", ["app.token"])]
)
def test_an_encrypted_dump_names_the_secret_that_no_backup_has(
    certified_cluster, monkeypatch, database, named
):
    monkeypatch.setattr(sealed_writer, "remove_secrets", lambda *_: ["app.token"])
    text = "databases: {api: {settings: {app.jwt_secret: {secret: a}}}}"
    cluster = certified_cluster.with_settings(declared=catalog_file.parse(text, lambda _: KEY))

    assert dump_copy._leave_secrets_out(cluster, Source("copy", database)) == named
