"""Test two operators who share one cluster through a git repository of encrypted secrets."""

import json
import shutil
import statistics
import time
from datetime import UTC, datetime

import psycopg
import pytest

from citadelle.audit.controls import CONTROLS
from citadelle.audit.reads import fresh
from citadelle.backup import vault
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.clients import connect, pgbouncer
from citadelle.deploy import secret_scan
from citadelle.model.cluster import Cluster
from citadelle.model.env import keyring, private_files
from tests import team
from tests.operator import change_env, invoke
from tests.probes import trail

pytestmark = [pytest.mark.slow, pytest.mark.lengthy, pytest.mark.disruptive]
ROUNDS = 3
# These read a private key: on the disk, in a handshake, and in the containers' volumes.
AUDITED = ("LI-11", "CE-04", "TL-01", "SE-10")
STATEMENT = "SELECT 'de la part de Bob'"
TRAIL_SECONDS = 30


def run(home, who, *task, code=0, stdin=""):
    """Run tasks with an operator's identity, check the exit code, and return the output."""
    start = time.monotonic()
    done = invoke(home, *map(str, task), stdin=stdin, **(who.variables if who else {}))
    print(f"{time.monotonic() - start:5.1f} s  {home.path.name} : {task[0]}")
    assert done.returncode == code, done.stdout + done.stderr
    return done.stderr if code else done.stdout


@pytest.fixture
def copy(arena, tmp_path):
    """Yield a copy of the sandbox's files; the originals are applied again afterwards."""
    home, found = arena.home, Home(tmp_path / "clone-alice")
    for path in (*vault.contents(home).values(), home.applied, home.compose_env):
        target = found.path / path.relative_to(home.path)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(path, target)
    yield found
    run(home, None, "up", "--force")
    connect.round_trip(Cluster.load(home))


def compare_status(clear, encrypted, who):
    """Print how much longer `status` takes with encryption; `invoke bench` judges durations."""
    seconds = {clear: [], encrypted: []}
    for home in (clear, encrypted, encrypted, clear) * ROUNDS:
        start = time.monotonic()
        done = invoke(home, "status", **who.variables)
        seconds[home].append(time.monotonic() - start)
        assert done.returncode == 0, done.stdout + done.stderr
    without, with_ = map(statistics.median, seconds.values())
    print(f"status : {without:.2f} s en clair, {with_:.2f} s chiffré, {with_ / without:.3f} fois")


def max_clients(cluster):
    """Return the limits that the poolers run with."""
    with pgbouncer.consoles(cluster) as consoles:
        rows = [row for one in consoles.values() for row in one.execute(b"SHOW CONFIG")]
    return {int(row["value"]) for row in rows if row["key"] == "max_client_conn"}


def test_two_operators_on_two_clones(arena, copy, tmp_path, monkeypatch, capsys):  # noqa: PLR0915  # one story
    """Alice rotates, Bob applies a change, Bob is removed; no folder ever has a secret in clear."""
    alice, bob = team.with_age_key(tmp_path, "alice"), team.with_ssh_key(tmp_path, "bob")
    hers, before = copy, Cluster.load(arena.home)
    patterns, limit = secret_scan.of_cluster(before), before.settings.pgbouncer_max_clients - 1
    keys = ("--recipient", alice.recipient.line, "--recipient", f"{bob.file}.pub")
    run(hers, alice, "secrets.encrypt", *keys)
    assert json.loads(run(hers, alice, "plan", "--json"))["actions"] == []
    with capsys.disabled():
        compare_status(arena.home, hers, alice)
    team.publish(hers, tmp_path / "origine")
    his = team.clone(tmp_path / "origine", tmp_path / "clone-bob")

    # Alice replaces a password and every certificate's key. Bob is refused until he pulls.
    run(hers, alice, "secrets.set", "APP_PASSWORD", "--random", "rotate", "--certificates")
    team.push(hers)
    change_env(his, PGBOUNCER_MAX_CLIENTS=str(limit))
    refusal = run(his, bob, "up", code=2)
    assert str(alice.recipient) in refusal
    assert "git pull" in refusal
    team.commit(his)
    team.git(his.path, "pull", "-q")
    run(his, bob, "up")
    team.push(his)

    bob.acts(monkeypatch)
    cluster, known = Cluster.load(his), keyring.load(his)
    patterns |= secret_scan.of_cluster(cluster)
    assert max_clients(cluster) == {limit}
    connect.round_trip(cluster)
    with pytest.raises(psycopg.OperationalError, match="password authentication failed"):
        connect.connection(before, "rw")
    audited = fresh(cluster)
    findings = [one.check(audited) for one in CONTROLS if one.identifier in AUDITED]
    assert [one.ok for one in findings] == [True] * len(AUDITED), findings

    # The history and the audit trail identify each operator by key.
    history = json.loads(run(his, bob, "plan", "--history", "--json"))["history"]
    assert [one["key"] for one in history[-2:]] == [p.recipient.fingerprint for p in (alice, bob)]
    start = datetime.now(UTC).replace(microsecond=0)
    run(his, bob, "psql", "--path=superuser", stdin=f"{STATEMENT};\n")

    def unnamed():
        names = [act.operator for act in trail.events(cluster, start) if STATEMENT in act.text]
        return None if any(one.endswith(f"/{bob.recipient.short}") for one in names) else str(names)

    wait_until(unnamed, "Trace", TRAIL_SECONDS)

    # Alice removes Bob, and generates a password that he must not learn.
    team.git(hers.path, "pull", "-q")
    assert "BACKUP_KEY" in run(hers, alice, "secrets.remove", "--recipient", "bob")
    assert json.loads(run(hers, alice, "plan", "--json"))["actions"] == []
    run(hers, alice, "secrets.set", "APP_PASSWORD", "--random")
    team.push(hers)
    his_keyring = his.keyring.read_bytes()
    team.git(his.path, "pull", "-q")
    assert "aucun exploitant" in run(his, bob, "status", code=2)
    his.keyring.write_bytes(his_keyring)
    assert "APP_PASSWORD : valeur chiffrée" in run(his, bob, "secrets.show", "APP_PASSWORD", code=2)
    assert {known.decrypt(path.read_bytes()) for path in private_files.every(his)} == {None}

    alice.acts(monkeypatch)
    patterns |= secret_scan.of_cluster(Cluster.load(hers))
    assert team.leaks(hers.path, patterns) + team.leaks(his.path, patterns) == []
