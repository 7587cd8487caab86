"""A major upgrade and its rollback keep a whole data directory, wherever they are interrupted."""

import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest

from citadelle.base.errors import CitadelleError
from citadelle.base.progress import Steps
from citadelle.base.workspace import Home
from citadelle.clients.patroni import Patroni
from citadelle.machines import data_volumes
from citadelle.observe.operations import upgrade_state
from citadelle.observe.operations.upgrade_state import FORMER, Change, Stage
from citadelle.recovery.upgrade import relaunch, upgrade
from citadelle.recovery.upgrade.pg_upgrade import DataDirectory
from tests.unit.fake_engines import Engines, with_machines, write

# pg1 is on srv1, and pg2 on srv2.
CHANGE = Change("17", "18", node="pg1", kept="pg2", at="2026-01-01T00:00:00+00:00")


def data(folder, version):
    """Return the files of a data directory of this version."""
    files = {"PG_VERSION": version, "global/pg_control": version, "base/table": f"rows {version}"}
    return {f"{folder}/{name}": text for name, text in files.items()}


@pytest.fixture
def engines(certified_cluster, tmp_path, monkeypatch):
    home = Home(shutil.copytree(certified_cluster.home.path, tmp_path / "site"))
    cluster = with_machines(replace(certified_cluster, home=home))
    return Engines(cluster, tmp_path / "servers", monkeypatch)


@pytest.fixture
def converted(engines):
    """Return pg1's data directory as pg_upgrade leaves it, with the new one beside it."""
    engines.add_volume("srv1", "data-pg1", data("pgdata", "17"))
    folder = engines.folder("srv1", "data-pg1")
    write(folder, data("version-suivante", "18"))
    (folder / "pgdata/global/pg_control").rename(folder / "pgdata/global/pg_control.old")
    return upgrade._data_directory(engines.cluster, CHANGE)


def test_upgrade_is_undone_to_data_that_can_start_even_if_that_is_interrupted(engines, converted):
    for changes in engines.interruptions(lambda: converted.undo("17")):
        assert converted.undo("17")
        assert engines.files("srv1") == {"data-pg1": data("pgdata", "17")}, changes


def test_interrupted_switch_to_the_new_data_is_finished_and_cannot_be_undone(engines, converted):
    """The old files are links to those that the new version will write to."""
    for changes in engines.interruptions(converted.take):
        assert not converted.undo("17")
        converted.upgrade("17", "18")
        converted.take()
        assert engines.files("srv1") == {"data-pg1": data("pgdata", "18")}, changes


def test_interrupted_recloning_keeps_the_new_primary_and_the_data_for_a_rollback(
    engines, monkeypatch
):
    monkeypatch.setattr(relaunch.lifecycle, "start", lambda *_: None)
    engines.add_volume("srv1", "data-pg1", data("pgdata", "18"))
    engines.add_volume("srv2", "data-pg2", data("pgdata", "17") | {"avant-version/stale": "16"})
    engines.add_volume("srv3", "data-pg3", data("pgdata", "17"))

    def reclone():
        relaunch.reclone_replicas(engines.cluster, "17", {"pg2": FORMER}, Steps())

    for changes in engines.interruptions(reclone):
        reclone()
        assert engines.files("srv1") == {"data-pg1": data("pgdata", "18")}, changes
        assert engines.files("srv2") == {"data-pg2": data("avant-version", "17")}, changes
        assert engines.files("srv3") == {"data-pg3": {}}, changes


def test_interrupted_rollback_puts_the_former_data_back_once(engines):
    engines.add_volume("srv2", "data-pg2", data("pgdata", "18") | data("avant-version", "17"))

    def put_back():
        data_volumes.run_on_node(engines.cluster, "pg2", upgrade.RESTORE_FORMER)

    for changes in engines.interruptions(put_back):
        put_back()
        expected = data("pgdata", "17") | data("a-jeter", "18")
        assert engines.files("srv2") == {"data-pg2": expected}, changes


@pytest.mark.parametrize("stage", sorted({*Stage} - {Stage.KEPT}))
def test_former_data_are_not_given_up_during_an_upgrade_or_a_rollback(engines, stage):
    files = data("pgdata", "18") | data("avant-version", "17")
    engines.add_volume("srv2", "data-pg2", files)
    upgrade_state.save(engines.cluster.home, replace(CHANGE, stage=stage))

    with pytest.raises(CitadelleError, match="Changement de version interrompu"):
        upgrade.keep(engines.cluster)

    assert engines.files("srv2") == {"data-pg2": files}


def test_no_rollback_starts_from_data_that_were_being_deleted(engines):
    """It would erase the new version's data on the other nodes."""
    cluster = upgrade.with_version(engines.cluster, "18")
    engines.add_volume("srv2", "data-pg2", data("pgdata", "18") | data("avant-version", "17"))
    upgrade_state.save(cluster.home, replace(CHANGE, stage=Stage.KEPT))
    assert engines.is_killed(lambda: upgrade.keep(cluster), after=2)

    with pytest.raises(CitadelleError, match="pg2 n'a plus les données de PostgreSQL 17"):
        upgrade.roll_back(cluster, Steps())

    upgrade.keep(cluster)
    assert engines.files("srv2") == {"data-pg2": data("pgdata", "18")}
    assert upgrade_state.load(cluster.home) is None


@pytest.fixture
def service(engines, monkeypatch):
    """Return the state of a cluster whose upgrade is recorded, and whose clients are paused."""
    state = SimpleNamespace(leader="pg1", paused=True)
    state.resume = lambda: setattr(state, "paused", False)
    upgrade_state.save(engines.cluster.home, CHANGE)
    startup = SimpleNamespace(start_primary=lambda _cluster, node: setattr(state, "leader", node))
    monkeypatch.setattr(upgrade, "startup", startup)
    monkeypatch.setattr(upgrade.resumption, "resume_service", lambda *_: None)
    monkeypatch.setattr(upgrade.containers, "unreachable", lambda *_: [])
    monkeypatch.setattr(Patroni, "leader", lambda _self: state.leader)
    monkeypatch.setattr(relaunch, "stop", lambda *_, **__: setattr(state, "leader", None))
    monkeypatch.setattr(relaunch, "admit_clients", lambda *_: None)
    return state


def convert(engines, service):
    """Run the step of an upgrade that converts pg1's data."""
    old, new = (upgrade.with_version(engines.cluster, version) for version in ("17", "18"))
    upgrade._upgrade(old, new, CHANGE, service, Steps())


def test_failed_pg_upgrade_leaves_the_former_version_serving_all_its_data(
    engines, converted, service, monkeypatch
):
    def fail(*_):
        raise CitadelleError("No space left on device")

    monkeypatch.setattr(DataDirectory, "upgrade", fail)

    with pytest.raises(CitadelleError, match="No space left on device\nPostgreSQL 17 sert comme"):
        convert(engines, service)

    assert engines.files("srv1") == {"data-pg1": data("pgdata", "17")}
    assert (service.leader, service.paused) == ("pg1", False)
    assert upgrade_state.load(engines.cluster.home) is None


def test_failure_after_the_switch_to_the_new_data_keeps_them_and_the_record(
    engines, converted, service, monkeypatch
):
    """An earlier run made the switch, and only the record lets the next one finish."""

    def fail(*_, **__):
        raise CitadelleError("haproxy1 ne s'arrête pas.")

    converted.take()
    service.leader = None
    monkeypatch.setattr(relaunch, "stop", fail)

    with pytest.raises(CitadelleError, match=r"ne s'arrête pas\.$"):
        convert(engines, service)

    assert engines.files("srv1") == {"data-pg1": data("pgdata", "18")}
    assert service.leader is None
    assert upgrade_state.load(engines.cluster.home) == CHANGE


def test_upgrade_that_never_stopped_the_former_version_starts_over(engines, service):
    """Its record names pg1, whose data may now be behind those of the primary."""
    service.leader = "pg2"

    assert upgrade._interrupted(upgrade.with_version(engines.cluster, "17"), "18") is None
    assert upgrade_state.load(engines.cluster.home) is None


@pytest.mark.parametrize(
    ("stage", "version", "leader"),
    [(Stage.FORTH, "17", None), (Stage.FORTH, "18", "pg1"), (Stage.AHEAD, "17", "pg1")],
)
def test_upgrade_that_may_have_touched_the_data_keeps_its_record(
    engines, service, stage, version, leader
):
    change = replace(CHANGE, stage=stage)
    upgrade_state.save(engines.cluster.home, change)
    service.leader = leader

    assert upgrade._interrupted(upgrade.with_version(engines.cluster, version), "18") == change
    assert upgrade_state.load(engines.cluster.home) == change
