"""Test two operators on two clones of a real git repository."""

import os
import shutil

import pyrage
import pytest

from citadelle.apply.record import applied, recording, workstation
from citadelle.audit.controls import secrets as controls
from citadelle.backup import vault
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.commands import shared
from citadelle.deploy import compose, secret_scan
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption, env_file, keyring, one_secret, private_files, repository
from citadelle.model.env.keyring import Form
from tests import team
from tests.unit.secrets._homes import file_contents, read_secrets

pytestmark = [pytest.mark.ci, pytest.mark.skipif(shutil.which("git") is None, reason="git absent")]
NEW = "un-nouveau-secret-0123456789"


@pytest.fixture
def cloned_home(home, tmp_path):
    """Return a clone of the home, whose repository has the usual ignore patterns."""
    team.git(home.path, "init", "-q")
    (home.path / ".git" / "info").mkdir(exist_ok=True)
    (home.path / ".git" / "info" / "exclude").write_text(".env\nbuild/\n*.key\n*.env\n")
    for name in (".env~", "build/compose.yaml", "build/dossier", "build/pki/server/a.key.partial"):
        (home.path / name).touch()
    team.publish(home, tmp_path / "origine")
    return team.clone(tmp_path / "origine", tmp_path / "second")


def test_clone_has_the_secrets_and_nothing_local(
    cloned_home, home, plain_template, bob, monkeypatch
):
    """The files are identical, although git is set to write Windows line endings."""
    bob.acts(monkeypatch)
    cloned = {
        name: data
        for name, data in file_contents(cloned_home).items()
        if not name.startswith(".git/")
    }

    assert read_secrets(cloned_home) == read_secrets(plain_template)
    assert {*cloned} == {
        *file_contents(plain_template),
        "trousseau.txt",
        ".gitignore",
        ".gitattributes",
    }
    assert cloned.items() <= file_contents(home).items()
    assert not repository.is_modified(cloned_home)
    one_secret.set_value(cloned_home, "APP_PASSWORD", NEW)
    assert repository.is_modified(cloned_home)
    assert "git push" in encryption.commit_advice(cloned_home)
    (cloned_home.mirror / "id_ed25519").write_text(NEW)
    assert "build/copie/id_ed25519 n'est pas chiffré" in encryption.commit_advice(cloned_home)


def test_clone_has_the_deviations_of_the_site(cloned_home, home):
    (home.path / "config/audit").mkdir(parents=True)
    for name in ("audit/ecarts.yml", "audit/autre.yml", "autre.yml"):
        (home.path / "config" / name).write_text("[]")
    team.push(home)
    team.git(cloned_home.path, "pull", "-q")

    assert [path.name for path in cloned_home.path.glob("config/**/*.yml")] == ["ecarts.yml"]


def test_clone_has_the_key_of_the_package_mirror(cloned_home, home):
    """Another armored file may be a private key."""
    for name in ("pgdg.asc", "privee.asc"):
        (home.path / name).write_text(name)
    team.push(home)
    team.git(cloned_home.path, "pull", "-q")

    assert [path.name for path in cloned_home.path.glob("*.asc")] == ["pgdg.asc"]


def test_changes_to_different_secrets_merge(cloned_home, home):
    """Each ciphertext has its own line."""
    one_secret.set_value(home, "APP_PASSWORD", NEW)
    team.push(home)
    one_secret.set_value(cloned_home, "WATCH_PASSWORD", NEW[::-1])
    team.commit(cloned_home)
    team.git(cloned_home.path, "pull", "-q")
    found = env_file.load(cloned_home.env_file)

    assert (found.app_password.reveal(), found.watch_password.reveal()) == (NEW, NEW[::-1])


@pytest.mark.parametrize("name", [".env", "trousseau.txt", "build/pki/server/ca.crt"])
def test_conflict_names_its_line(cloned_home, home, tmp_path, name):
    """Both sides of a conflict in ca.crt would otherwise be trusted."""
    for number, clone in enumerate((home, cloned_home)):
        if name == ".env":
            one_secret.set_value(clone, "APP_PASSWORD", f"{NEW}{number}")
        elif name == "trousseau.txt":
            encryption.add(clone, [team.with_age_key(tmp_path, f"autre{number}").recipient])
        else:
            with (clone.path / name).open("a") as file:
                file.write(f"{number}\n")
        team.commit(clone)
    team.push(home)
    team.git(cloned_home.path, "pull", "-q", check=False)  # it ends in a conflict
    line = (cloned_home.path / name).read_text().split("\n").index("<<<<<<< HEAD") + 1
    for command in (Cluster.load, encryption.decrypt, lambda home: encryption.encrypt(home, [])):
        with pytest.raises(CitadelleError, match=f"{name} : ligne {line} : conflit de fusion"):
            command(cloned_home)

    team.git(cloned_home.path, "merge", "--abort")
    Cluster.load(cloned_home)


def test_file_written_during_a_removal_is_not_lost(cloned_home, home):
    """It merges without a conflict, under the key that the removed operator knows."""
    encryption.remove(home, "bob")
    team.push(home)
    private_files.write(cloned_home, cloned_home.mirror / "id_ed25519", NEW.encode())
    team.commit(cloned_home)
    team.git(cloned_home.path, "pull", "-q")

    with pytest.raises(CitadelleError, match="id_ed25519 est chiffré avec une ancienne clé"):
        read_secrets(cloned_home)
    assert encryption.encrypt(cloned_home, []) == {"build/copie/id_ed25519": Form.RETIRED}
    assert one_secret.show(cloned_home, "build/copie/id_ed25519") == NEW.encode()


def test_git_takes_no_stray_copy_of_a_key(cloned_home, home, plain_template, alice):
    """Each copy is reported, since it is unencrypted on the disk."""
    key, before = (
        (plain_template.pki / "server" / "ca.key").read_bytes(),
        team.git(home.path, "ls-files"),
    )
    copies = {
        "build/copie/ancien/id": key,
        "build/pki/avant/server/ca.key": key,
        "build/pki/server/ca.key.bak": key,
        "cle.txt": alice.file.read_bytes(),
        "trousseau.cle": keyring.load(home).identity_file(),
    }
    others = {"env.bak": key[:9], "avant/.env": key[:9], "build/airgap/citadelle.key~": key[:9]}
    for name, content in (copies | others).items():
        (home.path / name).parent.mkdir(parents=True, exist_ok=True)
        (home.path / name).write_bytes(content)
    team.commit(home)

    assert team.git(home.path, "ls-files") == before
    assert [one.split()[0] for one in encryption.leftovers(home) if "clé privée" in one] == [
        *copies
    ]


def test_keyring_of_a_stranger_gets_no_secret(cloned_home, home, alice, bob):
    """Public keys are enough to forge a keyring that every operator can open."""
    read_secrets(home)
    ring = keyring.Keyring((alice.recipient, bob.recipient), ()).with_new_key()
    keyring.write(cloned_home, ring)
    team.push(cloned_home)
    team.git(home.path, "pull", "-q")
    before = file_contents(home)
    for command in (
        lambda: one_secret.set_value(home, "APP_PASSWORD", NEW),
        lambda: one_secret.set_file(home, home.mirror / "rclone.conf", NEW.encode()),
    ):
        with pytest.raises(CitadelleError, match="n'a plus la clé que ce clone employait"):
            command()

    assert file_contents(home) == before


def test_removal_is_not_undone_by_a_revert(cloned_home, home, plain_template):
    """This holds in the clone that made the removal, and in one that pulled it."""
    read_secrets(cloned_home)
    encryption.remove(home, "bob")
    team.push(home)
    team.git(cloned_home.path, "pull", "-q")
    assert read_secrets(cloned_home) == read_secrets(plain_template)
    for clone in (home, cloned_home):
        team.git(clone.path, "revert", "--no-edit", "HEAD")
        with pytest.raises(CitadelleError, match="date d'avant un retrait") as error:
            read_secrets(clone)

    os.unlink(str(error.value).rpartition("supprimez ")[2].removesuffix("."))  # noqa: PTH108  # as typed
    assert read_secrets(cloned_home) == read_secrets(plain_template)


@pytest.mark.parametrize("pulled", [True, False])
def test_clone_never_falls_back_to_secrets_in_clear(
    cloned_home, plain_template, pulled, tmp_path, monkeypatch
):
    """Its files were deleted by a commit, or moved aside to make room for an older vault."""
    monkeypatch.setattr(pyrage.passphrase, "encrypt", lambda data, _: data)
    monkeypatch.setattr(pyrage.passphrase, "decrypt", lambda data, _: data)
    older = Home(shutil.copytree(plain_template.path, tmp_path / "avant"))
    vault.export(older, NEW, tmp_path / "coffre.age")
    if pulled:
        read_secrets(cloned_home)
    team.git(
        cloned_home.path, "rm", "-qr", *(["."] if pulled else [".env", "trousseau.txt", "build"])
    )

    with pytest.raises(CitadelleError, match=r"trousseau\.txt est absent ; rien n'est régénéré"):
        env.create(cloned_home)
    with pytest.raises(CitadelleError, match="Ce coffre a ses secrets en clair"):
        vault.restore(cloned_home, NEW, tmp_path / "coffre.age")
    assert not cloned_home.env_file.exists()
    shutil.copy2(plain_template.env_file, cloned_home.env_file)
    with pytest.raises(CitadelleError, match=r"trousseau\.txt est absent"):
        one_secret.set_value(cloned_home, "APP_PASSWORD", NEW)


def test_key_pushed_in_clear_is_not_adopted(cloned_home, home, plain_template):
    """Whoever pushed it would hold an authority of the cluster."""
    shutil.copy(plain_template.pki / "server" / "pg1.key", cloned_home.pki / "server" / "ca.key")
    team.push(cloned_home)
    team.git(home.path, "pull", "-q")

    for command in (lambda: encryption.encrypt(home, []), lambda: encryption.remove(home, "bob")):
        with pytest.raises(CitadelleError, match=r"server/ca\.key est en clair dans git"):
            command()


@pytest.mark.parametrize("name", [".gitattributes", "build/commande.lock", "build/compose.yaml"])
def test_pushed_link_or_local_file_is_refused(cloned_home, home, name, tmp_path, monkeypatch):
    """The first link would copy its target into git, and the second would overwrite it."""
    (target := tmp_path / "cle-privee").write_text(NEW)
    (cloned_home.path / name).unlink(missing_ok=True)
    if name.endswith(".yaml"):
        (cloned_home.path / name).write_text("services: {}")
    else:
        (cloned_home.path / name).symlink_to(target)
    team.git(cloned_home.path, "add", "-f", name)
    team.push(cloned_home)
    team.git(home.path, "pull", "-q")
    monkeypatch.setenv("CITADELLE_HOME", str(home.path))

    with (
        pytest.raises(CitadelleError, match=f"git suit {name}"),
        shared.cluster_lock("secrets.set"),
    ):
        encryption.encrypt(home, [])
    with pytest.raises(CitadelleError, match=f"git suit {name}"):
        Cluster.load(home)
    assert target.read_text() == NEW


def test_decrypted_secrets_stay_out_of_git(cloned_home, plain_template):
    """`git commit -a` would publish the decrypted files that git tracks."""
    with pytest.raises(CitadelleError, match="git rm -r --cached"):
        encryption.decrypt(cloned_home)
    team.git(cloned_home.path, "rm", "-qr", "--cached", ".env", "build")
    encryption.decrypt(cloned_home)
    team.commit(cloned_home)

    assert read_secrets(cloned_home) == read_secrets(plain_template)
    assert team.git(cloned_home.path, "ls-files") == b".gitattributes\n.gitignore\nmachines.yml\n"


def test_audit_reads_the_history_of_the_site(
    cloned_home, home, plain_template, tmp_path, monkeypatch
):
    """A secret that was committed unencrypted stays in the history."""
    monkeypatch.setattr(controls, "SITE", tmp_path)
    assert controls._history(Cluster.load(cloned_home)).ok
    shutil.copy(plain_template.env_file, cloned_home.env_file)
    team.commit(cloned_home)
    shutil.copy(home.env_file, cloned_home.env_file)

    assert (
        "BACKUP_KEY trouvé dans historique git de"
        in controls._history(Cluster.load(cloned_home)).seen
    )


@pytest.mark.lengthy
def test_outdated_clone_is_refused_until_it_pulls(
    encrypted_cluster, certified_cluster, alice, bob, tmp_path, monkeypatch
):
    """A pull is enough, even with a change of one's own; a clone that is behind is refused."""
    etcd, first = [], encrypted_cluster.home
    monkeypatch.setattr(applied, "read", lambda _: etcd[-1] if etcd else None)
    monkeypatch.setattr(applied, "write", lambda _, record: etcd.append(record))

    def apply(home, **variables):
        workstation.follow_pull(home)
        env.change(home, variables)
        recording.record(Cluster.load(home))

    apply(first)
    compose.write(encrypted_cluster)
    team.publish(first, tmp_path / "origine")
    second = team.clone(tmp_path / "origine", tmp_path / "second")
    bob.acts(monkeypatch)
    workstation.follow_pull(second)
    assert (second.build / "compose.yaml").read_text() == (first.build / "compose.yaml").read_text()
    apply(second, HAPROXY_ADMIN_PASSWORD=NEW)
    compose.write(Cluster.load(second))
    team.push(second)
    alice.acts(monkeypatch)
    with pytest.raises(CitadelleError, match=r"par bob \(SHA256:(.|\n)*« git pull » ici"):
        apply(first)
    team.git(first.path, "pull", "-q")
    apply(first, LOG_DAYS="30")

    assert (second.build / "compose.yaml").read_text() == (first.build / "compose.yaml").read_text()
    keys = [one.recipient.fingerprint for one in (alice, bob, alice)]
    assert [entry["key"] for entry in etcd[-1].history] == keys
    patterns = secret_scan.of_cluster(certified_cluster) | {NEW.encode(): "nouveau"}
    assert team.leaks(first.path, patterns) + team.leaks(second.path, patterns) == []
