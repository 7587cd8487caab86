"""Test the record of the applied configuration, and which workstation may change it."""

import json
import shutil
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from citadelle import pki
from citadelle.apply.plan import desired, planner
from citadelle.apply.record import applied, applied_inputs, conflicts, recording, workstation
from citadelle.base.errors import CitadelleError
from citadelle.base.workspace import Home
from citadelle.model import env
from citadelle.model.cluster import Cluster
from tests.unit.apply._model import Model

pytestmark = pytest.mark.ci


@pytest.fixture
def etcd(monkeypatch):
    """Keep the applied records in a list instead of etcd."""
    kept = []
    monkeypatch.setattr(applied, "read", lambda _: kept[-1] if kept else None)
    monkeypatch.setattr(applied, "write", lambda _, record: kept.append(record))
    return kept


@pytest.fixture
def homes(tmp_path, etcd):
    """Return two workstations with the same files, which the first has applied."""
    first, second = Home(tmp_path / "a"), Home(tmp_path / "b")
    first.path.mkdir()
    env.create(first)
    env.create_inventory(first)
    pki.ensure(Cluster.load(first))
    shutil.copytree(first.path, second.path)
    apply(first)
    return first, second


def apply(home, only="", **variables):
    """Change .env, and record it as applied."""
    if variables:
        env.change(home, variables)
    recording.record(Cluster.load(home), only)


def test_only_an_up_to_date_workstation_may_apply(homes):
    """Any workstation whose files are up to date may apply a change."""
    first, second = homes
    apply(second)
    apply(second, LOG_DAYS="30")

    with pytest.raises(CitadelleError, match=r"LOG_DAYS : 30 → 365(.|\n)*vault.import"):
        apply(first)
    apply(first, LOG_DAYS="30")
    apply(first, LOG_DAYS="60")


def test_files_from_a_vault_may_be_edited_before_applying(homes):
    """Files imported from the vault may be edited before they are first applied."""
    workstation.adopt(homes[1])

    apply(homes[1], LOG_DAYS="30")


def test_force_lasts_one_command(homes):
    """A forced command that records nothing must not authorise the next one."""
    first, second = homes
    apply(first, LOG_DAYS="30")
    with conflicts.overwriting(second):
        pass
    with pytest.raises(CitadelleError):
        apply(second)
    with conflicts.overwriting(second):
        apply(second)


def test_renewal_does_not_record_pending_changes(homes, etcd):
    """A renewal leaves pending changes unrecorded, and they can still be applied afterwards."""
    apply(homes[0], applied_inputs.CERTIFICATES, LOG_DAYS="30")
    assert etcd[-1].inputs["LOG_DAYS"] == "365"

    apply(homes[0])
    assert etcd[-1].history[-1]["changes"] == [{"name": "LOG_DAYS", "old": "365", "new": "30"}]


def test_older_certificates_are_refused(homes):
    """A workstation with older certificates is refused until it has renewed them."""
    first, second = map(Cluster.load, homes)
    later = datetime.now(UTC) + timedelta(days=70)
    pki.ensure(first, later)
    apply(first.home, applied_inputs.CERTIFICATES)

    with pytest.raises(CitadelleError, match="invoke certs"):
        apply(second.home)
    pki.ensure(second, later + timedelta(days=1))
    apply(second.home)


def test_no_secret_is_remembered(homes, etcd):
    """The record says only that a secret has changed."""
    old = Cluster.load(homes[0]).settings.secrets()
    apply(homes[0], APP_PASSWORD="un.autre.secret.0123456789", DEBIAN_MIRROR="http://a:sesame@b/")
    text = json.dumps([vars(record) for record in etcd])

    assert [name for name, secret in old.items() if secret.reveal() in text] == []
    assert ("un.autre" in text, "sesame" in text) == (False, False)
    assert [change["name"] for change in etcd[-1].history[-1]["changes"]] == ["APP_PASSWORD"]


def test_bucket_is_given_up_with_its_secret(homes, etcd):
    """The plan must not fail because the former address cannot be rendered without its secret."""
    home = homes[0]
    bucket = {"ADDRESS": "192.0.2.9", "NAME": "s3.test", "BUCKET": "copies", "KEY": "compte"}
    bucket |= {"SECRET": env.generate_secret(), "CA": "build/pki/server/ca.crt"}
    apply(home, **{f"BACKUP_S3_{name}": value for name, value in bucket.items()})
    seen = Model(desired.of(Cluster.load(home))).observe()
    seen = replace(seen, record=etcd[-1])
    env.change(home, {"BACKUP_S3_ADDRESS": "", "BACKUP_S3_SECRET": ""})
    wanted = desired.of(cluster := Cluster.load(home))
    seen = replace(seen, health=Model(wanted).observe().health)

    found = planner.with_causes(cluster, planner.Plan(planner.plan(wanted, seen), wanted, seen))

    assert "remove backup1-s3" in [f"{one.kind} {one.target}" for one in found.actions]


@pytest.mark.parametrize("online", [False, True])
@pytest.mark.parametrize(("consumer", "blocks"), [("backup1-copy", False), ("pg1", True)])
def test_outdated_files_of_a_restored_copy_block_no_command(
    homes, etcd, monkeypatch, consumer, blocks, online
):
    """A dump delivers them from any workstation, even one that lacks the latest database."""
    wanted = desired.of(cluster := Cluster.load(homes[0]))
    seen = replace(Model(wanted).observe(), record=etcd[-1])
    files = seen.files[consumer]
    outdated = files | {"pg_hba.conf": files["pg_hba.conf"]._replace(sha256="0" * 64)}
    seen = replace(seen, files=seen.files | {consumer: outdated})
    found = planner.Plan(planner.plan(wanted, seen), wanted, seen)
    monkeypatch.setattr(planner, "make", lambda _: found)

    assert f"deliver {consumer}" in [f"{one.kind} {one.target}" for one in found.actions]
    with pytest.raises(CitadelleError, match="attendent") if blocks else nullcontext():
        planner.refuse_pending(cluster, online=online)


DECLARED = "databases: {dpi: {%s}}\nroles: {lea: {databases: {dpi: connect}, %s}}\n"


@pytest.mark.parametrize(
    ("database", "role", "undone"),
    [
        ("access: closed", "", "base dpi, connection_limit : 0"),
        ("connection_limit: 9", "", "base dpi, connection_limit : 9"),
        ("reuse_sessions: oui", "", "base dpi, reuse_sessions : oui"),
        ("lc_collate: C", "", "base dpi, lc_collate : C"),
        ("lc_ctype: C", "", "base dpi, lc_ctype : C"),
        ("", "login: non", "rôle lea, login : non"),
    ],
)
def test_outdated_workstation_cannot_undo_a_key_outside_the_digest(homes, database, role, undone):
    first, second = homes
    for home in homes:
        home.databases.write_text(DECLARED % ("", ""))
        apply(home)
    first.databases.write_text(DECLARED % (database, role))
    apply(first)

    with pytest.raises(CitadelleError, match=undone):
        apply(second)
    shutil.copy(first.databases, second.databases)
    apply(second)


@pytest.mark.parametrize("version", ["", "1.1.0", "1.2.0"])
def test_record_without_these_keys_accepts_the_unchanged_folder(homes, etcd, monkeypatch, version):
    """Earlier releases did not record them; the first change adds them."""
    home = homes[0]
    home.databases.write_text(DECLARED % ("", ""))
    former = applied_inputs.inputs(Cluster.load(home))
    home.databases.write_text(DECLARED % ("access: closed, reuse_sessions: oui", "login: non"))
    with monkeypatch.context() as earlier:
        earlier.setattr(applied_inputs, "inputs", lambda _: former)
        apply(home)
    etcd[-1] = replace(etcd[-1], version=version)

    apply(home, applied_inputs.CERTIFICATES)
    apply(home)

    assert etcd[-1].inputs == former | {
        "base dpi, connection_limit": "0",
        "base dpi, reuse_sessions": "oui",
        "rôle lea, login": "non",
    }
