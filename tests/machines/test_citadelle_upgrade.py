"""Upgrade a site of three servers from Citadelle 1.6.0, by the README's command.

The module's name makes it run after test_check.py, which needs servers without images, and before
the stage's own cluster starts. It leaves only images behind. Each long step has its own test, since
the verification stops a stage in which no test ends for half an hour.
"""

import base64
import json
from types import SimpleNamespace

import pyrage
import pytest

from citadelle.base.waiting import wait_until
from citadelle.base.workspace import ROOT, Home
from citadelle.clients import engine
from citadelle.clients.patroni import Patroni
from citadelle.databases.masking import job
from citadelle.deploy import containers
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from tests.backup._repository import PLACE, shell
from tests.compat import _releases
from tests.compat._data import READ, WRITE, account, now, restore_table, secrets, sql
from tests.compat.conftest import Checkout
from tests.compat.test_masks import MASK, PEOPLE
from tests.machines._cluster import BACK_SECONDS, UP_SECONDS, empty_home
from tests.operator import change_env
from tests.resilience._clients import served
from tests.several import SEVERAL

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

PURPOSE = "release"
PASSPHRASE = "quatre mots du dictionnaire\n"
IDENTITY = pyrage.x25519.Identity.generate()
DATABASE = "DPI-Prod"
DECLARED = f"""
databases:
  {DATABASE}:
    owner: dpi
"""
ARCHIVED = f"""{DECLARED}\
    archives: {{monthly: 2, yearly: 1}}
archive_recipients: [{IDENTITY.to_public()}]
"""
# The folder is empty until the repository has received the rule, which the test waits for.
READ_RULES = f"cat {PLACE}/backup/archives/regles/* || true"
COUNT_PEOPLE = "SELECT count(*) FROM public.personnes"
PERSONS = 200
REAL_NAME = "Patronyme"


def listed(checkout):
    """Return what `backup.list` says of the repository."""
    return json.loads(checkout.invoke("backup.list", "--json"))


def masked_dump(checkout, mask, path):
    """Write a masked dump, and return its bytes."""
    options = (f"--recipient={IDENTITY.to_public()}", f"--mask={mask}", f"--to={path}")
    checkout.invoke("db.dump", DATABASE, *options)
    return path.read_bytes()


def people(home, dump):
    """Open an encrypted dump with age and pg_restore, and return its sorted rows."""
    container = Cluster.load(home).topology.container("pg2")
    program = ("pg_restore", "--data-only", "--table=personnes", "--file=-")
    text = engine.execute(container, *program, stdin=pyrage.decrypt(dump, [IDENTITY]))
    return sorted(line for line in text.splitlines() if "\t" in line)


def first_archive(release):
    """Declare the archives, and return the one that comes from the next backup."""
    release.home.databases.write_text(ARCHIVED)
    release.invoke("up")
    cluster = Cluster.load(release.home)
    wait_until(lambda: None if shell(cluster, READ_RULES) else "aucune", "Règle", BACK_SECONDS)
    release.invoke("backup")

    def missing():
        found = listed(release)
        return None if found["archives"] else str(found["missing_archives"])

    wait_until(missing, "Archive", UP_SECONDS, poll=5)
    return listed(release)["archives"][0]


@pytest.fixture(scope="module")
def old(lab):
    """Yield the release's checkout, whose cluster runs with that release's defaults."""
    home = empty_home(PURPOSE)
    release = Checkout(_releases.extracted(_releases.COMMITS["1.6.0"]), home)
    release.invoke("env")
    change_env(home, CLUSTER_NAME=sandbox.overrides(PURPOSE)["CLUSTER_NAME"])
    home.machines.write_text(SEVERAL)
    home.databases.write_text(DECLARED)
    release.invoke("certs")
    try:
        release.invoke("up")
        yield release
    finally:
        Checkout(ROOT, home).invoke("destroy", "--yes")


@pytest.fixture(scope="module")
def before(old, tmp_path_factory):
    """Have the release store rows, backups, an archive, a masked dump and a vault."""
    home, folder = old.home, tmp_path_factory.mktemp("site")
    found = SimpleNamespace(owner=account(old, "dpi", DATABASE))
    sql(home, f"SET search_path = public; {PEOPLE}", "rw", **found.owner)
    sql(home, WRITE)
    found.archive = first_archive(old)
    found.labels = [backup["label"] for backup in listed(old)["backups"]]
    found.rows = sql(home, READ)
    found.moment = now(home)
    found.mask = folder / "dpi.masque.yml"
    found.mask.write_text(MASK)
    found.dump = masked_dump(old, found.mask, folder / "dpi.dump.age")
    found.vault = folder / "coffre.age"
    old.invoke("vault.export", f"--to={found.vault}", stdin=PASSPHRASE)
    found.secrets = secrets(home)
    found.containers = containers.inspected(Cluster.load(home))
    return found


@pytest.fixture(scope="module")
def upgrade(old, before):
    """Run the README's command under load; return its output, and what the clients saw."""
    with served(Cluster.load(old.home)) as loads:
        said = Checkout(ROOT, old.home).invoke("certs", "up")
    return SimpleNamespace(said=said, results=[load.result for load in loads])


@pytest.fixture(scope="module")
def new(old, upgrade):
    """This checkout, once it has upgraded the site."""
    return Checkout(ROOT, old.home)


def test_release_starts_on_the_servers(old):
    assert json.loads(old.invoke("status", "--json"))["healthy"]


def test_release_makes_an_archive_and_a_masked_dump(old, before):
    rows = people(old.home, before.dump)

    assert (before.archive["database"], before.archive["damage"]) == (DATABASE, "")
    assert len(rows) == PERSONS
    assert [row for row in rows if REAL_NAME in row] == []


def test_nodes_are_replaced_in_turn_and_pooled_clients_see_no_error(upgrade):
    assert "Coupure du service" not in upgrade.said
    assert "Bascule par Patroni" in upgrade.said
    assert [result.errors for result in upgrade.results] == [(), ()]
    writers, _ = upgrade.results
    assert writers.verdict.clean, writers.problems()


def test_nothing_is_left_to_do(new, before):
    cluster = Cluster.load(new.home)
    plan = json.loads(new.invoke("plan", "--json"))
    running = containers.inspected(cluster)

    assert (plan["actions"], plan["drift"], plan["conversion"]) == ([], [], [])
    assert json.loads(new.invoke("status", "--json"))["healthy"]
    assert [n for n in cluster.pg if running[n].image == before.containers[n].image] == []
    patroni = Patroni(cluster)
    assert patroni.configuration(patroni.require_leader())["synchronous_mode_strict"]


@pytest.mark.parametrize("service", ["rw", "ro", "pooled"])
def test_rows_and_passwords_are_kept(new, before, service):
    assert sql(new.home, READ, service) == before.rows
    assert sql(new.home, COUNT_PEOPLE, service, **before.owner) == (PERSONS,)
    assert before.secrets.items() <= secrets(new.home).items()


def test_backups_are_kept_and_restore_an_instant_before_the_upgrade(new, before):
    labels = [backup["label"] for backup in listed(new)["backups"]]

    assert labels[: len(before.labels)] == before.labels
    assert restore_table(new, before.moment) == before.rows
    new.invoke("backup", "backup.check", "backup.verify")


def test_archive_keeps_its_expiry_date_and_opens(new, before):
    content = shell(Cluster.load(new.home), 'base64 "$1"', before.archive["path"])
    rows = people(new.home, base64.b64decode(content))

    assert before.archive in listed(new)["archives"]
    assert sum(REAL_NAME in row for row in rows) == PERSONS


def test_mask_gives_the_same_pseudonyms(new, before, tmp_path):
    dump = masked_dump(new, before.mask, tmp_path / "dpi.dump.age")

    assert people(new.home, dump) == people(new.home, before.dump)


def test_vault_gives_a_new_workstation_the_upgraded_cluster(new, before, tmp_path):
    """It also has the key of the pseudonyms."""
    other = Checkout(ROOT, Home(tmp_path))

    other.invoke("vault.import", str(before.vault), stdin=PASSPHRASE)
    other.invoke("certs")

    assert json.loads(other.invoke("status", "--json"))["healthy"]
    assert secrets(other.home) == secrets(new.home)
    assert job.site_key(other.home) == job.site_key(new.home)
