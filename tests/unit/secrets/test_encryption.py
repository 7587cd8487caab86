"""Test that encrypted secrets come back whole, and that none is lost, replaced or left in clear."""

import hashlib
import os
import shutil
import stat
from pathlib import Path

import pytest

from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.deploy import secret_scan
from citadelle.model import env
from citadelle.model.env import (
    encryption,
    env_file,
    env_secrets,
    keyring,
    one_secret,
    private_files,
)
from citadelle.model.env.keyring import Form
from citadelle.pki import store
from tests import team
from tests.unit.secrets._homes import edit, file_contents, flipped, read_secrets

NEW = "un-nouveau-secret-0123456789"


@pytest.fixture(scope="module")
def patterns(plain_template):
    """Return the search patterns for every secret of the model home."""
    others = dict.fromkeys((b"moi:passe", b"celui-du-second", b"celui-d-avant"), "autre")
    settings = env_file.load(plain_template.env_file)
    return secret_scan.of_settings(settings) | secret_scan.of_keys(plain_template) | others


def test_decryption_restores_the_same_bytes(
    plain_home, plain_template, alice, bob, patterns, monkeypatch
):
    """Only the secret lines change; the other operator decrypts, and gets the very same bytes."""
    edit(plain_home, "APP_PASSWORD", lambda value: f"{value}  # donné à la paie")
    (plain_home.pki / "server" / "next.key.partial").write_text("-----BEGIN PRIVATE KEY-----")
    before = file_contents(plain_home)
    del before["build/pki/server/next.key.partial"]
    assert team.leaks(plain_home.path, patterns)

    encryption.encrypt(plain_home, [alice.recipient, bob.recipient])
    lines = zip(
        before[".env"].splitlines(), file_contents(plain_home)[".env"].splitlines(), strict=True
    )
    changed = {old.partition(b"=")[0].decode() for old, new in lines if old != new}

    assert changed == {*env_secrets.SECRETS, "ALERT_WEBHOOK_TOKEN", "DEBIAN_MIRROR"}
    assert team.leaks(plain_home.path, patterns) == []
    assert read_secrets(plain_home) == read_secrets(plain_template)
    bob.acts(monkeypatch)
    for path in plain_home.path.rglob("*"):
        path.chmod(0o777)
    encryption.decrypt(plain_home)
    assert {
        name: data for name, data in file_contents(plain_home).items() if ".git" not in name
    } == before
    assert {stat.S_IMODE(p.stat().st_mode) for p in private_files.every(plain_home)} == {0o600}
    assert read_secrets(plain_home) == read_secrets(plain_template)


def test_unchanged_secrets_keep_their_ciphertext(home, carole):
    """This holds for every command that rewrites the files."""
    before, value = file_contents(home), env_file.load(home.env_file).app_password.reveal()
    encryption.encrypt(home, [])
    env.complete(home)
    env.change(home, {"APP_PASSWORD": value})
    one_secret.set_value(home, "APP_PASSWORD", value)
    assert file_contents(home) == before

    env.change(home, {"LOG_DAYS": "30", "WATCH_PASSWORD": NEW})
    encryption.add(home, [carole.recipient])
    after = file_contents(home)
    new = {*after[".env"].splitlines()} - {*before[".env"].splitlines()}

    assert {name for name in after if after[name] != before[name]} == {".env", "trousseau.txt"}
    assert sorted(line[:19] for line in new) == [b"LOG_DAYS=30", b"WATCH_PASSWORD=age:"]
    assert one_secret.show(home, "WATCH_PASSWORD") == f"{NEW}\n".encode()


@pytest.mark.ci
@pytest.mark.parametrize("task", ["encrypt", "decrypt", "add", "remove", "set"])
def test_kill_at_each_step(task, plain_home, plain_template, people, tmp_path):
    """A copy at each fsync simulates a kill. Each copy must open, and let the task finish."""
    alice, bob, carole = (one.recipient for one in people)
    run = {
        "encrypt": lambda home: encryption.encrypt(home, [alice, bob]),
        "decrypt": encryption.decrypt,
        "add": lambda home: encryption.add(home, [carole]),
        "remove": lambda home: encryption.remove(home, "bob"),
        "set": lambda home: one_secret.set_value(home, "APP_PASSWORD", NEW),
    }[task]
    if task != "encrypt":
        encryption.encrypt(plain_home, [alice, bob])
    killed = []

    def copy(_):
        killed.append(Home(shutil.copytree(plain_home.path, tmp_path / str(len(killed)))))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", copy)
        run(plain_home)
    start, end, last = (
        read_secrets(plain_template),
        read_secrets(plain_home),
        keyring.load(plain_home),
    )

    assert len(killed) >= (2 if task in ("add", "set") else 13)
    assert (end == start) is (task != "set")
    for home in killed:
        assert read_secrets(home) in (start, end)
        if task != "remove" or keyring.load(home) != last:
            run(home)
        ring = keyring.load(home)
        assert read_secrets(home) == end
        assert (ring and (ring.recipients, ring.pending)) == (last and (last.recipients, None))
        forms = {*encryption.read(home, ring).forms(home).values()}
        assert forms == {Form.CURRENT if last else Form.CLEAR}
        assert [*home.path.rglob("*.partial")] == []


def test_nothing_replaces_a_file_unless_it_reads_back(home, carole, monkeypatch):
    """The simulated disk truncates each temporary file."""
    before = file_contents(home)
    monkeypatch.setattr(os, "fsync", lambda handle: os.ftruncate(handle, 20))
    for change in (
        lambda: one_secret.set_value(home, "APP_PASSWORD", NEW),
        lambda: private_files.write(home, home.pki / "server" / "ca.key", b"autre"),
        lambda: encryption.add(home, [carole.recipient]),
        lambda: encryption.decrypt(home),
    ):
        with pytest.raises(CitadelleError):
            change()

    assert file_contents(home) == before


@pytest.mark.parametrize(
    "damage",
    [
        lambda value: flipped(value, len(value) - 10),
        lambda value: flipped(value, 60),
        lambda value: flipped(value, 10),
        lambda value: value[1:],
        lambda value: value[4:],
        lambda value: value[:-8],
        lambda value: value[:100],
        lambda value: value[:12],
        lambda value: value[:90] + "é" + value[90:],
    ],
)
def test_damaged_value_names_its_line(home, damage):
    """No command generates a new secret, or encrypts the damaged text as if it were one."""
    value = env_file.load(home.env_file).backup_key.reveal()
    line, before = edit(home, "BACKUP_KEY", damage), file_contents(home)
    for command in (
        read_secrets,
        encryption.decrypt,
        lambda home: encryption.encrypt(home, []),
        lambda home: encryption.remove(home, "bob"),
        env.complete,
        lambda home: env.change(home, {"LOG_DAYS": "30"}),
        lambda home: one_secret.show(home, "BACKUP_KEY"),
    ):
        with pytest.raises(CitadelleError, match=f"ligne {line} : BACKUP_KEY : valeur chiffrée ab"):
            command(home)

    assert (env.create(home), file_contents(home)) == (False, before)
    one_secret.set_value(home, "BACKUP_KEY", value)
    assert env_file.load(home.env_file).backup_key.reveal() == value


@pytest.mark.parametrize("name", ["BACKUP_KEY", "ALERT_WEBHOOK_TOKEN", "DEBIAN_MIRROR"])
def test_tail_of_a_value_never_becomes_the_secret(home, name, tmp_path):
    """The end of a ciphertext looks just like a typed password."""
    value = one_secret.show(home, name)
    line, before = edit(home, name, lambda value: value[-40:]), file_contents(home)
    for command in (
        read_secrets,
        encryption.decrypt,
        lambda home: encryption.encrypt(home, []),
        lambda home: encryption.remove(home, "bob"),
        lambda home: one_secret.show(home, name),
        lambda home: vault.export(home, NEW, tmp_path / "coffre.age"),
    ):
        with pytest.raises(CitadelleError, match=f"ligne {line} : {name} .*secrets.set {name}"):
            command(home)

    assert file_contents(home) == before
    one_secret.set_value(home, name, value.decode().rstrip("\n"), force=True)
    assert one_secret.show(home, name) == value


@pytest.mark.parametrize("part", [slice(0), slice(12), slice(-12, None), slice(50, 250)])
def test_fragment_of_a_file_never_becomes_the_secret(home, part):
    """The files of rclone may have any content."""
    path = home.mirror / "rclone.conf"
    path.write_bytes(path.read_bytes()[part])

    with pytest.raises(CitadelleError, match=r"rclone\.conf : fichier chiffré abîmé"):
        encryption.encrypt(home, [])


def test_home_in_clear_delivers_an_age_file_as_it_is(plain_home):
    """Earlier releases delivered whatever was in that folder."""
    content = keyring.Keyring((), ()).with_new_key().encrypt(b"x", armored=True)
    (plain_home.mirror / "notes.age").write_bytes(content)

    assert private_files.read(plain_home, plain_home.mirror / "notes.age") == content


def test_digests_of_files_in_clear_do_not_reach_git(plain_home, alice):
    """A short password of rclone.conf could be found from the record of the last vault."""
    vault._remember(plain_home, {"rclone.conf": b"pass = court"})
    digest = hashlib.sha256(b"pass = court").hexdigest().encode()
    assert digest in b"".join(file_contents(plain_home).values())
    encryption.encrypt(plain_home, [alice.recipient])

    assert digest not in b"".join(file_contents(plain_home).values())


@pytest.mark.parametrize("damage", [lambda value: value[:-8], lambda value: value[-8:]])
def test_two_damaged_values_are_repaired_one_by_one(home, damage):
    """The intact values can be read meanwhile."""
    for name in ("APP_PASSWORD", "WATCH_PASSWORD"):
        edit(home, name, damage)

    assert one_secret.show(home, "ALERT_WEBHOOK_TOKEN") == b"jeton 'avec' des # signes\n"
    one_secret.set_value(home, "APP_PASSWORD", NEW)
    one_secret.set_value(home, "WATCH_PASSWORD", NEW[::-1])
    assert env_file.load(home.env_file).app_password.reveal() == NEW


def test_value_on_another_line_is_refused(home):
    """It would decrypt, and silently be the wrong password."""
    line = edit(home, "APP_PASSWORD", lambda _: env_file.read(home.env_file).values["BACKUP_KEY"])

    with pytest.raises(CitadelleError, match=f"ligne {line} : APP_PASSWORD : .* de BACKUP_KEY"):
        read_secrets(home)


def test_secrets_added_in_clear_are_refused_then_encrypted(home):
    """The message does not repeat the secret."""
    (home.mirror / "id_ed25519").write_text(NEW)
    with pytest.raises(CitadelleError, match=r"build/copie/id_ed25519 est en clair.*s\.encrypt"):
        read_secrets(home)
    line = edit(home, "LDAP_BIND_PASSWORD", lambda _: NEW)
    with pytest.raises(
        CitadelleError, match=f"ligne {line} : LDAP_BIND_PASSWORD est en cl"
    ) as error:
        read_secrets(home)

    assert NEW not in str(error.value)
    assert "secrets.set LDAP_BIND_PASSWORD" in encryption.commit_advice(home)
    one_secret.set_value(home, "LDAP_BIND_PASSWORD", NEW)
    assert {*encryption.encrypt(home, [])} == {"build/copie/id_ed25519"}
    assert team.leaks(home.path, {NEW.encode(): "nouveau"}) == []
    assert one_secret.show(home, "build/copie/id_ed25519") == NEW.encode()


@pytest.mark.parametrize(
    "damage", [lambda text: flipped(text, 300), lambda text: text[5:], lambda _: "", str.lower]
)
def test_damaged_key_is_an_error_and_not_a_missing_key(home, damage):
    """`invoke certs` reissues whatever is only reported as a problem."""
    key = home.pki / "server" / "pg1.key"
    key.write_text(damage(key.read_text()))
    for command in (
        lambda: store.read(home, "server", "pg1"),
        lambda: encryption.encrypt(home, []),
        lambda: encryption.decrypt(home),
    ):
        with pytest.raises(CitadelleError, match=r"server/pg1\.key : fichier chiffré abîmé"):
            command()


def test_lost_files_and_lines_are_never_made_again(home, alice):
    """This holds even in a clone that has no certificates."""
    text, ring = home.env_file.read_text(), home.keyring.read_bytes()
    home.keyring.unlink()
    for command in (
        lambda: read_secrets(home),
        lambda: encryption.encrypt(home, [alice.recipient]),
        lambda: one_secret.set_value(home, "APP_PASSWORD", NEW),
        lambda: store.read(home, "server", "ca"),
    ):
        with pytest.raises(CitadelleError, match=r"est chiffré, et trousseau\.txt est absent"):
            command()
    home.keyring.write_bytes(ring)
    shutil.rmtree(home.pki)
    home.env_file.write_text(text.replace("\nBACKUP_KEY=", "\n#"))
    with pytest.raises(CitadelleError, match="il manque BACKUP_KEY"):
        env.complete(home)
    home.env_file.unlink()
    with pytest.raises(CitadelleError, match=r"\.env absent ; rien n'est régénéré"):
        env.create(home)


def test_keyring_damaged_or_edited(home, bob, carole):
    """A line that is added or deleted by hand would neither grant nor revoke access."""
    text = home.keyring.read_text()
    for wrong, message in {
        flipped(text, len(text) - 50): "ligne 5 et suivantes : la clé des secrets est abîmée",
        text[:-200]: "ligne 5 et suivantes",
        "": "ligne 1 et suivantes",
        text.replace(" bob\n", f" bob\n{carole.recipient.line}\n"): "ligne 5 : la liste .* main",
        text.replace(f"{bob.recipient.line}\n", ""): "ligne 4 : la liste .* main",
    }.items():
        home.keyring.write_text(wrong)
        with pytest.raises(CitadelleError, match=f"trousseau.txt : {message}"):
            read_secrets(home)


def test_windows_line_ends_and_open_modes(home, plain_template):
    """Neither matters to an encrypted file."""
    for path in (home.env_file, home.keyring, *private_files.every(home)):
        path.write_bytes(path.read_bytes().replace(b"\n", b"\r\n"))
        path.chmod(0o666)

    assert read_secrets(home) == read_secrets(plain_template)
    assert store.read(home, "server", "ca").problems == ()


def test_removed_operator_reads_nothing_new(home, plain_template, bob, monkeypatch):
    """This holds even if the operator kept the former keyring."""
    old_ring, old_file = keyring.load(home), home.keyring.read_bytes()

    assert encryption.remove(home, bob.recipient.short) == bob.recipient
    assert read_secrets(home) == read_secrets(plain_template)
    assert {old_ring.decrypt(path.read_bytes()) for path in private_files.every(home)} == {None}
    bob.acts(monkeypatch)
    with pytest.raises(CitadelleError, match=r"n'est la clé d'aucun exploitant.*alice .* ligne 3"):
        read_secrets(home)
    home.keyring.write_bytes(old_file)
    with pytest.raises(CitadelleError) as error:
        read_secrets(home)
    assert str(error.value).count("venue d'un autre dossier") == len(env_secrets.SECRETS) + 2


def test_nobody_is_locked_out(plain_home, alice, bob, carole):
    """Each refusal leaves the files as they were."""

    def refused(message, command, *arguments):
        before = file_contents(plain_home)
        with pytest.raises(CitadelleError, match=message):
            command(plain_home, *arguments)
        assert file_contents(plain_home) == before

    refused("--recipient : donnez", encryption.encrypt, [])
    refused("vous ne pourriez plus lire", encryption.encrypt, [bob.recipient])
    refused("ne sont pas chiffrés", encryption.add, [bob.recipient])
    (plain_home.mirror / "lien").symlink_to(alice.file)
    refused("build/copie/lien est un lien", encryption.encrypt, [alice.recipient])
    (plain_home.mirror / "lien").unlink()
    encryption.encrypt(plain_home, [alice.recipient])
    refused("le dernier exploitant", encryption.remove, "alice")
    refused("déjà chiffrés", encryption.encrypt, [alice.recipient, bob.recipient])
    encryption.add(plain_home, [bob.recipient])
    refused("c'est vous", encryption.remove, "alice")
    refused("un inconnu", encryption.remove, carole.recipient.key)
    refused("un inconnu", encryption.remove, "")
    refused("sauvegardes ne s'ouvrirait plus", one_secret.set_value, "BACKUP_KEY", NEW)
    refused("trop court", one_secret.set_value, "APP_PASSWORD", "court")
    same = env_file.load(plain_home.env_file).watch_password.reveal()
    refused("WATCH_PASSWORD", one_secret.set_value, "APP_PASSWORD", same)
    refused("pas celui d'un secret", one_secret.show, "build/copie/../../machines.yml")
    refused("Seuls les fichiers", one_secret.set_file, plain_home.pki / "server" / "ca.key", b"x")


def test_password_may_look_like_the_mark(plain_home, alice):
    """Earlier releases accepted a password that starts with "age:"."""
    env.change(plain_home, {"APP_PASSWORD": f"age:{NEW}"})
    encryption.encrypt(plain_home, [alice.recipient])

    assert one_secret.show(plain_home, "APP_PASSWORD") == f"age:{NEW}\n".encode()


def test_copies_left_in_clear_are_named(home):
    """They would go to git, or stay on the disk."""
    assert [*encryption.leftovers(home)] == []
    line = edit(home, "LOG_DAYS", lambda days: f"{days}\n# BACKUP_KEY={NEW}")
    Path(f"{home.env_file}~").touch()

    assert [one.split(" :")[-2:][0] for one in encryption.leftovers(home)] == [
        f" ligne {line + 1}",
        ".env~ est peut-être une copie en clair de .env ; supprimez-la.",
    ]
