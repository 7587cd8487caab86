"""Changes of .env on a running cluster: their order, interruptions, drift, two workstations."""

import json
import shutil
from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest
from dotenv import dotenv_values

from citadelle import pki
from citadelle.apply.plan import planner
from citadelle.base.waiting import wait_until
from citadelle.base.workspace import Home
from citadelle.clients import engine
from citadelle.clients.oneoff import volume_files
from citadelle.clients.oneoff.confined import WRITE_ANY
from citadelle.clients.patroni import Patroni
from citadelle.clients.prometheus import Prometheus
from citadelle.lab.faults import run
from citadelle.lab.faults.catalogue import named
from citadelle.lab.faults.fault import FaultContext
from citadelle.model.cluster import Cluster
from tests.busy._operations import COMMAND_SECONDS, shown, starts, succeed
from tests.operator import change_env, invoke, started
from tests.probes import audit
from tests.resilience._clients import served_during

pytestmark = [pytest.mark.disruptive, pytest.mark.slow]

# This is long enough to restart every container with the certificates and then renew them.
SHORT_LIFE = timedelta(seconds=150)


@pytest.fixture
def cluster(arena):
    """The cluster, reloaded from its current .env."""
    return Cluster.load(arena.home)


def plan(cluster):
    """Return what `invoke plan --json` says."""
    return json.loads(succeed(cluster, "plan", "--json"))


def test_plan_says_and_changes_nothing(cluster):
    """The plan shows old and new values but no secret, and `status` reports pending changes."""
    text, secret = cluster.home.env_file.read_text(), "Xk9!mQ2#vL8@pR4%wZ7+tB1="
    change_env(cluster.home, PG_SETTINGS="work_mem=7MB", APP_PASSWORD=f"'{secret}'")
    try:
        found, before = plan(cluster), shown(cluster, "work_mem")
        waiting = json.loads(invoke(cluster.home, "status", "--json").stdout)["pending_changes"]
    finally:
        cluster.home.env_file.write_text(text)
    changes = [change for action in found["actions"] for change in action["changes"]]

    assert {"name": "work_mem", "old": min(before), "new": "7MB"} in changes
    assert "sql" in [action["kind"] for action in found["actions"]]
    assert secret not in json.dumps(found)
    assert (waiting, found["outage"], before != {"7MB"}) == (True, False, True)
    assert plan(cluster)["actions"] == []


def test_one_parameter_lowered_and_another_raised(cluster):
    """A standby may never have either value below the primary's, so the restart order matters."""
    wanted = str(cluster.settings.pg_max_connections - 20)
    settings = "max_locks_per_transaction=1280; max_prepared_transactions=5; wal_keep_size=300MB"
    change_env(cluster.home, PG_MAX_CONNECTIONS=wanted, PG_SETTINGS=settings)
    seen = served_during(cluster, COMMAND_SECONDS, "roll", "--pending")
    print(seen.done.stdout)

    assert seen.done.returncode == 0, seen.done.stderr
    assert (seen.writers.problems(), seen.writers.errors, seen.readers.errors) == ([], (), ())
    assert shown(cluster, "max_connections") == {wanted}
    assert shown(cluster, "max_locks_per_transaction") == {"1280"}
    assert shown(cluster, "wal_keep_size") == {"300MB"}
    audit.assert_clean(cluster)


def test_killed_at_each_action(cluster):
    """Each run of `up` is killed one step later than the previous one, and the last finishes."""
    # The current settings are kept, because lowering one would restart the primary in place.
    kept = dotenv_values(cluster.home.env_file)["PG_SETTINGS"]
    settings = "; ".join(filter(None, (kept, "wal_buffers=6MB; work_mem=5MB")))
    change_env(cluster.home, PG_SETTINGS=settings, LOG_DAYS="99")
    steps = ("Livraison", "Rechargement", "plus de lectures", ": passerelle", "Bascule par Patroni")
    for step in steps:
        with started(cluster.home, "up") as command:
            command.until(f"… {step}" if step[0].isupper() else step)
            assert "Coupure" not in command.said
    said = succeed(cluster, "up")

    assert "Coupure" not in said
    assert (shown(cluster, "wal_buffers"), shown(cluster, "work_mem")) == ({"6MB"}, {"5MB"})
    assert plan(cluster)["actions"] == []


def test_drift_is_reported_and_undone(cluster):
    """The test edits a file in its volume and changes Patroni's configuration by hand."""
    volume_files.run(
        cluster, "conf-pg2", "echo '#' >> /volume/pg_hba.conf", user=0, rights=WRITE_ANY
    )
    Patroni(cluster).ensure_configuration({"ttl": cluster.settings.patroni_ttl + 5})
    before = starts(cluster)

    assert "s'écarte" in succeed(cluster, "status")
    succeed(cluster, "up")
    assert (planner.make(cluster).actions, starts(cluster)) == ([], before)


def test_older_workstation_is_refused(cluster, tmp_path):
    """The refusal names what would be undone. Up-to-date files or --force lift it."""
    other = replace(cluster, home=Home(tmp_path / "poste"))
    shutil.copytree(cluster.home.pki, other.home.pki)
    for name in (".env", "machines.yml"):
        shutil.copy(cluster.home.path / name, other.home.path)
    succeed(other, "up")
    change_env(cluster.home, PG_TEMP_FILES_MB="5000")
    succeed(cluster, "up")

    for task in (("up",), ("roll", "--pending"), ("certs.renew",)):
        refused = invoke(other.home, *task)
        assert (refused.returncode, "PG_TEMP_FILES_MB : 5000 →" in refused.stderr) == (2, True)
    assert shown(cluster, "temp_file_limit") == {"5000MB"}
    assert "→ 5000" in succeed(cluster, "plan", "--history")
    succeed(other, "up", "--force")
    assert shown(cluster, "temp_file_limit") != {"5000MB"}
    assert invoke(cluster.home, "up").returncode == 2
    shutil.copy(other.home.env_file, cluster.home.env_file)
    succeed(cluster, "up")


def test_renewed_certificates_outlive_the_old_ones(cluster):
    """The initial certificates really expire, which exposes any client that still uses one."""
    succeed(cluster, "down")
    for certificate in cluster.home.pki.glob("*/*.crt"):
        if certificate.stem != "ca":
            certificate.unlink()
    end = datetime.now(UTC) + SHORT_LIFE
    with pytest.MonkeyPatch.context() as patch:
        short = replace(pki.policy.Validity.of(datetime.now(UTC), 1), end=end)
        patch.setattr(pki.policy.Validity, "of", lambda *_: short)
        pki.renew(cluster)
    succeed(cluster, "up")
    before = starts(cluster)
    # The renewal must not apply this pending change of .env.
    change_env(cluster.home, PG_SETTINGS="work_mem=11MB")
    succeed(cluster, "certs.renew")
    assert (starts(cluster), shown(cluster, "work_mem") == {"11MB"}) == (before, False)
    change_env(cluster.home, PG_SETTINGS="")
    succeed(cluster, "up")
    limit = SHORT_LIFE.total_seconds()
    wait_until(lambda: None if datetime.now(UTC) > end else "valides", "Expiration", limit)

    # Force new connections for etcd's peers, the failover agent, replication, rewind and archiving.
    engine.cli.docker("restart", cluster.topology.container("etcd1"))
    outcome = run.once(*named("pod-tue"), FaultContext(cluster), run.instruments(cluster))
    assert outcome.failures() == []
    succeed(cluster, "backup", "switchover")

    def down():
        return str(Prometheus(cluster).query("up == 0") or "") or None

    wait_until(down, "Sources de la supervision", 60)
