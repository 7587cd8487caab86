"""A restore that fails or is cancelled deletes what it has written, and never the site's data."""

from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest

from citadelle.backup.restore_source import Source
from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.clients import engine, etcd, locks
from citadelle.clients.oneoff import jobs
from citadelle.clients.oneoff.confined import labels
from citadelle.clients.oneoff.disk_volumes import ENGINE, Store
from citadelle.clients.patroni import Patroni
from citadelle.model.topology.roles import COPY
from citadelle.observe.operations import restore_state
from citadelle.recovery.restore import in_place, side_copy, target
from citadelle.recovery.restore.copies import Copy, Request, UnreachableTargetError
from citadelle.shared.data_paths import SETTLED
from tests.unit.fake_engines import Engines, with_machines, write

SERVERS = {"pg1": "srv1", "pg2": "srv2", "pg3": "srv3"}
RESTORED = {"pgdata/PG_VERSION": "17", "pgdata/table": "yesterday's rows"}
REQUEST = Request(typed="hier")
REPOSITORY = {"archive-backup1": {"segment": "WAL"}, "backup-backup1": {"backup.info": "backups"}}
FORMER_REPOSITORY = "ancien-20260101-000000"


def today(node, folder="pgdata"):
    """Return a node's files from before the restore; pg2 was the primary."""
    files = {"PG_VERSION": "17", "table": f"today's rows on {node}"}
    if node != "pg2":
        files["standby.signal"] = ""
    return {f"{folder}/{name}": text for name, text in files.items()}


@pytest.fixture
def engines(certified_cluster, tmp_path, monkeypatch):
    return Engines(with_machines(certified_cluster), tmp_path / "servers", monkeypatch)


@pytest.fixture
def postgres(engines, monkeypatch):
    """Return the state of a stopped cluster, on whose pg1 a restore is in progress."""
    state = SimpleNamespace(leader=None)
    for node, server in SERVERS.items():
        files = today(node, "restauration-en-cours") | (RESTORED if node == "pg1" else {})
        engines.add_volume(server, f"data-{node}", files)
    restore_state.write(engines.cluster, "pg1", restore_state.RESTORING, REQUEST.identity)
    monkeypatch.setattr(Patroni, "leader", lambda _self: state.leader)
    monkeypatch.setattr(etcd, "read_keys", lambda _cluster: etcd.Keys())
    monkeypatch.setattr(in_place.operations, "check", lambda *_: None)
    startup = SimpleNamespace(
        prepare=lambda *_: None,
        start_primary=lambda _cluster, node: setattr(state, "leader", node),
    )
    monkeypatch.setattr(in_place, "startup", startup)
    monkeypatch.setattr(in_place.resumption, "resume_service", lambda *_: None)
    monkeypatch.setattr(
        in_place.lifecycle, "stop_postgres", lambda _cluster: setattr(state, "leader", None)
    )
    return state


def files_of(engines, node):
    return engines.files(SERVERS[node])[f"data-{node}"]


def test_cancellation_that_is_killed_after_any_change_still_puts_every_node_back(engines, postgres):
    def cancel():
        in_place.cancel(engines.cluster, Steps())

    for changes in engines.interruptions(cancel):
        if restore_state.read(engines.cluster).stage:
            cancel()
        for node in SERVERS:
            assert files_of(engines, node) == today(node), changes
        postgres.leader = None


def test_replay_that_misses_its_target_gives_the_former_primary_its_data_back(
    engines, postgres, monkeypatch
):
    def miss(*_):
        raise UnreachableTargetError("Le WAL s'arrête avant ce moment.")

    monkeypatch.setattr(Copy, "request", lambda _self: REQUEST.identity)
    monkeypatch.setattr(Copy, "resume", lambda _self: None)
    monkeypatch.setattr(Copy, "wait", miss)
    monkeypatch.setattr(in_place, "_connected", lambda _copy: True)

    with pytest.raises(CitadelleError, match="sert de nouveau ses données d'avant"):
        in_place._restore(in_place.copy_of(engines.cluster), REQUEST, print, Steps())

    assert [files_of(engines, node) for node in SERVERS] == [today(node) for node in SERVERS]
    assert postgres.leader == "pg2"


@pytest.mark.parametrize(("stage", "leader"), [(SETTLED, None), (restore_state.RESTORING, "pg1")])
def test_restored_data_that_may_have_new_writes_are_not_cancelled(engines, postgres, stage, leader):
    restore_state.write(engines.cluster, "pg1", stage, REQUEST.identity)
    postgres.leader = leader
    before = files_of(engines, "pg1")

    with pytest.raises(CitadelleError, match="Aucune restauration à annuler"):
        in_place.cancel(engines.cluster, Steps())

    assert files_of(engines, "pg1") == before


@pytest.mark.parametrize("resumed", [False, True])
def test_primary_that_fails_to_start_can_be_cancelled_only_if_it_never_served(
    engines, postgres, resumed
):
    """An earlier run, which this one resumes, may have started it."""
    cluster, start = engines.cluster, in_place.startup.start_primary

    def fail(*_):
        raise CitadelleError("pg1 ne démarre pas.")

    restore_state.write(cluster, "pg1", SETTLED, REQUEST.identity)
    in_place.startup.start_primary = fail
    with pytest.raises(CitadelleError, match="ne démarre pas"):
        in_place._start_primary(in_place.copy_of(cluster), Steps(), resumed=resumed)
    in_place.startup.start_primary = start

    if resumed:
        with pytest.raises(CitadelleError, match="Aucune restauration à annuler"):
            in_place.cancel(cluster, Steps())
        assert files_of(engines, "pg1") == RESTORED | today("pg1", "avant-restauration")
    else:
        in_place.cancel(cluster, Steps())
        assert files_of(engines, "pg1") == today("pg1")


def test_forget_spares_the_data_that_an_unfinished_restore_has_set_aside(engines, postgres):
    folder = engines.folder("srv1", "data-pg1")
    before = files_of(engines, "pg1")
    (folder / "avant-restauration").mkdir()
    (folder / "avant-restauration/table").write_text("last year's rows")

    in_place.forget_former(engines.cluster)

    assert files_of(engines, "pg1") == before


@pytest.mark.parametrize(("free", "reason"), [(0, "Mio libres"), (1 << 30, "Rien ne se restaure")])
def test_failed_load_of_a_former_repository_removes_only_its_copy(
    engines, monkeypatch, free, reason
):
    store = engines.store("srv2")
    for volume, files in REPOSITORY.items():
        former = f"{FORMER_REPOSITORY}-{volume}"
        store.create(former, ENGINE, labels(engines.cluster, history="own"))
        engines.add_volume("srv2", former, files)
        engines.add_volume("srv3", volume, files)
    before = engines.files("srv2")
    monkeypatch.setattr(Store, "measure_disk", lambda *_: (0, free))
    monkeypatch.setattr(Copy, "request", lambda _self: None)
    monkeypatch.setattr(Source, "prepare", lambda *_: None)
    monkeypatch.setattr(Source, "survey", lambda _self: {"refusal": "aucune sauvegarde"})

    with pytest.raises(CitadelleError, match=reason):
        side_copy.restore(engines.cluster, Request(export=Path(FORMER_REPOSITORY)), Steps())

    assert (engines.files("srv2"), engines.files("srv3")) == (before, REPOSITORY)


# srv3 holds the repository and pg3, and receives the copy beside the cluster.
SITE = REPOSITORY | {"data-pg3": today("pg3")}
SIDE_COPY = f"backup1-{COPY}"


@pytest.fixture
def replay(engines, monkeypatch):
    """Let a copy start beside the cluster, and return the list of its container's reports."""
    for volume, files in SITE.items():
        engines.add_volume("srv3", volume, files)
    engines.add_container("srv3", "pg3", "data-pg3")
    reports = []

    def start(*_):
        write(engines.folder("srv3", SIDE_COPY), RESTORED)
        engines.add_container("srv3", SIDE_COPY, SIDE_COPY)

    monkeypatch.setattr(Source, "prepare", lambda *_: None)
    monkeypatch.setattr(target, "archive_pending_wal", lambda *_: None)
    monkeypatch.setattr(target, "plan", lambda *_, **__: {"size": 0})
    monkeypatch.setattr(target, "refuse_version", lambda *_: None)
    monkeypatch.setattr(engine.networks, "create_closed", lambda *_: None)
    monkeypatch.setattr(Copy, "refuse_full", lambda *_: None)
    monkeypatch.setattr(Copy, "start", start)
    monkeypatch.setattr(jobs, "log_reports", lambda *_, **__: nullcontext(iter(reports)))
    return reports


def test_side_copy_that_cannot_reach_its_target_is_removed_alone(engines, replay):
    replay.append({"error": "le WAL s'arrête avant ce moment", "reached": None})

    with pytest.raises(CitadelleError, match="La copie incomplète est supprimée"):
        side_copy.restore(engines.cluster, REQUEST, Steps())

    assert (engines.files("srv3"), engines.running("srv3")) == (SITE, {"pg3"})


def test_side_copy_whose_replay_can_be_resumed_is_kept(engines, replay):
    replay.append({"error": "le dépôt ne répond pas", "outage": True})

    with pytest.raises(CitadelleError, match="La même commande reprend"):
        side_copy.restore(engines.cluster, REQUEST, Steps())

    assert engines.files("srv3") == SITE | {SIDE_COPY: RESTORED}


def test_side_copy_that_is_interrupted_before_it_starts_leaves_no_volume(
    engines, replay, monkeypatch
):
    def interrupt(*_):
        assert side_copy.exists(engines.cluster)
        raise KeyboardInterrupt

    monkeypatch.setattr(Copy, "start", interrupt)

    with pytest.raises(KeyboardInterrupt):
        side_copy.restore(engines.cluster, REQUEST, Steps())

    assert engines.files("srv3") == SITE


def test_restore_that_gave_way_at_its_question_spares_the_copy_of_the_other_command(
    engines, replay
):
    def give_way(_plan):
        engines.add_volume("srv3", SIDE_COPY, RESTORED)
        engines.add_container("srv3", SIDE_COPY, SIDE_COPY)
        raise locks.DisplacedError("Une autre commande est passée.")

    with pytest.raises(locks.DisplacedError):
        side_copy.restore(engines.cluster, REQUEST, Steps(), give_way)

    assert engines.files("srv3") == SITE | {SIDE_COPY: RESTORED}
    assert engines.running("srv3") == {"pg3", SIDE_COPY}
