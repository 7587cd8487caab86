"""`node.rebuild` erases a replica only while the primary can give it everything back."""

import json
from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd
from citadelle.clients.patroni import Patroni, PatroniState
from citadelle.recovery.repair import rebuild
from tests.unit.fake_engines import Engines, with_machines

DATA = {"pgdata/global/pg_control": "control", "pgdata/base/table": "rows"}
KEPT = {"avant-restauration/table": "rows", "avant-version/table": "rows", "unarchived/wal": "WAL"}


@pytest.fixture
def engines(certified_cluster, tmp_path, monkeypatch):
    found = Engines(with_machines(certified_cluster), tmp_path / "servers", monkeypatch)
    found.add_volume("srv2", "data-pg2", DATA | KEPT)
    found.add_container("srv2", "pg2", "data-pg2")
    return found


@pytest.fixture
def patroni(engines, monkeypatch):
    """Return what Patroni and etcd say: pg1 leads, and pg2 streams again as soon as it starts."""
    state = SimpleNamespace(leader="pg1", paused=False, keys={})

    def read_keys(_cluster):
        return etcd.Keys({name: json.dumps(value) for name, value in state.keys.items()})

    monkeypatch.setattr(Patroni, "require_leader", lambda _self: state.leader)
    monkeypatch.setattr(Patroni, "view", lambda _self: ([], state.paused))
    monkeypatch.setattr(Patroni, "state", lambda *_: {"replication_state": PatroniState.STREAMING})
    monkeypatch.setattr(etcd, "read_keys", read_keys)
    monkeypatch.setattr(rebuild.postgres, "run_sql", lambda *_: "pg2")
    for owner, name in (
        (etcd, "delete_keys"),
        (engine, "execute"),
        (rebuild.operations, "check"),
        (rebuild.pgbackrest, "record_rebuild"),
    ):
        monkeypatch.setattr(owner, name, lambda *_, **__: None)
    monkeypatch.setattr(rebuild.node_progress, "wait", lambda *_: None)
    return state


def run(engines):
    rebuild.run(engines.cluster, "pg2", lambda: None, Steps())


def assert_untouched(engines):
    assert engines.files("srv2") == {"data-pg2": DATA | KEPT}
    assert engines.running("srv2") == {"pg2"}


def test_data_that_a_restore_or_an_upgrade_keeps_survive_a_rebuild(engines, patroni):
    run(engines)

    assert engines.files("srv2") == {"data-pg2": KEPT}
    assert engines.running("srv2") == {"pg2"}


def test_interrupted_wipe_leaves_data_that_cannot_start(engines, patroni):
    assert engines.is_killed(lambda: run(engines), after=1)

    assert engines.files("srv2") == {"data-pg2": {"pgdata/base/table": "rows"} | KEPT}


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"keys": {"health/pg1": {"checksum_failures": 1}}}, "pg1 a des pages abîmées"),
        ({"keys": {"health/pg1": {"stalled": True}}}, "pg1 est bloqué"),
        ({"keys": {"members/pg3": {"state": PatroniState.CREATING_REPLICA}}}, "pg3 se recopie"),
        ({"paused": True}, "Patroni est en pause"),
    ],
)
def test_replica_is_not_erased_when_it_may_be_the_last_good_copy(engines, patroni, change, reason):
    vars(patroni).update(change)

    with pytest.raises(CitadelleError, match=f"{reason}.*Rien n'a été effacé"):
        run(engines)

    assert_untouched(engines)


def test_replica_that_is_promoted_while_it_stops_is_not_erased(engines, patroni, monkeypatch):
    stop = engine.containers.stop

    def stop_after_a_failover(*names, **options):
        patroni.leader = "pg2"
        stop(*names, **options)

    monkeypatch.setattr(engine.containers, "stop", stop_after_a_failover)

    with pytest.raises(CitadelleError, match="pg2 est le primaire"):
        run(engines)

    assert_untouched(engines)


def test_replica_that_stays_synchronous_is_not_erased(engines, patroni, monkeypatch):
    monkeypatch.setattr(rebuild, "STOP_SECONDS", 0)
    patroni.keys["sync"] = {"leader": "pg1", "sync_standby": "pg2"}

    with pytest.raises(CitadelleError, match="encore synchrone"):
        run(engines)

    assert_untouched(engines)


def test_copy_in_progress_is_not_erased_by_a_second_command(engines, patroni):
    patroni.keys["members/pg2"] = {"state": PatroniState.CREATING_REPLICA}

    run(engines)

    assert_untouched(engines)
