"""Test the upgrade from 1.3.0: archives, two backup keys, masks, deviations and a vault."""

import json
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from types import SimpleNamespace

import pytest
import yaml

from citadelle.base.pages import REPORTS
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
from tests.compat._dumps import loaded_rows, masked_dump
from tests.compat._former import assert_release_is_refused

RELEASE = "bcedd44f"
FILE = """
databases:
  DPI-Prod:
    owner: dpi
    settings:
      app.jwt_secret: {secret: api-jwt}
"""
ARCHIVES = """\
    archives: {{monthly: 2, yearly: 10}}
archive_recipients: [{}]
"""
MASK = "public.patients: {n: substitute, nom: substitute}\n"
ADVISED_MASK = "public.patients: {n: {key: commun}, nom: last_name}\n"
SETTING = "la clé d'un essai"
PASSPHRASE = "quatre mots pour un essai\n"
DEVIATIONS = "config/audit/ecarts.yml"
ARCHIVE_SECONDS = 300

pytestmark = pytest.mark.disruptive


def archives(checkout):
    return json.loads(checkout.invoke("backup.list", "--json"))["archives"]


def accept_deviation(release, control):
    """Copy the release's deviations to the site, which then reviews one of them itself."""
    entries = yaml.safe_load((release.path / DEVIATIONS).read_text())
    today = datetime.now(UTC).date()
    (entry,) = (one for one in entries if one["controle"] == control)
    entry.update(relu_par="RSSI", le=today, revoir_avant=today + timedelta(days=365))
    file = release.home.path / DEVIATIONS
    file.parent.mkdir(parents=True)
    file.write_text(yaml.safe_dump(entries, allow_unicode=True))


@pytest.fixture(scope="module")
def described(described):
    described.home.databases.write_text(FILE)
    described.invoke("secrets.set", "build/reglages/api-jwt", stdin=f"{SETTING}\n")
    return described


@pytest.fixture(scope="module")
def before(old, new, reader):
    """Store data with the release, upgrade the cluster, and return what was stored."""
    home = old.home
    found = SimpleNamespace(owner=account(old, "dpi"))
    sql(home, WRITE, **found.owner)
    sql(home, WRITE)
    # The rule comes after the rows, so that the first archive has them.
    home.databases.write_text(FILE + ARCHIVES.format(reader.recipient.line))
    old.invoke("up")
    found.dump = masked_dump(old, reader, MASK, "avant")
    old.invoke("backup")
    wait_until(lambda: None if archives(old) else "aucune", "Archive", ARCHIVE_SECONDS)
    found.rows, found.moments = sql(home, READ), {"previous": now(home)}
    old.invoke("rotate", "--backup-key")
    found.moments["current"] = now(home)
    # From here on, only the repository has the rule.
    home.databases.write_text(FILE)
    old.invoke("up")
    accept_deviation(old, "LI-05")
    old.invoke("vault.export", f"--to={home.path / 'coffre.age'}", stdin=PASSPHRASE)
    found.archives, found.secrets = archives(old), secrets(home)
    found.said = new.invoke("certs", "up")
    return found


@pytest.fixture(scope="module")
def other(new, before, tmp_path_factory):
    """Return another workstation, which has only what the release's vault holds."""
    other = replace(new, home=Home(tmp_path_factory.mktemp("site")))
    other.invoke("vault.import", str(new.home.path / "coffre.age"), stdin=PASSPHRASE)
    other.invoke("certs")
    return other


def test_no_outage_and_nothing_left(new, before):
    plan = json.loads(new.invoke("plan", "--json"))

    assert "Coupure du service" not in before.said
    assert (plan["actions"], plan["drift"]) == ([], [])
    assert json.loads(new.invoke("status", "--json"))["healthy"]


def test_secrets_and_secret_setting_are_kept(new, before):
    assert before.secrets.items() <= secrets(new.home).items()
    assert new.home.databases.read_text() == FILE
    assert sql(new.home, "SHOW app.jwt_secret", **before.owner) == (SETTING,)


def test_only_the_deviation_that_the_site_reviewed_is_accepted(new, before):
    """The entries that the release shipped become known limits."""
    new.invoke("audit")
    report = json.loads((REPORTS / "audit.json").read_text())
    verdicts = {one["identifier"]: one for one in report["verdicts"]}
    accepted = [name for name, one in verdicts.items() if one["state"] == "écart justifié"]

    assert accepted == ["LI-05"]
    assert verdicts["LI-05"]["deviation"]["reviewer"] == "RSSI"
    assert verdicts["LI-08"]["state"] == "limite connue"


def test_vault_gives_another_workstation_what_the_cluster_runs(other, before):
    """A missing secret setting or backup key would show in the plan."""
    plan = json.loads(other.invoke("plan", "--json"))

    assert before.secrets.items() <= secrets(other.home).items()
    assert (plan["actions"], plan["drift"]) == ([], [])


@pytest.mark.parametrize("key", ["previous", "current"])
def test_backup_under_each_key_restores(other, before, key):
    assert restore_table(other, before.moments[key]) == before.rows


def test_archive_keeps_its_expiry_date_and_loads(new, before, reader, tmp_path):
    """A backup is taken first, because archives expire after a backup."""
    new.invoke("backup")
    new.invoke("backup.export", f"--to={tmp_path}")
    (stored,), (listed,) = before.archives, archives(new)
    (dump,) = tmp_path.rglob("base.dump.age")

    assert stored["expires"] > stored["instant"]
    assert stored.items() <= listed.items()
    assert loaded_rows(new, reader, dump, "archive") == before.rows


def test_masked_dump_loads_and_the_vault_has_its_key(new, other, before, reader):
    """The next dump has the vault's key, and its outdated workstation blocks no other one."""
    count, checksum = loaded_rows(new, reader, before.dump, "avant")

    assert count == before.rows[0]
    assert checksum != before.rows[1]
    here = masked_dump(new, reader, ADVISED_MASK, "ici")
    there = masked_dump(other, reader, ADVISED_MASK, "ailleurs")
    assert loaded_rows(new, reader, here, "ici") == loaded_rows(new, reader, there, "ailleurs")


def test_mask_with_substitute_is_refused_with_its_new_rules(new, before, reader):
    mask, dump = new.home.path / "ancien.yml", new.home.path / "refus.dump.age"
    mask.write_text(MASK)
    options = (f"--recipient={reader.recipient.line}", f"--mask={mask}", f"--to={dump}")

    said = new.invoke("db.dump", "DPI-Prod", *options, code=2)

    assert "public.patients.n: {key: commun}" in said
    assert "public.patients.nom: last_name" in said
    assert not dump.exists()


def test_release_refuses_the_upgraded_cluster(old, before):
    assert_release_is_refused(old)
