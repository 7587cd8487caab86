"""Rotate the backup key of an encrypted site under continuous writes, then restore from it.

The tests share one cluster, and each goes on from the state that the previous one left.
"""

import json
import shutil
import threading
import time
from contextlib import contextmanager, suppress
from types import SimpleNamespace
from unittest.mock import Mock

import psycopg
import pytest

from citadelle import pki
from citadelle.apply.procedures import backup_key, departure, rotation
from citadelle.audit.controls import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.backup import backups, keys, repository, vault
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.clients import connect, engine, pgbackrest, postgres
from citadelle.clients.patroni import Patroni
from citadelle.lab import sandbox
from citadelle.model.cluster import Cluster
from citadelle.model.env import encryption
from citadelle.recovery.restore import side_copy
from tests import team
from tests.backup import _minio
from tests.backup._repository import PLACE, burn, copied, refused, shell, sql, take
from tests.busy._operations import starts, succeed
from tests.operator import started
from tests.resilience._clients import served

pytestmark = [pytest.mark.slow, pytest.mark.lengthy, pytest.mark.disruptive]
PURPOSE, BUCKET, PHRASE = "keys", "sauvegardes", "une phrase assez longue\n"
ROTATE = ("rotate", "--backup-key")
COUNT = "SELECT count(*) FROM public.writes"
UNSAVED = "n'est dans aucun coffre"
# Stock pgBackRest, with the key on its standard input; $1 is the stanza and $2 a file.
READ = f"""
PGBACKREST_REPO1_CIPHER_PASS=$(cat) pgbackrest --no-config --repo1-path={PLACE} \\
  --repo1-cipher-type=aes-256-cbc --stanza="$1" repo-get "$2"
"""
OLDEST_WAITING = """
SELECT coalesce(extract(epoch FROM clock_timestamp() - min(modification)), 0)
FROM pg_ls_archive_statusdir() WHERE name ~ 'ready$';
"""


class Site:
    """The site's folder, whose secrets change, and the table that is being written."""

    def __init__(self, home, minio, folder):
        self.home, self.minio, self.folder = home, minio, folder
        self.turn = threading.Lock()

    @property
    def cluster(self):
        return Cluster.load(self.home)

    @property
    def state(self):
        return pgbackrest.state(self.cluster.topology)

    def run(self, *task, stdin=""):
        return " ".join(succeed(self, *map(str, task), stdin=stdin).split())

    def mark(self):
        """Return an instant between two commits, and the rows that it has."""
        with self.turn, connect.connection(self.cluster, "rw") as connection:
            return connection.execute(f"SELECT clock_timestamp()::text, ({COUNT})").fetchone()

    def writing(self):
        cluster = self.cluster

        def write():
            with self.turn, suppress(psycopg.OperationalError):  # a test kills the primary
                sql(cluster, "INSERT INTO public.writes SELECT generate_series(1, 2000)")

        return repeating(write)

    def rows_at(self, moment, *options):
        cluster = self.cluster
        try:
            self.run("restore", "--aside", "--to", moment, *options)
            return int(side_copy.copy_of(cluster).sql(f"{COUNT};", cluster.settings.app_database))
        finally:
            side_copy.drop(cluster)

    def save(self, name):
        self.run("vault.export", "--to", self.folder / name, stdin=PHRASE)


@contextmanager
def repeating(work, seconds=0.3):
    """Call a function again and again during the block."""
    stop = threading.Event()

    def loop():
        while not stop.wait(seconds):
            work()

    (thread := threading.Thread(target=loop)).start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


@contextmanager
def archive_lag(cluster, title):
    """Fill a segment every second, and print how long one waited at most."""
    leader, lags = Patroni(cluster).require_leader(), [0.0]

    def sample():
        said = postgres.run_sql(cluster.topology, leader, OLDEST_WAITING + backups.SWITCH)
        lags.append(float(said.split()[0]))

    with repeating(sample, 0.7):
        yield
    print(f"retard de l'archivage, {title} : {max(lags):.1f} s au plus")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder, home = tmp_path_factory.mktemp("keys"), sandbox.home(PURPOSE)
    sandbox.remove(home)
    shutil.rmtree(home.path, ignore_errors=True)
    sandbox.prepare(PURPOSE)
    # With these, the keyring leaves no note in this clone, and the sandbox goes without a key.
    team.git(home.path, "init", "-q")
    home.identity.write_text(pki.fingerprint(home))
    alice, bob = (team.with_age_key(folder, name) for name in ("alice", "bob"))
    with _minio.running(folder) as minio, pytest.MonkeyPatch.context() as patch:
        assert minio.ask("PUT", BUCKET, "", "x-amz-bucket-object-lock-enabled: true")[0] == 200
        minio.lock(BUCKET, "COMPLIANCE")
        minio.describe(home, BUCKET)
        alice.acts(patch)
        encryption.encrypt(home, [alice.recipient, bob.recipient])
        found = Site(home, minio, folder)
        try:
            sandbox.start(found.cluster)
            sql(found.cluster, "CREATE TABLE public.writes (n int)")
            yield found
        finally:
            sandbox.remove(home)


@pytest.fixture(scope="module")
def rotated(site):
    """Rotate on timeline 2, and note an instant before, during and after."""
    site.run("switchover")
    site.save("old.age")
    old, back_up = site.cluster, backup_key._back_up
    found = SimpleNamespace(old=old, marks={}, starts=starts(old))

    def mark_then_back_up(cluster, steps):
        backups.flush(cluster)
        found.marks["during"] = site.mark()
        back_up(cluster, steps)

    with site.writing(), served(old) as loads, pytest.MonkeyPatch.context() as patch:
        with archive_lag(old, "sauvegarde complète"):
            take(old, "full")
        found.marks["before"] = site.mark()
        patch.setattr(backup_key, "_back_up", mark_then_back_up)
        with archive_lag(old, "rotation"):
            backup_key.rotate(old, Steps())
        found.marks["after"] = site.mark()
    found.errors = [error for load in loads for error in load.result.errors]
    return found


def test_nothing_restarts_and_no_client_notices(site, rotated):
    last = json.loads(site.run("plan", "--history", "--json"))["history"][-1]

    assert (rotated.errors, starts(site.cluster)) == ([], rotated.starts)
    assert json.loads(site.run("plan", "--json"))["actions"] == []
    assert {one["name"] for one in last["changes"]} == {"BACKUP_KEY", "BACKUP_OTHER_KEYS"}
    assert len(repository.read(site.state).spans()) == 1


def test_status_asks_for_a_vault_and_the_audit_passes_with_one(site, rotated):
    assert UNSAVED in site.run("status")
    site.save("new.age")
    assert UNSAVED not in site.run("status")

    audited, wanted = fresh(site.cluster), ("SA-02", "SA-04", "SE-07", "SE-09", "SE-12")
    findings = [one.check(audited) for one in CONTROLS if one.identifier in wanted]
    assert [one.ok for one in findings] == [True] * len(wanted), findings


@pytest.mark.parametrize("when", ["before", "during", "after"])
def test_instant_is_restored_exactly(site, rotated, when):
    moment, rows = rotated.marks[when]

    assert site.rows_at(moment) == rows > 0


def test_former_key_opens_nothing_new(site, rotated):
    cluster, old = site.cluster, rotated.old.settings.backup_key
    stanza, new = cluster.settings.backup_stanza, cluster.settings.backup_key

    def read(key, path):
        jobs, words = pgbackrest.jobs_container(cluster.topology), (path.split("/")[1], path)
        return engine.execute(jobs, "sh", "-c", READ, "sh", *words, stdin=key.reveal().encode())

    for pattern in ("archive.info", "backup.info", "backup.manifest", "0*-*.zst"):
        script = f'cd {PLACE}; find archive/$1 backup/$1 -name "$2" -print -quit'
        assert read(new, path := shell(cluster, script, stanza, pattern))
        with suppress(CitadelleError):  # one wrong key in 256 gives noise instead of an error
            assert read(old, path) != read(new, path)
    # The files are encrypted with keys that the info files hold, and those are new too.
    for part in ("archive", "backup"):
        lines = read(old, f"{part}/main/{part}.info").split()
        (inner,) = (line for line in lines if line.startswith("cipher-pass="))
        assert inner not in read(new, f"{part}/{stanza}/{part}.info")


def test_former_vault_restores_its_period_and_cannot_drop_the_key(site, rotated, tmp_path):
    stale = Site(Home(tmp_path), None, None)
    stale.run("vault.import", "--file", site.folder / "old.age", stdin=PHRASE)
    moment, rows = rotated.marks["before"]

    assert "que ces fichiers lui retireraient" in refused(stale, "up", "--force", "--yes")
    for to in ("dernier", rotated.marks["after"][0]):
        said = refused(stale, "restore", "--aside", "--to", to)
        assert "rotate --backup-key" in said
        assert "Dernier moment restaurable" in said
    assert stale.rows_at(moment) == rows
    site.run("up")


def test_lack_of_space_is_refused_before_a_key_is_drawn(site, monkeypatch):
    before = site.home.env_file.read_bytes()
    monkeypatch.setattr(backup_key, "RESERVE_BYTES", 2**60)

    with pytest.raises(CitadelleError, match="Mio libres"):
        backup_key.rotate(site.cluster, Steps())
    assert site.home.env_file.read_bytes() == before


def test_interruptions_and_a_failover_leave_no_gap(site, rotated):
    cuts = [(backup_key, "_deliver"), (pgbackrest, "archiving_held"), (backup_key, "_back_up")]
    with site.writing():
        for module, name in cuts:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(module, name, Mock(side_effect=KeyboardInterrupt))
                with pytest.raises(KeyboardInterrupt):
                    backup_key.rotate(site.cluster, Steps())
            backups.flush_and_check(site.cluster)
            assert keys.unfinished(site.cluster.settings, repository.read(site.state))
            if name == "archiving_held":
                assert "sans coupure" in refused(site, "up")
        cluster, patroni = site.cluster, Patroni(site.cluster)
        # The keeper must not take the first backup before the instant that needs none.
        with pgbackrest.backups_held(cluster.topology):
            leader = patroni.require_leader()
            engine.containers.kill(cluster.topology.container(leader))
            wait_until(
                lambda: "aucun" if patroni.leader() in (None, leader) else None, "Leader", 90
            )
            wait_until(lambda: connect.attempt(cluster, "rw") or None, "Écriture", 90)
            moment, rows = site.mark()
        with started(site.home, *ROTATE) as killed:
            killed.until("Sauvegarde complète")
        site.run(*ROTATE)
    site.run("up", "backup.verify")

    assert len(site.cluster.settings.backup_keys) == len(site.state["stanzas"]) == 3
    assert (site.state["gaps"], site.state["rotating"]) == ([], [])
    assert site.rows_at(moment) == rows


def test_export_has_every_key_period(site, rotated, tmp_path):
    moment, rows = rotated.marks["during"]
    site.run("backup.export", "--to", tmp_path)

    assert site.rows_at(moment, "--from", tmp_path) == rows


def restore_in_place(site, to):
    site.run("restore", "--to", to, "--confirm", site.cluster.name)
    site.run("restore.forget", "--yes")
    return sql(site.cluster, COUNT)


def test_total_loss_then_pitr_to_the_first_key(site, rotated):
    rows = site.mark()[1]
    backups.flush(site.cluster)
    copied(site.cluster, "s3")
    site.save("last.age")
    burn(site.cluster)
    for path in vault.contents(site.home).values():
        path.unlink()

    site.run("vault.import", "--file", site.folder / "last.age", stdin=PHRASE)
    site.run("backup.fetch")
    assert restore_in_place(site, "dernier") == rows

    moment, rows = rotated.marks["before"]
    assert restore_in_place(site, moment) == rows
    sql(site.cluster, "INSERT INTO public.writes VALUES (0)")
    assert site.rows_at("dernier") == rows + 1
    assert site.state["gaps"] == []


def test_expired_stanzas_and_their_keys_are_removed(site):
    cluster, label = site.cluster, take(site.cluster, "full")["label"]
    stanza, rows = cluster.settings.backup_stanza, site.mark()[1]
    copied(cluster, "s3")
    assert len(site.state["stanzas"]) == 3

    expire = "from backup.repository import retention as r; r.DAY_SECONDS = 0; r.expire()"
    shell(cluster, 'python3 -c "$1"', expire)
    copied(cluster, "s3")

    assert "sa clé retirée" in site.run("up")
    assert [one["label"] for one in site.state["backups"]] == [label]
    assert [*site.cluster.settings.backup_keys] == [stanza]
    assert shell(cluster, f"ls {PLACE}/archive") == stanza
    made = time.strftime("%Y%m%d-%H%M%S", time.gmtime(site.state["since"]))
    listed = site.minio.ask("GET", f"{BUCKET}?prefix={made}")[1]
    assert (f"/{stanza}/backup.info" in listed, "/main/" in listed) == (True, False)
    assert site.rows_at("dernier") == rows


def test_departure_resumes_and_replaces_all_that_needs_nobody(site):
    before, authorities = site.cluster, pki.authorities(site.home)
    assert "invoke rotate --departure" in site.run("secrets.remove", "--recipient", "bob")

    with started(site.home, "rotate", "--departure") as killed:
        killed.until("✔ etcd1 de retour")
    assert site.home.departure.exists()
    drawn = site.cluster.settings.postgres_password
    said = site.run("rotate", "--departure")

    old, new = before.settings.secrets(), site.cluster.settings.secrets()
    replaced = {name for name in old if new[name] != old[name]}
    assert replaced == {*rotation.PASSWORDS, *departure.TEAM_PASSWORDS, "BACKUP_KEY"}
    assert new["POSTGRES_PASSWORD"] == drawn
    assert [name for name in old.keys() - replaced if name not in said] == []
    after = pki.authorities(site.home)
    assert {one for one in after if after[one] != authorities[one]} >= {*rotation.INTERNAL_PLANES}
    assert json.loads(site.run("plan", "--json"))["actions"] == []
    assert site.state["backups"][-1]["stanza"] == site.cluster.settings.backup_stanza
    connect.round_trip(site.cluster)
