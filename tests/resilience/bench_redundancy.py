"""Benchmark how long `pod-tue` leaves the cluster without a synchronous standby, by size of WAL.

It prints durations and asserts no timing: pytest -s tests/resilience/bench_redundancy.py
Each case starts from the state that the previous one left, and the whole needs 40 GB of disk.
"""

import json
import time

import pytest

from citadelle.apply.components import readiness
from citadelle.backup import backups
from citadelle.base.pages import REPORTS
from citadelle.clients import postgres
from citadelle.clients.patroni import Patroni
from citadelle.model.cluster import Cluster
from citadelle.model.topology import inventory
from tests import arena, operator

SMALL_MB, LARGE_MB = 500, 5000
SECONDS = 1800
# These are the largest sizes that `tune` proposes. Only the benchmark asks for checkpoints.
SETTINGS = "max_wal_size=16GB; min_wal_size=4GB; checkpoint_timeout=1h"
# A batch writes about 100 MB of WAL. The table is emptied each time, so that only the WAL grows.
BATCH = """
CREATE TABLE IF NOT EXISTS public.filler (line text STORAGE PLAIN);
INSERT INTO public.filler SELECT repeat('x', 1000) FROM generate_series(1, 95000);
TRUNCATE public.filler;
"""
SINCE_CHECKPOINT_MB = """
SELECT ((pg_current_wal_lsn() - redo_lsn) / 1e6)::int FROM pg_control_checkpoint();
"""
FOLDER_MB = "SELECT (sum(size) / 1e6)::int FROM pg_ls_waldir();"


@pytest.fixture(scope="module")
def home():
    with arena.raised("redundancy", PG_SETTINGS=SETTINGS) as cluster:
        yield cluster.home


def run(home, *task):
    done = operator.invoke(home, *task, seconds=SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr


def ask_primary(home, text):
    cluster = Cluster.load(home)
    return postgres.run_sql(cluster.topology, Patroni(cluster).require_leader(), text)


def checkpoint(home):
    """Take a checkpoint on the primary, then a restartpoint on each standby."""
    cluster = Cluster.load(home)
    ask_primary(home, "CHECKPOINT;")
    readiness.wait_settled(cluster)
    for node in cluster.pg:
        postgres.checkpoint(cluster.topology, node)


def write(home, megabytes):
    """Write this much WAL after a checkpoint, and wait until it is replayed and archived."""
    checkpoint(home)
    start = time.monotonic()
    while int(ask_primary(home, SINCE_CHECKPOINT_MB)) < megabytes:
        ask_primary(home, BATCH)
    print(f"\n{megabytes} MB written in {time.monotonic() - start:.0f} s")
    readiness.wait_settled(Cluster.load(home))
    backups.flush(Cluster.load(home))


def measure(home, case):
    """Play the fault. Its exit code is ignored, since it also judges the write gap."""
    recent, folder = (int(ask_primary(home, text)) for text in (SINCE_CHECKPOINT_MB, FOLDER_MB))
    (REPORTS / "chaos.json").unlink(missing_ok=True)
    operator.invoke(home, "chaos.run", "--fault", "pod-tue", "--yes", seconds=SECONDS)
    [line] = json.loads((REPORTS / "chaos.json").read_text())["faults"]
    assert line["lost"] == 0
    print(
        f"\n{case}: {line['without_standby']:.1f} s without a standby, {line['gap']:.1f} s without "
        f"writes; {folder} MB in pg_wal, of which {recent} since the checkpoint; "
        f"{int(ask_primary(home, FOLDER_MB))} MB on the new primary"
    )


@pytest.mark.parametrize(
    ("megabytes", "recycling"), [(SMALL_MB, "on"), (LARGE_MB, "on"), (LARGE_MB, "off")]
)
def test_before_and_after_a_checkpoint(home, megabytes, recycling):
    operator.change_env(home, PG_SETTINGS=f"{SETTINGS}; wal_recycle={recycling}")
    run(home, "up")
    write(home, megabytes)
    measure(home, f"wal_recycle={recycling}, recent WAL")
    checkpoint(home)
    measure(home, f"wal_recycle={recycling}, after a checkpoint")


def test_remote_standby_takes_over(home):
    operator.change_env(home, PG_SETTINGS=SETTINGS, REMOTE_REPLICATION="secours")
    run(home, "up")
    write(home, LARGE_MB)
    measure(home, "secours")


def test_third_near_node(home):
    checkpoint(home)
    operator.change_env(home, REMOTE_REPLICATION="asynchrone")
    fourth = {"pg4": {"datacenter": "dc1", "rack": "d", "priority": 80}}
    home.machines.write_text(inventory.fill_example(home.machines.read_text(), fourth))
    run(home, "certs", "up")
    write(home, SMALL_MB)
    measure(home, "third near node")
