"""Test that no backup key is lost on its way through .env, `secrets.set`, a vault or git."""

from datetime import UTC, datetime, timedelta

import pytest

from citadelle.apply.procedures import backup_key
from citadelle.apply.record import applied
from citadelle.audit.controls import backups as controls
from citadelle.backup import keys, repository, vault
from citadelle.base.errors import CitadelleError
from citadelle.model import env
from citadelle.model.cluster import Cluster
from citadelle.model.env import env_file, keyring, one_secret
from citadelle.model.parsing import backup_keys
from citadelle.model.parsing.variables import Secret
from citadelle.model.topology import credentials
from citadelle.shared.repository_layout import ROTATED_FORMAT
from tests import team

STANZA = "main-20261231-180000"
KEYS = {
    "main": Secret("""typed, by; hand %41 #$HOME end"""),
    STANZA: Secret(f"{STANZA}.{env.ALPHABET[:32]}"),
}


def rotate(home):
    env.store(home, keyring.load(home), backup_keys.as_variables(KEYS, STANZA))
    s = env_file.load(home.env_file)
    digest = credentials.digest(s, "BACKUP_KEY")
    home.compose_env.write_text(f"CLUSTER_NAME={s.cluster_name}\nBACKUP_KEY={digest}\n")
    return s


@pytest.mark.parametrize("kind", ["plain_home", "home"])
def test_typed_first_key_comes_back_whole(request, kind):
    s = rotate(request.getfixturevalue(kind))

    assert (s.backup_keys, s.backup_stanza) == (KEYS, STANZA)
    assert {*KEYS.values()} <= {*s.secrets().values()}


def test_next_stanza_sorts_last_when_the_clock_is_behind():
    assert backup_keys.next_stanza(["main", "main-29991231-235959"]) == "main-30000101-000000"


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("BACKUP_KEY", env.ALPHABET),
        ("BACKUP_KEY", KEYS["main"].reveal()),
        ("BACKUP_KEY", f"{STANZA}.{env.ALPHABET[-32:]}"),
        ("BACKUP_OTHER_KEYS", ""),
        ("BACKUP_OTHER_KEYS", KEYS[STANZA].reveal()),
    ],
)
def test_force_drops_no_key_in_use(home, name, value):
    rotate(home)

    with pytest.raises(CitadelleError, match="rien n'a été écrit"):
        one_secret.set_value(home, name, value, force=True)
    assert env_file.load(home.env_file).backup_keys == KEYS


def test_later_key_joins_those_of_an_old_vault(home):
    rotate(home)
    later = Secret(f"main-20271231-180000.{env.ALPHABET[-32:]}")

    one_secret.set_value(home, "BACKUP_KEY", later.reveal(), force=True)

    s = env_file.load(home.env_file)
    assert (s.backup_key, {*s.backup_keys.values()}) == (later, {later, *KEYS.values()})


@pytest.mark.parametrize("kept_by", ["vault", "git"])
@pytest.mark.ci
def test_new_key_is_reported_until_it_has_left_the_workstation(home, tmp_path, kept_by):
    team.publish(home, tmp_path / "origine")
    rotate(home)
    team.commit(home)
    assert "aucun coffre" in next(keys.warnings(Cluster.load(home), None))

    if kept_by == "git":
        team.push(home)
    else:
        vault.export(home, "une phrase assez longue", tmp_path / "coffre")

    assert [*keys.warnings(Cluster.load(home), None)] == []


@pytest.mark.parametrize(("days", "ok"), [(700, True), (740, False)])
@pytest.mark.parametrize("rotated", [False, True])
def test_audit_reads_the_age_of_the_repositorys_key(plain_home, monkeypatch, days, ok, rotated):
    then = datetime.now(UTC) - timedelta(days=days)
    told = {"stanza": then.strftime(ROTATED_FORMAT)} if rotated else {"since": then}
    found = repository.Repository((), (), None, **told)
    monkeypatch.setattr(repository, "observe", lambda *_: found)

    finding = controls._key_age(Cluster.load(plain_home))

    assert (finding.ok, f"a {days} j" in finding.seen) == (ok, True)


def forget_expired(home, monkeypatch, expired):
    """Return the keys that .env keeps when the repository gives these stanzas as expired."""
    found = expired and repository.Repository((), (), None, expired=expired)
    monkeypatch.setattr(repository, "observe", lambda _topology: found)
    backup_key.forget_expired(Cluster.load(home))
    return env_file.load(home.env_file).backup_keys


@pytest.mark.parametrize(
    ("expired", "kept"),
    [(None, {"main", STANZA}), ((STANZA,), {"main", STANZA}), (("main", STANZA), {STANZA})],
)
def test_only_the_former_key_of_an_expired_stanza_is_forgotten(
    plain_home, monkeypatch, expired, kept
):
    """In the first case, the repository does not answer."""
    rotate(plain_home)
    monkeypatch.setattr(applied, "read", lambda _cluster: None)

    assert forget_expired(plain_home, monkeypatch, expired) == {name: KEYS[name] for name in kept}


@pytest.mark.parametrize("etcd_answers", [True, False])
def test_folder_that_may_be_behind_forgets_no_key(plain_home, monkeypatch, etcd_answers):
    rotate(plain_home)

    def read(_cluster):
        if not etcd_answers:
            raise CitadelleError("etcd ne répond pas.")
        return applied.Record({}, [], {}, {}, version="999.0.0")

    monkeypatch.setattr(applied, "read", read)

    assert forget_expired(plain_home, monkeypatch, ("main",)) == KEYS
