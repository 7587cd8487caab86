"""Test all that uses a secret, in an encrypted home: it works, and writes none in clear."""

import json
import shutil
from types import SimpleNamespace

import pyrage
import pytest

from citadelle import pki
from citadelle.airgap import export, minisign
from citadelle.apply.procedures import departure, rotation
from citadelle.audit.controls import CONTROLS
from citadelle.audit.inspection import volume_files
from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.clients import https
from citadelle.commands.__main__ import CitadelleProgram
from citadelle.deploy import delivery, operator_files, secret_scan
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption, env_file, identity, keyring, private_files
from citadelle.observe import operations
from citadelle.pki import ca_rotation, store
from citadelle.pki.ca_rotation import Stage
from tasks import namespace
from tests import team
from tests.authority import Site
from tests.unit.secrets._homes import edit, file_contents, read_secrets
from tests.unit.site_lab import Lab

PHRASE = "quatre mots pris au hasard"


def test_containers_get_the_same_files(encrypted_cluster, certified_cluster):
    """Encrypting therefore restarts nothing, and the audit searches for the same keys."""
    for container in certified_cluster.topology.consumers:
        assert delivery.files(encrypted_cluster, container) == delivery.files(
            certified_cluster, container
        )

    assert volume_files.keys_of(encrypted_cluster.home) == volume_files.keys_of(
        certified_cluster.home
    )
    assert (pki.ensure(encrypted_cluster), pki.problems(encrypted_cluster, 15)) == ([], [])
    https.context(encrypted_cluster.home, "rest")


@pytest.mark.lengthy
def test_rotations_write_nothing_in_clear(encrypted_cluster, monkeypatch):
    """The handover of the CA is interrupted between the new key and its certificate."""
    home, before = encrypted_cluster.home, secret_scan.of_cluster(encrypted_cluster)
    monkeypatch.setattr(rotation, "_apply", lambda *_: None)
    old, new = rotation._renewed(encrypted_cluster, None)
    ca_rotation.announce(new, "rest")
    coming = store.read(home, "rest", "next")
    private_files.write(home, home.pki / "rest" / "ca.key", store.key_pem(coming.key))
    ca_rotation.finish(new, "rest")

    assert (old.settings, operations.needs_full_replacement(new)) == (
        encrypted_cluster.settings,
        True,
    )
    assert new.settings.etcd_root_password != old.settings.etcd_root_password
    assert ca_rotation.stage(home, "rest") is Stage.ISSUING
    assert team.leaks(home.path, before | secret_scan.of_cluster(new)) == []


@pytest.mark.lengthy
def test_site_signs_encrypted_keys(encrypted_cluster, tmp_path):
    """The import tries a TLS handshake with each key."""
    Lab(encrypted_cluster, Site(tmp_path / "autorite")).adopt(leaves=True)

    assert [*encrypted_cluster.home.pki.glob("site-server/*.key")]
    assert pki.problems(encrypted_cluster, 0) == []
    assert team.leaks(encrypted_cluster.home.path, secret_scan.of_cluster(encrypted_cluster)) == []


def test_bundles_are_signed_with_an_encrypted_key(home, tmp_path, monkeypatch):
    """Git does not preserve the private mode of the key's file."""
    monkeypatch.setenv("CITADELLE_HOME", str(home.path))
    monkeypatch.setattr(minisign, "KEY", tmp_path / "absente.key")
    first = export._signer(SimpleNamespace(key=None))
    home.signing_key.chmod(0o644)

    assert private_files.is_encrypted(home.signing_key)
    assert export._signer(SimpleNamespace(key=None)).fingerprint == first.fingerprint
    encryption.decrypt(home)
    assert minisign.load(home.signing_key).fingerprint == first.fingerprint


def test_vault_outlives_every_identity(home, plain_template, tmp_path, monkeypatch):
    """A known operator gets the same bytes; a new one is added; nobody gets a secret in clear."""
    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda data, _: data)
    monkeypatch.setattr(pyrage.passphrase, "decrypt", lambda data, _: data)
    file, same, new = tmp_path / "coffre.age", Home(tmp_path / "a"), Home(tmp_path / "b")
    for one in (home, Home(shutil.copytree(plain_template.path, tmp_path / "modele"))):
        one.rotation.unlink()  # no vault holds it
    expected = read_secrets(one)
    vault.export(home, PHRASE, file)
    vault.restore(same, PHRASE, file)
    assert (file_contents(same), vault.advice(same)) == (file_contents(home), None)
    edit(home, "BACKUP_KEY", lambda value: value[:-8])
    with pytest.raises(CitadelleError, match="BACKUP_KEY"):
        vault.export(home, PHRASE, file)

    monkeypatch.delenv(identity.FILE_VARIABLE)
    with pytest.raises(CitadelleError, match="Il faut votre clé privée"):
        vault.restore(new, PHRASE, file)
    assert not new.path.exists()
    carole = team.with_ssh_key(tmp_path, "carole")  # an age key has no comment
    carole.acts(monkeypatch)
    vault.restore(new, PHRASE, file)
    vault.restore(new, PHRASE, file)
    assert (read_secrets(new), keyring.operator(new)) == (expected, carole.recipient)
    assert keyring.operator(new).name == carole.recipient.name != ""
    assert team.leaks(new.path, secret_scan.of_settings(expected[0])) == []


def test_audit_reads_the_encryption(home, plain_template):
    """LI-11 reports an unencrypted home, and both controls report a key left unencrypted."""
    checks = {one.identifier: one.check for one in CONTROLS}
    assert "20 secrets et clés en clair" in checks["LI-11"](Cluster.load(plain_template)).seen
    cluster = Cluster.load(home)
    assert [checks[name](cluster).ok for name in ("LI-11", "CE-04")] == [True, True]
    shutil.copy(plain_template.pki / "server" / "ca.key", home.pki / "server")

    for found in (checks["LI-11"](cluster), checks["CE-04"](cluster)):
        assert (found.ok, found.seen) == (False, "build/pki/server/ca.key : en clair")


def test_timer_has_its_own_identity(home, alice, carole, tmp_path):
    """It must open the secrets with nobody at the keyboard."""
    locked = team.with_ssh_key(tmp_path, "denis", "-N", PHRASE, "-a", "1")
    for key, message in {
        None: "--identity FICHIER",
        alice.file: "votre propre clé",
        carole.file: "secrets.add",
        locked.file: "ne peut pas taper",
        home.path / "cle": "hors du dossier",
    }.items():
        with pytest.raises(CitadelleError, match=message):
            operator_files.check_timer_identity(home, key)
    encryption.add(home, [carole.recipient])
    service, _ = operator_files.write_renewal(Cluster.load(home), tmp_path, carole.file)

    assert operator_files.check_timer_identity(home, carole.file) is None
    lines = f"\nLoadCredential=identite:{carole.file}\nEnvironment=CITADELLE_IDENTITY=%d/identite\n"
    assert lines in service.read_text()


def test_secrets_commands_run_and_only_show_prints_a_secret(
    plain_home, alice, bob, monkeypatch, capfd
):
    """The home is encrypted then decrypted, and only `show` prints a secret."""
    monkeypatch.setenv("CITADELLE_HOME", str(plain_home.path))
    monkeypatch.setattr("citadelle.base.program.set_name", lambda *_: None)

    def run(*argv, code=0):
        try:
            CitadelleProgram(namespace=namespace).run(["citadelle", *argv])
        except SystemExit as end:
            assert end.code == code, capfd.readouterr()  # noqa: PT017  # success does not exit
        else:
            assert code == 0
        return "".join(capfd.readouterr())

    before = env_file.load(plain_home.env_file)
    team.git(plain_home.path, "init", "-q")
    team.commit(plain_home)
    said = run("secrets.encrypt", "--recipient", alice.recipient.line)
    assert "git a déjà gardé .env" in said
    shutil.rmtree(plain_home.path / ".git")
    said += run("secrets.add", "--recipient", f"{bob.file}.pub", "secrets", "env")
    listed = json.loads(run("secrets.list", "--json"))
    said += run("secrets.set", "APP_PASSWORD", "--random")
    said += run("secrets.set", "BACKUP_KEY", "--random", "--force", code=2)
    removal = run("secrets.remove", "--recipient", "bob")
    shown = run("secrets.show", "APP_PASSWORD")
    said += run("secrets.decrypt")
    after = env_file.load(plain_home.env_file)

    assert ([one["name"] for one in listed["recipients"]], listed["exposed"]) == (
        ["alice", "bob"],
        [],
    )
    assert shown == f"{after.app_password.reveal()}\n" != f"{before.app_password.reveal()}\n"
    assert after.backup_key == before.backup_key
    assert "invoke rotate --departure" in removal
    left = str([*departure.needs_people(Cluster.load(plain_home))])
    unlisted = {name for name in (*after.secrets(), "rclone.conf") if name not in left}
    assert unlisted == {*rotation.PASSWORDS, *departure.TEAM_PASSWORDS, "BACKUP_KEY"}
    assert [n for n, one in after.secrets().items() if one.reveal() in said + removal] == []
